//! Publishes the labelled metrics through the facade of the `metrics` crate.

use std::collections::{BTreeMap, BTreeSet};

use super::families::{Family, Labels, Value, cumulative, seconds};

type Series = (String, Labels);

/// Remembers what was published, because the facade takes increments and never forgets a series.
#[derive(Debug, Default)]
pub(super) struct Facade {
    counters: BTreeMap<Series, u64>,
    gauges: BTreeSet<Series>,
}

impl Facade {
    /// Whether the program has installed a recorder. The facade cannot say so, but its default is a static without fields.
    pub(super) fn has_recorder() -> bool {
        metrics::with_recorder(|recorder| {
            // The facade boxes a global recorder. A box of no bytes has its alignment as its address, unlike a static.
            let is_empty_box = std::ptr::from_ref(recorder).addr() == align_of_val(recorder);
            size_of_val(recorder) > 0 || is_empty_box
        })
    }

    pub(super) fn publish(&mut self, families: &[Family]) {
        let mut before = std::mem::take(self);
        for Family { name, help, series } in families {
            for (labels, value) in series {
                let series = |suffix| (format!("{name}{suffix}"), labels.clone());
                match value {
                    Value::Counter(total) => self.count(series(""), help, *total, &before),
                    Value::Sum(now) | Value::Least(now) | Value::Greatest(now) => {
                        self.set(series(""), help, *now as f64)
                    }
                    // The facade's histograms take single samples, so the buckets go as the series that Prometheus makes of them.
                    Value::Histogram(latency) => {
                        for (bound, total) in cumulative(latency) {
                            let mut bucket = series("_bucket");
                            bucket.1.push((
                                "le",
                                if bound.is_finite() {
                                    bound.to_string()
                                } else {
                                    "+Inf".into()
                                },
                            ));
                            self.count(bucket, help, total, &before);
                        }
                        self.count(series("_count"), help, latency.count(), &before);
                        self.set(series("_sum"), help, seconds(latency.micros));
                    }
                }
            }
        }
        before.gauges.retain(|series| !self.gauges.contains(series));
    }

    fn count(&mut self, series: Series, help: &'static str, total: u64, before: &Self) {
        let known = before.counters.get(&series);
        if known.is_none() {
            metrics::describe_counter!(series.0.clone(), help);
        }
        // A smaller total belongs to a new handle.
        let more = known
            .and_then(|known| total.checked_sub(*known))
            .unwrap_or(total);
        metrics::counter!(series.0.clone(), &series.1).increment(more);
        self.counters.insert(series, total);
    }

    fn set(&mut self, series: Series, help: &'static str, value: f64) {
        metrics::describe_gauge!(series.0.clone(), help);
        metrics::gauge!(series.0.clone(), &series.1).set(value);
        self.gauges.insert(series);
    }
}

/// The gauges of handles that are gone become "not a number". Their last value, or a zero, would keep an alert firing.
impl Drop for Facade {
    fn drop(&mut self) {
        for (name, labels) in &self.gauges {
            metrics::gauge!(name.clone(), labels).set(f64::NAN);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recorder_without_fields_differs_from_the_default() {
        assert!(!Facade::has_recorder());
        // `set_global_recorder` stores a recorder in this way, but would affect other tests.
        let recorder = Box::leak(Box::new(metrics::NoopRecorder));
        assert!(metrics::with_local_recorder(
            &*recorder,
            Facade::has_recorder
        ));
    }
}
