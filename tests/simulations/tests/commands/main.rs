//! The logic and the timing of the `mosaik` command, on simulated networks in virtual time.
//!
//! The tests that need a real process, for its signals, pipes, sockets or variables, are in `end-to-end/tests/cli`.

mod awaiting;
mod backups;
mod calls;
mod charters;
mod contradiction;
mod data;
mod deleting;
mod differences;
mod encodings;
mod graph;
mod history;
mod importing;
mod keyed;
mod mistakes;
mod operating;
mod outboxes;
mod pausing;
mod peer_names;
mod pub_sub;
mod readable;
mod recording;
mod remedies;
mod schemas;
mod site;
mod status;
mod steering;
mod stopped_replicas;
mod stopping;
mod surveys;
mod terminal;
mod tickets;
mod timers;
mod topic_backups;
mod topics;
mod usage;
mod values;
mod waiting;

fn value(line: &str) -> serde_json::Value {
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))
}
