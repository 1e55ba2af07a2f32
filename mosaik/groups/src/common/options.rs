//! The options of a group, and how members compare them.

use std::{
    fmt,
    sync::{Arc, LazyLock},
    time::Duration,
};

pub use super::keys::derived;
use mosaik_base::{
    id::{GroupKind, Redacted},
    wire,
};
use mosaik_net::tickets::RequiredTickets;

use super::{
    error::Refusal,
    keys::{GroupKeys, check_of_key},
};
use crate::proto::{
    declaration::Declaration,
    founding::charter::{Digest, Terms},
    membership,
    timing::Timing,
};

/// The options of a group.
///
/// The founders must declare the same options. Afterwards, a deployment may edit them one node at a time. These options are
/// local to each member: `command_timeout`, `fail_fast`, `quiesce_after`, `preference`,
/// `upgrade_after`, `ignore_stored_types`, `retain_exports` and `retain_exports_bytes`.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The number of members that found the group together: 1 to 9. Use 3 in production.
    ///
    /// Default: the network's setting, which defaults to 1, *development mode*. In that mode, a
    /// node searches for peers for at most 5 seconds and then founds the group alone.
    pub founders: Option<usize>,
    /// The target number of voters: odd, up to 9. Default 5.
    ///
    /// A number below `founders` has no effect, and the member logs a warning if you have set one.
    pub voters: usize,
    /// Whether the log is kept on disk. Default: if the network has a data directory.
    pub durable: Durability,
    /// How long a voter must be silent before it may be replaced. Default 30 s.
    ///
    /// If a volatile group does not set this, a learner replaces a silent voter after 3 s.
    pub evict_after: Duration,
    /// How long the quorum must be lost before the survivors recover automatically.
    ///
    /// The survivors found the group again from their best log, as
    /// `Group::recover` does. The value must be at least
    /// `evict_after`, so that a majority is not given up sooner than a single voter.
    ///
    /// Default `None`: the survivors keep waiting unless the loss is proven.
    ///
    /// A timeout does not prove that a voter is dead, so with this option acknowledged commands can
    /// be lost:
    ///
    /// - An old majority that is alive but unreachable keeps acknowledging commands. There are then
    ///   two groups until an operator ends one.
    /// - After a power failure, the members of a durable group may restart further apart than this
    ///   delay. Commands that only the late members hold are then lost.
    ///
    /// Choose a delay longer than any such outage.
    /// [`Event::Refounded`](crate::common::event::Event::Refounded) names the voters that may still be
    /// alive.
    pub recover_after: Option<Duration>,
    /// How long a command or query waits for its answer. Default 10 s.
    pub command_timeout: Duration,
    /// Whether commands and queries fail immediately while too few voters are known to be
    /// connected. Default `false`: calls wait for a quorum until the `command_timeout`.
    ///
    /// A call that fails fast returns
    /// [`Unavailable::NoQuorum`](crate::common::error::Unavailable::NoQuorum) and has applied nothing. A
    /// command that was sent before the quorum was lost still waits.
    pub fail_fast: bool,
    /// The interval between an idle leader's heartbeats; at least 10 ms.
    ///
    /// Default: measured when the group is founded, unless `election_timeout` is declared. If no
    /// round trip between founders exceeds 40 ms, the interval is 60 ms. Otherwise it is three
    /// times the longest round trip.
    pub heartbeat: Option<Duration>,
    /// The minimum and maximum time that a follower waits for its leader before it campaigns; at
    /// least twice the heartbeat.
    ///
    /// Default: measured when the group is founded, unless `heartbeat` is declared. Within one
    /// site, the range is 150 to 250 ms. Otherwise it is nine to fifteen times the longest round
    /// trip. Declare this option if later members will be further away than the founders are from
    /// each other.
    pub election_timeout: Option<(Duration, Duration)>,
    /// How long a group that this member leads must be idle before it quiesces. Default 5 s;
    /// [`Duration::MAX`] disables quiescing.
    ///
    /// A quiesced group stops its heartbeats. Its leader's node sends a slower one instead, once
    /// for all quiesced groups. The command that wakes the group takes one extra round trip. If a
    /// node has more than a dozen groups awake within one site, a group quiesces after two
    /// heartbeats.
    pub quiesce_after: Duration,
    /// A shared secret that members must prove they know. Default: none.
    pub key: Option<String>,
    /// A second key that this node accepts. A client tries this key if a member refuses `key`. Default: none.
    ///
    /// Three deployments change a key without an outage: accept the new key, swap the two keys, and drop this option.
    /// The empty text stands for no key, so the same steps add or remove a key.
    pub also_accept_key: Option<String>,
    /// The tickets that all members and clients must carry. Default: none.
    ///
    /// Two deployments add a class: first all nodes carry its tickets, then they require them. Each member may validate
    /// tickets differently.
    pub tickets: RequiredTickets,
    /// The further tickets that members, observers and exporting nodes must carry. Default: none.
    ///
    /// A client needs none of them, and uses only members that carry them.
    pub member_tickets: RequiredTickets,
    /// The ticket classes that this deployment stops requiring. Default: none.
    ///
    /// Once all voters require a class, they refuse a member that does not, because it would serve any peer. To withdraw
    /// a class, name it here for one deployment. All nodes must carry its tickets until that deployment ends.
    pub withdrawn_tickets: Vec<String>,
    /// Whether this member prefers or avoids leadership. Default: neutral.
    pub preference: Preference,
    /// How long all members must run the same newer types before the group switches to them. Default
    /// 10 min; with [`Duration::MAX`], only `Groups::upgrade` switches.
    ///
    /// Until the switch, the older program can return, and new fields must have their defaults. The
    /// leader's value counts. A durable topic has no switch, and ignores this option.
    pub upgrade_after: Duration,
    /// Whether to open data on disk whose types do not fit this program's types. Default: such data
    /// is refused with `Refusal::StoredTypes`.
    ///
    /// If this is set, such bytes are read as this program's types, unless one value fails to decode. Set this option
    /// for one start if you know that the bytes mean the same. Also set it if mosaik 0.1.0 was the last
    /// to write the data, with this program's types. After a switch, the option has no effect.
    pub ignore_stored_types: bool,
    /// How long a host of a keyed group keeps the export of a deleted key. Default 30 days.
    pub retain_exports: Duration,
    /// The bytes that a host of a keyed group spends on the exports of its deleted keys. Default 1 GiB.
    ///
    /// Beyond this budget, the host removes the oldest exports. The newest export stays, whatever its size.
    pub retain_exports_bytes: u64,
    /// Whether a setter has set `evict_after`, perhaps to its default.
    #[doc(hidden)]
    pub declares_evict_after: Uncompared,
    /// Set on a member with an assignment. Members of two generations refuse each other.
    #[doc(hidden)]
    pub generation: Option<u128>,
    /// Whether only a placer may open the members.
    #[doc(hidden)]
    pub is_placed: Uncompared,
    /// Set by a higher layer. A member only announces it.
    #[doc(hidden)]
    pub kind: Uncompared<GroupKind>,
    /// Set by a higher layer, for a file of schemas.
    #[doc(hidden)]
    pub per: Uncompared<PerCheck>,
    #[doc(hidden)]
    pub locator: Uncompared<Option<Arc<dyn super::hooks::Locator>>>,
    #[doc(hidden)]
    pub relation: Uncompared<Option<crate::schema::Relation>>,
    /// Describes the type of the durable topic that the group stores.
    #[doc(hidden)]
    pub datum: Uncompared<Option<mosaik_net::declare::MakeDraft>>,
    /// Weak, because a responder holds a handle of its member.
    #[doc(hidden)]
    pub responder: Uncompared<Option<std::sync::Weak<dyn super::hooks::Responder>>>,
}

impl fmt::Debug for Options {
    /// Shows only whether a key is set.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("founders", &self.founders)
            .field("voters", &self.voters)
            .field("durable", &self.durable)
            .field("evict_after", &self.evict_after)
            .field("recover_after", &self.recover_after)
            .field("command_timeout", &self.command_timeout)
            .field("fail_fast", &self.fail_fast)
            .field("heartbeat", &self.heartbeat)
            .field("election_timeout", &self.election_timeout)
            .field("quiesce_after", &self.quiesce_after)
            .field("key", &self.key.as_ref().map(|_| Redacted))
            .field(
                "also_accept_key",
                &self.also_accept_key.as_ref().map(|_| Redacted),
            )
            .field("tickets", &self.tickets)
            .field("member_tickets", &self.member_tickets)
            .field("withdrawn_tickets", &self.withdrawn_tickets)
            .field("preference", &self.preference)
            .field("upgrade_after", &self.upgrade_after)
            .field("ignore_stored_types", &self.ignore_stored_types)
            .field("retain_exports", &self.retain_exports)
            .field("retain_exports_bytes", &self.retain_exports_bytes)
            .finish_non_exhaustive()
    }
}

/// Says whether a text is a value of the type that the option `per` names, if any.
pub type PerCheck = Option<fn(&str) -> bool>;

/// A value that does not make two sets of options unequal.
#[derive(Clone, Copy, Debug)]
pub struct Uncompared<T = bool>(pub T);

impl<T> Eq for Uncompared<T> {}

impl<T> PartialEq for Uncompared<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            founders: None,
            voters: 5,
            durable: Durability::IfPossible,
            evict_after: Duration::from_secs(30),
            recover_after: None,
            command_timeout: Duration::from_secs(10),
            fail_fast: false,
            heartbeat: None,
            election_timeout: None,
            quiesce_after: Duration::from_secs(5),
            key: None,
            also_accept_key: None,
            tickets: RequiredTickets::new(),
            member_tickets: RequiredTickets::new(),
            withdrawn_tickets: Vec::new(),
            preference: Preference::Neutral,
            upgrade_after: Duration::from_secs(600),
            ignore_stored_types: false,
            retain_exports: Duration::from_secs(30 * 24 * 3600),
            retain_exports_bytes: 1 << 30,
            declares_evict_after: Uncompared(false),
            generation: None,
            is_placed: Uncompared(false),
            kind: Uncompared(GroupKind::Plain),
            per: Uncompared(None),
            locator: Uncompared(None),
            relation: Uncompared(None),
            datum: Uncompared(None),
            responder: Uncompared(None),
        }
    }
}

/// Whether a group keeps its log on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// The log is on disk if the network has a data directory.
    ///
    /// If only some writers have one, they take all votes once enough of them have caught up: as many as the group has
    /// voters, or three if that is fewer, and never fewer than `founders`.
    #[default]
    IfPossible,
    /// The log must be on disk. If the network has no data directory, the member is refused.
    Required,
    /// The log is in memory, even if the network has a data directory.
    Volatile,
}

/// Whether a member prefers or avoids leadership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Preference {
    /// Leads only if no other member can.
    Avoid,
    /// Has no preference.
    #[default]
    Neutral,
    /// Leads whenever it can.
    Prefer,
}

/// A member's validated options, with the network's defaults filled in.
#[derive(Clone, PartialEq, Eq)]
pub struct ResolvedOptions {
    pub founders: usize,
    pub durable: bool,
    /// The declared timing. `None` means that the timing is measured.
    pub(crate) timing: Option<Timing>,
    pub terms: Terms,
    pub keys: GroupKeys,
    /// See [`Options::all_tickets`].
    pub member_tickets: RequiredTickets,
    pub options: Options,
    pub names: Names,
}

impl fmt::Debug for ResolvedOptions {
    /// Omits the derived key, which is as good as the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.options.fmt(f)
    }
}

impl ResolvedOptions {
    /// The warning for a `voters` that has no effect, because a group never aims at fewer voters than founders.
    pub(crate) fn overruled_voters(&self) -> Option<String> {
        let founders = self.founders;
        let voters = self.options.voters;
        // Neither the default nor the options of a placed group are the user's choice.
        let is_chosen = voters != Options::default().voters && self.options.generation.is_none();
        if !is_chosen || voters >= founders {
            return None;
        }
        Some(format!(
            "`voters = {voters}` has no effect, because `founders = {founders}` is also the least \
             number of voters: lower `founders`, or raise `voters`"
        ))
    }

    /// Whether a call or an order needs a key or a ticket.
    pub fn is_guarded(&self) -> bool {
        !self.keys.is_open() || !self.options.tickets.is_empty()
    }
}

/// This node's name, and the names that founders must have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    pub own: Arc<str>,
    pub founded_by: Option<Arc<[String]>>,
}

impl Names {
    /// Whether a node of this name may be a founder. `None` is an unknown name.
    pub fn allows(&self, name: Option<&str>) -> bool {
        self.founded_by
            .as_ref()
            .is_none_or(|names| names.iter().any(|founder| Some(&**founder) == name))
    }
}

impl Options {
    /// Returns a changed copy. Other crates cannot use the syntax of a struct update on this type.
    #[doc(hidden)]
    pub fn with(&self, change: impl FnOnce(&mut Self)) -> Self {
        let mut copy = self.clone();
        change(&mut copy);
        copy
    }

    /// Validates the options and fills in the network's defaults. `fingerprint` identifies the
    /// state machine.
    #[doc(hidden)]
    pub fn resolve(
        self,
        default_founders: usize,
        has_data_dir: bool,
        fingerprint: [u8; 32],
    ) -> Result<ResolvedOptions, Refusal> {
        let founders = self.founders.unwrap_or(default_founders);
        let durable = match self.durable {
            Durability::IfPossible => has_data_dir,
            Durability::Required if !has_data_dir => return Err(Refusal::NoDataDir),
            Durability::Required => true,
            Durability::Volatile => false,
        };
        let voter_options = membership::Options {
            voters: self.voters,
            founders,
            durable,
            evict_after: self.evict_after,
            ..membership::Options::default()
        };
        let bad = |reason: String| Refusal::BadOptions(reason);
        voter_options
            .check()
            .map_err(|error| bad(error.to_string()))?;
        if self
            .recover_after
            .is_some_and(|after| after < self.evict_after)
        {
            return Err(bad(
                "`recover_after` must be at least `evict_after`: the group must wait at least as long for a majority as for one voter"
                    .into(),
            ));
        }
        let timing = self.timing();
        if let Some(timing) = timing {
            timing.check().map_err(|why| bad(why.into()))?;
        }
        let keys = self.keys();
        let terms = Terms {
            durable,
            timing: digest("timing", &timing)?,
            key_check: Digest(check_of_key(self.key.as_deref())),
            fingerprint: Digest(fingerprint),
            options: self.compared(founders)?,
        };
        Ok(ResolvedOptions {
            founders,
            durable,
            timing,
            terms,
            keys,
            member_tickets: self.all_tickets(),
            options: self,
            names: Names::default(),
        })
    }

    #[doc(hidden)]
    pub fn keys(&self) -> GroupKeys {
        GroupKeys::new(self.key.as_deref(), self.also_accept_key.as_deref())
    }

    /// All tickets that a member must carry.
    #[doc(hidden)]
    pub fn all_tickets(&self) -> RequiredTickets {
        self.tickets.and(&self.member_tickets)
    }

    /// The digest of the options that must be equal on all members.
    fn compared(&self, founders: usize) -> Result<Digest, Refusal> {
        let options = (founders, self.voters, self.evict_after, self.recover_after);
        if !self.member_tickets.is_empty() {
            // No version without this option has such a digest. Its members would give the state to any client.
            let classes = [&self.tickets, &self.member_tickets]
                .map(|validators| Vec::from_iter(validators.classes()));
            return digest("member options", &(options, classes, self.generation));
        }
        if let Some(generation) = self.generation {
            return digest(
                "options",
                &(options, Vec::from_iter(self.tickets.classes()), generation),
            );
        }
        if self.tickets.is_empty() {
            return digest("options", &options);
        }
        let classes: Vec<&str> = self.tickets.classes().collect();
        digest("options", &(options, classes))
    }

    /// The timing, if any part of it is declared. Undeclared parts get the single-site defaults.
    fn timing(&self) -> Option<Timing> {
        if (self.heartbeat, self.election_timeout) == (None, None) {
            return None;
        }
        let default = Timing::default();
        let elections = (default.election_min, default.election_max);
        let (election_min, election_max) = self.election_timeout.unwrap_or(elections);
        Some(Timing {
            heartbeat: self.heartbeat.unwrap_or(default.heartbeat),
            election_min,
            election_max,
        })
    }
}

impl ResolvedOptions {
    /// Whether a silent voter is replaced before `evict_after`. A process that has lost its memory never returns.
    pub(crate) fn replaces_soon(&self) -> bool {
        let is_default = self.options.evict_after == membership::Options::default().evict_after;
        !self.durable && is_default && !self.options.declares_evict_after.0
    }

    /// The options that the other members learn.
    pub(crate) fn declaration(&self) -> Declaration {
        let classes = |tickets: &RequiredTickets| tickets.classes().map(String::from).collect();
        Declaration {
            founders: self.founders,
            voters: self.options.voters,
            evict_after: self.options.evict_after,
            recover_after: self.options.recover_after,
            timing: self.timing,
            durable: self.durable,
            generation: self.options.generation,
            tickets: classes(&self.options.tickets),
            member_tickets: classes(&self.options.member_tickets),
            withdrawn_tickets: self.options.withdrawn_tickets.clone(),
        }
    }

    /// Checks that another member has our options and timing.
    pub fn compare(&self, theirs: &Terms) -> Result<(), Refusal> {
        if self.terms.options != theirs.options {
            Err(Refusal::Options)
        } else if self.terms.timing != theirs.timing {
            Err(Refusal::Timing)
        } else {
            Ok(())
        }
    }

    /// Checks that this member may found a charter together with an admitted member.
    pub(crate) fn founds_with(&self, theirs: &Terms) -> Result<(), Refusal> {
        match self.options.generation {
            // The placer has chosen the founders and their number, and must not wait for the end of a deployment.
            Some(_) => Ok(()),
            None => self.compare(theirs),
        }
    }

    /// The preference that was `set` at run time, or else the declared one.
    pub(crate) fn preference(&self, set: Option<Preference>) -> membership::Preference {
        match set.unwrap_or(self.options.preference) {
            Preference::Avoid => membership::Preference::Avoid,
            Preference::Neutral => membership::Preference::Neutral,
            Preference::Prefer => membership::Preference::Prefer,
        }
    }
}

/// Whether these terms declare neither `heartbeat` nor `election_timeout`.
pub(crate) fn has_measured_timing(terms: &Terms) -> bool {
    static MEASURED: LazyLock<Result<Digest, Refusal>> =
        LazyLock::new(|| digest("timing", &None::<Timing>));
    *MEASURED == Ok(terms.timing)
}

fn digest<T: serde::Serialize>(what: &str, value: &T) -> Result<Digest, Refusal> {
    let bytes = wire::encode(value).map_err(|error| Refusal::BadOptions(error.to_string()))?;
    let mut hasher = blake3::Hasher::new_derive_key("mosaik/group/terms/1");
    hasher.update(what.as_bytes());
    hasher.update(&bytes);
    Ok(Digest(*hasher.finalize().as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::{assert_matches, time::SystemTime};

    use mosaik_net::{
        discovery::Entry,
        tickets::{AccessTicket, Rejection, TicketValidator, Validity},
    };

    use super::*;

    struct Any(&'static str);

    impl TicketValidator for Any {
        fn class(&self) -> &str {
            self.0
        }

        fn validate(
            &self,
            _ticket: &AccessTicket,
            _holder: &Entry,
            _now: SystemTime,
        ) -> Result<Validity, Rejection> {
            Ok(Validity::Unlimited)
        }
    }

    fn resolve(options: Options) -> Result<ResolvedOptions, Refusal> {
        options.resolve(1, false, [7; 32])
    }

    #[test]
    fn invalid_options_are_refused() {
        let ms = Duration::from_millis;
        let bad = |change: fn(&mut Options)| {
            let mut options = Options::default();
            change(&mut options);
            resolve(options)
        };
        for refused in [
            bad(|o| o.founders = Some(0)),
            bad(|o| o.founders = Some(10)),
            bad(|o| o.voters = 4),
            bad(|o| o.voters = 11),
            bad(|o| o.evict_after = Duration::from_secs(1)),
            bad(|o| o.recover_after = Some(Duration::ZERO)),
            bad(|o| o.recover_after = Some(Duration::from_secs(29))),
            bad(|o| o.heartbeat = Some(Duration::from_millis(1))),
            bad(|o| o.heartbeat = Some(Duration::from_millis(100))),
            bad(|o| {
                o.election_timeout = Some((Duration::from_millis(200), Duration::from_millis(200)))
            }),
        ] {
            assert_matches!(refused, Err(Refusal::BadOptions(_)));
        }
        assert_eq!(
            bad(|o| o.durable = Durability::Required),
            Err(Refusal::NoDataDir)
        );
        let fine = Options {
            heartbeat: Some(ms(500)),
            election_timeout: Some((ms(1500), ms(2500))),
            ..Options::default()
        };
        let resolved = resolve(fine).unwrap();
        assert_eq!(
            resolved.timing.map(|timing| timing.heartbeat),
            Some(ms(500))
        );
        assert_eq!(resolve(Options::default()).unwrap().timing, None);
    }

    #[test]
    fn refusal_names_the_mismatch() {
        let ours = resolve(Options::default()).unwrap();
        let check = |change: fn(&mut Options), expected: Result<(), Refusal>| {
            let mut options = Options::default();
            change(&mut options);
            let theirs = resolve(options).unwrap();
            assert_eq!(ours.compare(&theirs.terms), expected);
        };
        check(|_| {}, Ok(()));
        check(|o| o.command_timeout = Duration::from_secs(1), Ok(()));
        check(|o| o.quiesce_after = Duration::MAX, Ok(()));
        check(|o| o.fail_fast = true, Ok(()));
        check(|o| o.preference = Preference::Avoid, Ok(()));
        check(|o| o.key = Some("k".into()), Ok(()));
        check(|o| o.founders = Some(3), Err(Refusal::Options));
        check(|o| o.voters = 3, Err(Refusal::Options));
        check(|o| o.tickets.require(Any("a")), Err(Refusal::Options));
        check(
            |o| o.recover_after = Some(Duration::from_secs(60)),
            Err(Refusal::Options),
        );
        check(
            |o| o.heartbeat = Some(Duration::from_millis(50)),
            Err(Refusal::Timing),
        );
        let durable = Options::default().resolve(1, true, [7; 32]).unwrap();
        assert_eq!(ours.compare(&durable.terms), Ok(()));
        assert!(durable.durable && !ours.durable);
    }
}
