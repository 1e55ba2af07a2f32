//! The program's part in deciding whether its node is ready.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use mosaik_base::{
    rt::{lock, watch},
    status::{Code, Kind, Problem, Subject},
};

/// Adds conditions to a node's readiness, and leaves groups out of it. Returned by
/// [`Network::readiness`](crate::Network::readiness).
///
/// The keys of a keyed group count only while their host starts, and the clients of keys never count. A starting
/// host is ready once all of this holds:
///
/// - The key directory and each of the host's keys have caught up, unless too few of their voters run for a quorum.
/// - The key directory or at least one key is online.
/// - Each key with a quorum has replaced its absent hosts. This applies only to a host that starts without keys,
///   and can take `evict_after`.
///
/// ```no_run
/// # async fn run(builder: mosaik::Builder) -> Result<(), mosaik::BuildError> {
/// let network = builder.ready_after("cache is warm").build().await?;
/// // …
/// network.readiness().set("cache is warm", true);
/// # Ok(())
/// # }
/// ```
#[doc(alias("readiness probe", "health check"))]
#[derive(Clone, Debug, Default)]
pub struct Readiness(Arc<Mutex<Rules>>);

#[derive(Debug, Default)]
struct Rules {
    unmet: BTreeSet<String>,
    ignored: watch::Sender<BTreeSet<String>>,
    changed: watch::Sender<()>,
}

impl Readiness {
    /// Creates the rules of a node, which shares its set of ignored groups with them.
    pub(crate) fn new(ignored: watch::Sender<BTreeSet<String>>) -> Self {
        let rules = Rules {
            ignored,
            ..Rules::default()
        };
        Self(Arc::new(Mutex::new(rules)))
    }

    /// Records whether a named condition holds. The node is not ready while any condition does not hold.
    pub fn set(&self, condition: &str, holds: bool) {
        let mut rules = lock(&self.0);
        let has_changed = match holds {
            true => rules.unmet.remove(condition),
            false => rules.unmet.insert(condition.into()),
        };
        rules.changed.send_if_modified(|()| has_changed);
    }

    /// Lets the node be ready while the named group or store is not online. Its problems are still listed.
    /// [`Network::run`](crate::Network::run) also continues if that member stops, and the node's handlers and tasks
    /// don't wait until it is [loaded](crate::groups::When::loaded). They must then ask `is_loaded()` before a read.
    ///
    /// The name `market/*` keeps a starting host from waiting for the keys of `market`.
    pub fn ignore_group(&self, name: &str) {
        lock(&self.0)
            .ignored
            .send_if_modified(|ignored| ignored.insert(name.into()));
    }

    /// Changes with each condition of the program.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        lock(&self.0).changed.subscribe()
    }

    pub(crate) fn ignores(&self, group: &str) -> bool {
        lock(&self.0).ignored.borrow().contains(group)
    }

    /// Applies the rules to the problems of a node.
    pub(super) fn apply(&self, node: &Subject, problems: &mut Vec<Problem>) {
        let rules = lock(&self.0);
        for problem in problems
            .iter_mut()
            .filter(|problem| problem.subject.kind == Kind::Group)
        {
            problem.blocks_readiness &= !rules.ignored.borrow().contains(&problem.subject.name);
        }
        let unmet = |condition| {
            let cause = format!("the program's condition `{condition}` does not hold");
            node.fault(Code::ConditionUnmet, cause, "see the program's log")
                .blocking()
        };
        problems.extend(rules.unmet.iter().map(unmet));
    }
}
