//! Detects another live node with this node's secret key, and decides which node yields.
//!
//! An entry with our peer id that this process has not signed is usually left from an earlier
//! process. This node *outbids* it once, by signing a newer entry. If the other incarnation
//! responds with a still newer entry, that incarnation is alive.
//!
//! A node that found its rival's entry while joining the network is the later node. The later node
//! yields: it stops outbidding, so the earlier node's entry wins. If that rule does not decide, the
//! node with the higher incarnation number yields.

use super::entry::Version;

/// Number of times that a live rival is outbid before the incarnation numbers decide.
const ROUNDS: u32 = 4;

/// Another incarnation that signs entries with our peer id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RivalIncarnation {
    boot: u64,
    /// Whether the rival's entry arrived before this node had joined the network.
    was_first: bool,
    /// The highest version that this node has outbid or is about to outbid.
    outbid: Option<Version>,
    /// How often the rival has signed a newer entry after being outbid.
    returns: u32,
}

/// The response to an entry with our peer id that another incarnation has signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Ignore the entry, which is older than ours.
    Older,
    /// Outbid the entry. Its process has presumably ended.
    Outbid,
    /// Outbid the entry, and report that another live node has the same key.
    OutbidAlive,
    /// Let the entry win, and report the conflict.
    Yield,
}

/// Tracks other incarnations of this peer.
#[derive(Debug)]
pub(crate) struct Rival {
    me: u64,
    other: Option<RivalIncarnation>,
    yields: bool,
}

impl Rival {
    /// `me` is the incarnation of this node.
    pub(crate) fn new(me: u64) -> Self {
        Self {
            me,
            other: None,
            yields: false,
        }
    }

    /// Judges an entry with version `theirs` that the incarnation `boot` has signed. `own` is the
    /// version of this node's entry. `has_joined` is true once this node has completed a catalog
    /// exchange.
    pub(crate) fn met(
        &mut self,
        boot: u64,
        (theirs, own): (Version, Version),
        has_joined: bool,
    ) -> Verdict {
        let known = self.other.filter(|other| other.boot == boot);
        if known.is_none() {
            self.yields = false;
        }
        let other = self.other.insert(known.unwrap_or(RivalIncarnation {
            boot,
            was_first: !has_joined,
            outbid: None,
            returns: 0,
        }));
        if theirs < own {
            return Verdict::Older;
        }
        if self.yields {
            return Verdict::Yield;
        }
        // Until this node has signed its response, more leftover entries of an earlier process may
        // arrive.
        if other.outbid.is_some_and(|outbid| outbid < own) {
            other.returns += 1;
        }
        other.outbid = other.outbid.max(Some(theirs));
        if other.returns == 0 {
            return Verdict::Outbid;
        }
        self.yields = other.was_first || (other.returns > ROUNDS && self.me > boot);
        match self.yields {
            true => Verdict::Yield,
            false => Verdict::OutbidAlive,
        }
    }

    /// Forgets a rival that has left or is presumed dead, so that this node defends its entry
    /// again.
    pub(crate) fn ended(&mut self) {
        self.other = None;
        self.yields = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(started: u64) -> Version {
        Version { started, update: 0 }
    }

    /// Lets two nodes outbid each other. Returns the incarnation that yields and the number of
    /// rounds. The second node starts with the newer entry.
    fn contend(mut nodes: [Rival; 2]) -> (u64, usize) {
        let boots = [nodes[0].me, nodes[1].me];
        let mut versions = [version(1), version(2)];
        for round in 0..100 {
            let hears = round % 2;
            let signed = (round + 1) % 2;
            let both = (versions[signed], versions[hears]);
            if nodes[hears].met(boots[signed], both, true) == Verdict::Yield {
                return (boots[hears], round);
            }
            versions[hears] = version(versions[signed].started + 1);
        }
        panic!("neither node yields");
    }

    #[test]
    fn later_node_yields() {
        for boots in [[1, 2], [2, 1]] {
            let [earlier, mut later] = boots.map(Rival::new);
            // On joining, the later node finds an entry that is older than its own.
            let found = later.met(boots[0], (version(1), version(2)), false);
            assert_eq!(found, Verdict::Older);
            let (gave_way, rounds) = contend([earlier, later]);
            assert!(
                gave_way == boots[1] && rounds <= 4,
                "{gave_way} after {rounds}"
            );
        }
    }

    #[test]
    fn higher_incarnation_yields_on_tie() {
        for boots in [[1, 2], [2, 1]] {
            assert_eq!(contend(boots.map(Rival::new)).0, 2);
        }
    }

    #[test]
    fn entries_of_earlier_processes_are_outbid() {
        let mut rival = Rival::new(9);
        // Old entries arrive repeatedly and in any order before this node has signed its response.
        for (boot, started) in [(1, 5), (1, 5), (1, 6), (2, 8), (1, 5), (2, 8)] {
            let verdict = rival.met(boot, (version(started), version(4)), false);
            assert_eq!(verdict, Verdict::Outbid);
        }
        assert_eq!(
            rival.met(2, (version(8), version(9)), false),
            Verdict::Older
        );
        // The rival outbids our response, so it is alive.
        assert_eq!(
            rival.met(2, (version(10), version(9)), false),
            Verdict::Yield
        );
        rival.ended();
        assert_eq!(
            rival.met(2, (version(11), version(9)), true),
            Verdict::Outbid
        );
    }
}
