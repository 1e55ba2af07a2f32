//! Client sessions, which ensure that a retried command is applied only once.
//!
//! A client opens a session with a dedicated command. That command's log position is the session
//! id, so ids are unique. Every command of the session carries a sequence number, and the lowest
//! sequence number whose response the client still awaits.
//!
//! The [`Sessions`] are part of the replicated state. Each replica caches the responses from that
//! lowest number on, and answers a duplicate command from the cache. A command of an unknown
//! session is never applied.
//!
//! Sessions expire by the group's *uptime*: the time during which it had a leader, as recorded in
//! log entries. Expiry does not depend on wall clocks, and no session expires while the group is
//! down.
//!
//! After D. Ongaro, *Consensus: Bridging Theory and Practice* (2014), section 6.3.

use std::collections::BTreeMap;

use mosaik_base::id::PeerId;
use serde::{Deserialize, Serialize};

use super::blob::Blob;

/// Maximum number of open sessions in a group. Opening more is refused.
pub const MAX_SESSIONS: usize = 65_536;
/// Maximum number of unanswered commands in a session.
pub(crate) const WINDOW: u64 = 4096;
/// Size of a session's cached responses at which its client has to wait: 4 MiB.
pub(crate) const WINDOW_BYTES: usize = 4 << 20;
/// Uptime after which an idle session expires, in milliseconds: one hour.
pub(crate) const EXPIRY: u64 = 60 * 60 * 1000;

/// A cached response of at most this size holds no value of the application, in bytes.
const EMPTY_RESPONSE: usize = 3;

/// A session that caches values, with the sequence number of its last response.
pub(crate) type Holder = (SessionId, u64);

/// The log position at which a session was opened: the entry's index combined with the position in
/// the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SessionId(pub u64);

impl SessionId {
    /// No session has this id, because the first log entry opens none.
    pub(crate) const UNUSED: Self = Self(0);
}

/// Identifies a command within a session, and acknowledges earlier responses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Request {
    pub session: SessionId,
    /// The command's sequence number in the session, starting at 0.
    pub sequence: u64,
    /// The lowest sequence number whose response the client still awaits; at most `sequence`.
    pub(crate) unanswered: u64,
}

/// The result of checking a command against its session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Apply the command, then pass the response to [`Sessions::record`].
    Apply,
    /// The command was already applied, with this response.
    Repeat(Blob),
    /// A late duplicate: the command was already applied, and the client has the response.
    Answered,
    /// The session has expired or never existed. The command is not applied now, and whether it was
    /// applied earlier is unknown.
    Expired,
    /// The sequence number is beyond the session's window. The command is not applied.
    Ahead,
}

/// The group has reached its session limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the group has {MAX_SESSIONS} sessions; close handles that are not needed")]
pub(crate) struct TooMany;

/// The replicated session table of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Sessions {
    open: BTreeMap<SessionId, Session>,
    /// Total time during which the group had a leader, in milliseconds.
    uptime: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Session {
    peer: PeerId,
    /// The group's uptime when the session was last used.
    used: u64,
    /// The client has all responses below this sequence number.
    unanswered: u64,
    answers: BTreeMap<u64, Blob>,
    bytes: usize,
    /// Responses that the client gets instead of the matching `answers`. Snapshots omit them, so a
    /// retry of a command from before a snapshot gets the encoding of version 0.1.0, in which replies are digested.
    #[serde(skip)]
    corrected: BTreeMap<u64, Blob>,
}

impl Sessions {
    /// Opens a session for a client on `peer`. The log position becomes the session id.
    ///
    /// # Errors
    /// Fails if `MAX_SESSIONS` sessions are already open.
    pub(crate) fn open(&mut self, position: u64, peer: PeerId) -> Result<SessionId, TooMany> {
        if self.open.len() >= MAX_SESSIONS {
            return Err(TooMany);
        }
        let session = Session {
            peer,
            used: self.uptime,
            unanswered: 0,
            answers: BTreeMap::new(),
            bytes: 0,
            corrected: BTreeMap::new(),
        };
        let id = SessionId(position);
        self.open.insert(id, session);
        Ok(id)
    }

    /// Closes the session of a client that is gone. Does nothing if the session is not open.
    pub(crate) fn close(&mut self, session: SessionId) {
        self.open.remove(&session);
    }

    /// Decides whether to apply a command.
    pub(crate) fn begin(&mut self, request: Request) -> Verdict {
        let Some(session) = self.open.get_mut(&request.session) else {
            return Verdict::Expired;
        };
        session.used = self.uptime;
        session.answered_below(request.unanswered.min(request.sequence));
        if request.sequence < session.unanswered {
            return Verdict::Answered;
        }
        if let Some(answer) = session.answers.get(&request.sequence) {
            return Verdict::Repeat(answer.clone());
        }
        if request.sequence - session.unanswered >= WINDOW {
            return Verdict::Ahead;
        }
        Verdict::Apply
    }

    /// Caches the response to an applied command. `answer` is identical on replicas of all
    /// versions. `corrected` is the response for the client, if that differs.
    pub(crate) fn record(&mut self, request: Request, answer: Blob, corrected: Option<Blob>) {
        if let Some(session) = self.open.get_mut(&request.session) {
            let corrected = corrected.map(|corrected| (request.sequence, corrected));
            session.corrected.extend(corrected);
            session.bytes += answer.len();
            if let Some(before) = session.answers.insert(request.sequence, answer) {
                session.bytes -= before.len();
            }
        }
    }

    /// The response, if any, that a duplicate command gets instead of the cached `answer`.
    pub(crate) fn corrected(&self, request: Request) -> Option<Blob> {
        let session = self.open.get(&request.session)?;
        session.corrected.get(&request.sequence).cloned()
    }

    /// Whether the session's response cache is full, so that its client has to wait.
    pub(crate) fn is_full(&self, session: SessionId) -> bool {
        let session = self.open.get(&session);
        session.is_some_and(|session| session.bytes >= WINDOW_BYTES)
    }

    /// The peer of the session's client.
    pub(crate) fn peer(&self, session: SessionId) -> Option<PeerId> {
        self.open.get(&session).map(|session| session.peer)
    }

    /// The sessions whose cached responses may hold values that the state has deleted since.
    pub(crate) fn holders(&self) -> Vec<Holder> {
        let holder = |(id, session): (&SessionId, &Session)| {
            let (last, _) = session.answers.last_key_value()?;
            session.holds_values().then_some((*id, *last))
        };
        self.open.iter().filter_map(holder).collect()
    }

    /// Whether this session is one of the [holders](Self::holders).
    pub(crate) fn is_holder(&self, session: SessionId) -> bool {
        self.open.get(&session).is_some_and(Session::holds_values)
    }

    /// Adds time for which the group had a leader, in milliseconds; returns the sessions that expire.
    pub(crate) fn elapse(&mut self, millis: u64) -> Vec<SessionId> {
        self.uptime = self.uptime.saturating_add(millis);
        let uptime = self.uptime;
        let expired = self
            .open
            .extract_if(.., |_, session| uptime - session.used >= EXPIRY);
        expired.map(|(id, _)| id).collect()
    }

    /// Total time during which the group had a leader, in milliseconds.
    pub(crate) fn uptime(&self) -> u64 {
        self.uptime
    }

    /// Checks the invariants that later operations rely on. Use this after decoding.
    pub(crate) fn is_sound(&self) -> bool {
        let sound = |session: &Session| {
            let bytes: usize = session.answers.values().map(|answer| answer.len()).sum();
            session.used <= self.uptime && session.bytes == bytes
        };
        self.open.len() <= MAX_SESSIONS && self.open.values().all(sound)
    }

    /// Number of open sessions.
    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }
}

impl Session {
    fn holds_values(&self) -> bool {
        self.answers
            .values()
            .any(|answer| answer.len() > EMPTY_RESPONSE)
    }

    /// Drops the cached responses that the client has acknowledged.
    fn answered_below(&mut self, unanswered: u64) {
        if unanswered <= self.unanswered {
            return;
        }
        self.unanswered = unanswered;
        while let Some(first) = self.answers.first_entry()
            && *first.key() < unanswered
        {
            self.bytes -= first.remove().len();
        }
        self.corrected.retain(|sequence, _| *sequence >= unanswered);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PEER: PeerId = PeerId::from_bytes([7; 32]);

    fn request(session: SessionId, sequence: u64, unanswered: u64) -> Request {
        Request {
            session,
            sequence,
            unanswered,
        }
    }

    fn answer(n: u64) -> Blob {
        n.to_le_bytes()[..].into()
    }

    #[test]
    fn duplicate_command_gets_cached_response() {
        let mut sessions = Sessions::default();
        let id = sessions.open(5, PEER).unwrap();
        assert_eq!(id, SessionId(5));
        let first = request(id, 0, 0);
        assert_eq!(sessions.begin(first), Verdict::Apply);
        sessions.record(first, answer(1), None);
        assert_eq!(sessions.begin(first), Verdict::Repeat(answer(1)));
        // Two commands arrive out of order, and each is applied once.
        let second = request(id, 1, 0);
        let third = request(id, 2, 0);
        assert_eq!(sessions.begin(third), Verdict::Apply);
        sessions.record(third, answer(3), None);
        assert_eq!(sessions.begin(second), Verdict::Apply);
        sessions.record(second, answer(2), None);
        // The client has the first two answers.
        let next = request(id, 3, 2);
        assert_eq!(sessions.begin(next), Verdict::Apply);
        assert_eq!(sessions.begin(first), Verdict::Answered);
        assert_eq!(sessions.begin(third), Verdict::Repeat(answer(3)));
    }

    #[test]
    fn unknown_session_command_is_never_applied() {
        let mut sessions = Sessions::default();
        let unknown = request(SessionId(9), 0, 0);
        assert_eq!(sessions.begin(unknown), Verdict::Expired);
        let id = sessions.open(1, PEER).unwrap();
        assert_eq!(sessions.peer(id), Some(PEER));
        sessions.close(id);
        assert_eq!(sessions.begin(request(id, 0, 0)), Verdict::Expired);
        // Recording for a closed session does nothing.
        sessions.record(request(id, 0, 0), answer(0), None);
        assert_eq!(sessions.len(), 0);
    }

    #[test]
    fn sessions_expire_by_uptime_since_their_last_use() {
        let mut sessions = Sessions::default();
        let used = sessions.open(1, PEER).unwrap();
        let idle = sessions.open(2, PEER).unwrap();
        assert!(sessions.elapse(EXPIRY - 1).is_empty());
        sessions.begin(request(used, 0, 0));
        assert_eq!(sessions.elapse(1), [idle]);
        assert_eq!(sessions.elapse(EXPIRY - 2), []);
        assert_eq!(sessions.elapse(1), [used]);
        assert_eq!(sessions.uptime(), 2 * EXPIRY - 1);
        // The uptime saturates instead of overflowing.
        sessions.open(3, PEER).unwrap();
        assert_eq!(sessions.elapse(u64::MAX).len(), 1);
    }

    #[test]
    fn windows_and_session_count_are_bounded() {
        let mut sessions = Sessions::default();
        let id = sessions.open(1, PEER).unwrap();
        assert_eq!(sessions.begin(request(id, WINDOW - 1, 0)), Verdict::Apply);
        assert_eq!(sessions.begin(request(id, WINDOW, 0)), Verdict::Ahead);
        assert_eq!(sessions.begin(request(id, WINDOW, 1)), Verdict::Apply);
        // A client cannot acknowledge responses beyond its own sequence number.
        assert_eq!(
            sessions.begin(request(id, u64::MAX, u64::MAX)),
            Verdict::Apply
        );
        let large = request(id, u64::MAX, 0);
        sessions.record(large, vec![0; WINDOW_BYTES].into(), None);
        assert!(sessions.is_full(id));
        sessions.record(large, answer(0), None);
        assert!(!sessions.is_full(id));
        for index in 2..=MAX_SESSIONS as u64 {
            sessions.open(index, PEER).unwrap();
        }
        assert_eq!(sessions.open(0, PEER), Err(TooMany));
    }

    #[test]
    fn inconsistent_state_is_detected() {
        let mut sessions = Sessions::default();
        let id = sessions.open(1, PEER).unwrap();
        sessions.record(request(id, 0, 0), answer(0), None);
        assert!(sessions.is_sound());
        let change = |change: fn(&mut Session)| {
            let mut changed = sessions.clone();
            changed.open.values_mut().for_each(change);
            changed.is_sound()
        };
        assert!(!change(|session| session.bytes -= 1));
        assert!(!change(|session| session.used += 1));
        assert!(!change(|session| session.answers.clear()));
    }

    /// A client whose commands may be duplicated and reordered.
    #[derive(Debug, Default)]
    struct Client {
        next: u64,
        waiting: Vec<u64>,
    }

    proptest! {
        #[test]
        fn every_command_is_applied_once(steps in prop::collection::vec((0..4u8, any::<prop::sample::Index>()), 1..200)) {
            let mut sessions = Sessions::default();
            let id = sessions.open(1, PEER).unwrap();
            let mut client = Client::default();
            let mut network: Vec<Request> = Vec::new();
            let mut applied: BTreeMap<u64, u32> = BTreeMap::new();
            for (step, which) in steps {
                match step {
                    // A new command.
                    0 => {
                        let sequence = client.next;
                        client.next += 1;
                        client.waiting.push(sequence);
                        let unanswered = *client.waiting.iter().min().unwrap();
                        network.push(request(id, sequence, unanswered));
                    }
                    // A pending command is retried.
                    1 if !client.waiting.is_empty() => {
                        let sequence = *which.get(&client.waiting);
                        let unanswered = *client.waiting.iter().min().unwrap();
                        network.push(request(id, sequence, unanswered));
                    }
                    // A command arrives, and may arrive again. The response may be lost.
                    2 | 3 if !network.is_empty() => {
                        let arrived = *which.get(&network);
                        match sessions.begin(arrived) {
                            Verdict::Apply => {
                                *applied.entry(arrived.sequence).or_default() += 1;
                                sessions.record(arrived, answer(arrived.sequence), None);
                            }
                            Verdict::Repeat(before) => {
                                prop_assert_eq!(before, answer(arrived.sequence));
                            }
                            // The client must already have the response.
                            Verdict::Answered => {
                                prop_assert!(!client.waiting.contains(&arrived.sequence));
                            }
                            other => prop_assert!(false, "{:?}", other),
                        }
                        if step == 3 {
                            client.waiting.retain(|waiting| *waiting != arrived.sequence);
                        }
                    }
                    _ => {}
                }
                prop_assert!(applied.values().all(|times| *times == 1), "{:?}", applied);
                let answered = (0..client.next).filter(|n| !client.waiting.contains(n));
                for sequence in answered {
                    prop_assert!(applied.contains_key(&sequence));
                }
            }
            prop_assert!(sessions.is_sound());
            // The state survives a snapshot unchanged.
            let bytes = mosaik_base::wire::encode(&sessions).unwrap();
            prop_assert_eq!(mosaik_base::wire::decode::<Sessions>(&bytes).unwrap(), sessions);
        }
    }
}
