//! Says which entry a replica cannot reproduce, and which methods are in it.

use mosaik_base::status::suggest;
use tracing::{debug, info, warn};

use super::Comparison;
use crate::{
    machine::Entry,
    proto::seal::{Aspect, Behind, Cause, SealedBy},
    storage::READ_BYTES,
};

/// Maximum number of methods that a text names.
const MAX_NAMED: usize = 5;

impl Comparison {
    /// Reports that the replica has fallen behind.
    pub(crate) async fn raise(&self, behind: &Behind) {
        // The first difference from that build has been reported.
        if behind.cause == Cause::OtherBuild {
            return;
        }
        let methods = self.methods_in(behind.index).await;
        let mut text = self.describe_with(behind, &methods);
        let is_harmful = !self.is_other_build(behind.sealer);
        if behind.sealer.is_some() && is_harmful {
            let suspects = match behind.is_wrong() {
                // A mark covers all commands since the last one.
                true => "a command".into(),
                false => self.list(&self.recorder().narrow_suspects(methods)),
            };
            text = format!(
                "{suspects} is not deterministic, so each such call costs a copy of the state; take the time and \
                 random numbers from `Ctx`: {text}"
            );
        }
        self.record(&text, is_harmful);
    }

    /// Reports that an entry has emitted other events than its seal records.
    pub(super) async fn raise_events(&self, index: u64, sealer: SealedBy) {
        let methods = self.list(&self.methods_in(index).await);
        let peer = sealer.peer.short();
        let text = format!(
            "the events differ: entry {index} ({methods}) has emitted other events on this member than on {peer}"
        );
        self.record(&text, !self.is_other_build(Some(sealer)));
    }

    /// Describes why the replica is behind.
    pub(super) async fn describe(&self, behind: &Behind) -> String {
        self.describe_with(behind, &self.methods_in(behind.index).await)
    }

    /// Says how an operator gets the group past an entry that no member can reproduce.
    pub(super) fn remedy(&self, behind: &Behind) -> String {
        let repair = suggest("group repair --from PEER {}", &[&self.parts.group]);
        let lossless = match (&behind.cause, behind.sealer) {
            (_, Some(sealer)) if self.is_other_build(Some(sealer)) => {
                format!("Start build {} on any member", sealer.build)
            }
            (Cause::Panicked(_) | Cause::SwitchFailed(_), None) => {
                "Start a corrected build on any member".into()
            }
            (Cause::WrongState, _) => "Start the earlier build on any member".into(),
            _ => "Start a member that has the state".into(),
        };
        format!(
            "No connected member has that state. {lossless}, which loses nothing. Otherwise {repair} continues \
             with that peer's own results"
        )
    }

    fn describe_with(&self, behind: &Behind, methods: &[u64]) -> String {
        let index = behind.index;
        let cause = match &behind.cause {
            Cause::Differs(Aspect::Results) => "the results differ".into(),
            Cause::Differs(Aspect::Messages) => "the messages for outboxes differ".into(),
            Cause::Differs(Aspect::State) | Cause::WrongState => "the states differ".into(),
            Cause::Panicked(message) | Cause::PanickedUnsealed(message) => {
                format!("a call panics with \"{}\"", message.escape_debug())
            }
            Cause::OtherBuild => "that build is known to behave differently".into(),
            Cause::SwitchFailed(why) => format!("the switch to new types fails: {why}"),
            Cause::StrayEffect => "its outboxes may hold finished effects under new keys".into(),
        };
        let entry = match behind.is_wrong() {
            true => format!("the state at entry {index}"),
            false => format!("entry {index} ({})", self.list(methods)),
        };
        let sealed = behind.sealer.map_or(String::new(), |sealer| {
            let peer = sealer.peer.short();
            format!(", which {peer} has sealed with build {}", sealer.build)
        });
        let own = self.parts.build;
        format!("this member, with build {own}, cannot reproduce {entry}{sealed}: {cause}")
    }

    pub(super) fn is_other_build(&self, sealer: Option<SealedBy>) -> bool {
        sealer.is_some_and(|sealer| sealer.build != self.parts.build)
    }

    fn list(&self, methods: &[u64]) -> String {
        let named = methods.iter().take(MAX_NAMED);
        let named = named.map(|method| format!("`{}`", (self.parts.names)(*method).escape_debug()));
        match Vec::from_iter(named).join(" or ") {
            none if none.is_empty() => "a command or a timer".into(),
            some => some,
        }
    }

    fn record(&self, text: &str, is_harmful: bool) {
        #[cfg(any(test, feature = "sim"))]
        mosaik_base::rt::replicas::Replicas::report(text);
        let mut count = 0;
        self.finding.send_modify(|finding| {
            count = finding.alarms.0.saturating_add(1);
            finding.alarms = (count, text.into());
            if is_harmful {
                finding.harmful = (finding.harmful.0.saturating_add(1), text.into());
            }
        });
        // Under load, each copy is followed by another difference.
        match (count.is_power_of_two(), is_harmful) {
            (true, true) => warn!(count, "{text}"),
            (true, false) => info!(count, "{text}; it follows by copies of the state"),
            (false, _) => debug!(count, "{text}"),
        }
    }

    /// The numbers of the distinct commands in an entry.
    async fn methods_in(&self, index: u64) -> Vec<u64> {
        let records = self.parts.log.read(index..index + 1, READ_BYTES).await;
        let records = records.inspect_err(|error| debug!(%error, "cannot name the commands"));
        let records = records.unwrap_or_default();
        let entries = records.iter().filter(|record| record.id.index == index);
        let entries = entries.filter_map(|record| Entry::decode(&record.payload).ok());
        let mut methods = Vec::new();
        for item in entries.flat_map(|entry| entry.items) {
            for method in self.parts.checker.methods(&item) {
                if !methods.contains(&method) {
                    methods.push(method);
                }
            }
        }
        methods
    }
}
