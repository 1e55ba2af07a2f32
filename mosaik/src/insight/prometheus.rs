//! Writes the labelled metrics in the text format of Prometheus.

use mosaik_base::status::Latency;
use prometheus::{
    TextEncoder,
    proto::{Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType},
};

use super::families::{Family, Labels, Value, cumulative, seconds};

pub(super) fn text(families: Vec<Family>) -> String {
    let families: Vec<_> = families.into_iter().map(family).collect();
    let text = TextEncoder::new().encode_to_string(&families);
    text.expect("each family has a name and a series")
}

fn family(family: Family) -> MetricFamily {
    let mut encoded = MetricFamily::default();
    encoded.set_name(family.name.into());
    encoded.set_help(family.help.into());
    encoded.set_field_type(match family.series.values().next() {
        Some(Value::Counter(_)) => MetricType::COUNTER,
        Some(Value::Histogram(_)) => MetricType::HISTOGRAM,
        _ => MetricType::GAUGE,
    });
    encoded.set_metric(family.series.into_iter().map(metric).collect());
    encoded
}

fn metric((labels, value): (Labels, Value)) -> Metric {
    let pair = |(name, value): (&str, String)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.into());
        // The encoder escapes quotes and line feeds, but no other control character.
        pair.set_value(value.replace(|c: char| c.is_control() && c != '\n', "\u{fffd}"));
        pair
    };
    let mut metric = Metric::from_label(labels.into_iter().map(pair).collect());
    match value {
        Value::Counter(total) => {
            let mut counter = Counter::default();
            counter.set_value(total as f64);
            metric.set_counter(counter);
        }
        Value::Sum(now) | Value::Least(now) | Value::Greatest(now) => {
            let mut gauge = Gauge::default();
            gauge.set_value(now as f64);
            metric.set_gauge(gauge);
        }
        Value::Histogram(latency) => metric.set_histogram(histogram(&latency)),
    }
    metric
}

fn histogram(latency: &Latency) -> Histogram {
    let bucket = |(bound, total)| {
        let mut bucket = Bucket::default();
        bucket.set_upper_bound(bound);
        bucket.set_cumulative_count(total);
        bucket
    };
    let mut histogram = Histogram::default();
    // The encoder adds the infinite bucket.
    histogram.set_bucket(
        cumulative(latency)
            .take(Latency::BOUNDS.len())
            .map(bucket)
            .collect(),
    );
    histogram.set_sample_count(latency.count());
    histogram.set_sample_sum(seconds(latency.micros));
    histogram
}
