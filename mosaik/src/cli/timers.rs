//! `mosaik group timers`: lists the pending timers of a group.

use anyhow::{Context as _, bail};
use mosaik_base::rt;
use serde_json::json;

use super::{
    args::Timers,
    keyed, node,
    output::{note, print, printable},
    peers::settled,
    signal::{End, Interrupt},
};

pub(super) async fn run(args: Timers, interrupt: &Interrupt) -> anyhow::Result<End> {
    let builder = node::builder(&args.network.name, &args.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        keyed::check_name(&network, &args.group)?;
        let groups = network.groups();
        let group = printable(&args.group);
        let report = groups.report(&args.group).await?;
        let best = report.best().with_context(|| format!("no member of `{group}` answers"))?;
        let list = groups.timers_at(report.id, best.peer, args.key.get()).await;
        let list = list.with_context(|| format!("cannot read the timers of {}", best.peer.short()))?;
        let mut rows = list.rows();
        if let Some(wanted) = &args.method {
            let known: Vec<_> = list.methods.iter().map(|(name, _)| &**name).collect();
            if !known.contains(&&**wanted) {
                bail!("`{group}` has no timer method `{}`; its timer methods are {known:?}", printable(wanted));
            }
            rows.retain(|(_, method, _)| method == wanted);
        }
        let count = rows.len();
        let now = rt::unix_millis();
        rows.truncate(args.limit.unwrap_or(count));
        print(rows.into_iter().map(|(due, method, key)| match args.json {
            // A key can exceed the integers of `serde_json`.
            true => format!(r#"{{"method":{},"key":{},"due_ms":{due}}}"#, json!(method), key.as_deref().unwrap_or("null")),
            false => format!("{:<18}  {}({})", relative(due, now), printable(method), printable(&key.unwrap_or_default())),
        }))?;
        note(format_args!("{count} timer(s) are pending"));
        if !report.has_leader_with_quorum() {
            note(format_args!("`{group}` has no leader with a quorum, so no timer fires, and the list may be stale"));
        }
        Ok(End::Done)
    })
    .await
}

/// Describes a due time. Both times are milliseconds since 1970.
fn relative(due: u64, now: u64) -> String {
    let millis = due.abs_diff(now);
    let span = match millis / 1000 {
        seconds @ ..60 => format!("{seconds}.{}s", millis % 1000 / 100),
        seconds @ ..3600 => format!("{}m {}s", seconds / 60, seconds % 60),
        seconds @ ..86_400 => format!("{}h {}m", seconds / 3600, seconds / 60 % 60),
        seconds => format!("{}d {}h", seconds / 86_400, seconds / 3600 % 24),
    };
    match due < now {
        true => format!("{span} overdue"),
        false => format!("in {span}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn due_time_has_two_units_and_a_direction() {
        assert_eq!(relative(1_250, 0), "in 1.2s");
        assert_eq!(relative(0, 61_000), "1m 1s overdue");
        assert_eq!(relative(7_260_000, 0), "in 2h 1m");
        assert_eq!(relative(90_000_000, 0), "in 1d 1h");
    }
}
