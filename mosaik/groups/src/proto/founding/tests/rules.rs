//! Tests of each protocol rule, by inputs and outputs.

use std::{assert_matches, collections::BTreeSet, time::Duration};

use mosaik_base::id::MemberId;

use super::{
    super::{
        Founding,
        charter::{Charter, CharterId},
        message::{Awaited, Input, Message, Output, Record, Timer},
        status::Status,
        verdict::Claim,
    },
    GROUP, charter_id, config, fired, member,
};
use crate::proto::timing::Timing;

/// A member under test, with the outputs that the test has not taken yet.
struct Member {
    founding: Founding,
    out: Vec<Output>,
}

impl Member {
    /// A volatile member on machine `me` that needs three founders. The member is connected to free
    /// members on the other machines in `0..4`.
    fn of_three(me: usize) -> Self {
        let mut this = Self::start(me, 3, false, []);
        for other in (0..4).filter(|other| *other != me) {
            this.feed(Input::PeerConnected(member(other, 0)));
            this.receive(other, Message::Free { round: 0 });
        }
        this.out.clear();
        this
    }

    fn start<const N: usize>(
        me: usize,
        founders: usize,
        durable: bool,
        awaited: [Awaited; N],
    ) -> Self {
        let mut out = Vec::new();
        let config = config(member(me, 0), founders, durable);
        let founding = Founding::new(config, awaited, &mut out);
        Self { founding, out }
    }

    fn feed(&mut self, input: Input) -> Vec<Output> {
        self.founding.handle(input, &mut self.out);
        std::mem::take(&mut self.out)
    }

    fn receive(&mut self, from: usize, message: Message) -> Vec<Output> {
        let from = member(from, 0);
        self.feed(Input::Received { from, message })
    }

    fn fire(&mut self, timer: Timer, number: usize) -> Vec<Output> {
        let charter_id = charter_id(number);
        self.feed(fired(timer, charter_id))
    }

    /// Accepts `charter` and receives the acceptances of all other founders.
    fn seal(&mut self, charter: &Charter) -> Vec<Output> {
        let me = self.founding.config.me;
        let others = charter.founders.iter().filter(|m| **m != me);
        let others: Vec<MemberId> = others.copied().collect();
        let accepted = others.into_iter().flat_map(|from| {
            let message = Message::Accepted(charter.clone());
            self.feed(Input::Received { from, message })
        });
        accepted.collect()
    }
}

/// Charter `number` of machines 0, 1 and 2 in round `round`.
fn charter(number: usize, round: u64) -> Charter {
    Charter {
        charter_id: charter_id(number),
        group: GROUP,
        founders: (0..3).map(|machine| member(machine, 0)).collect(),
        parent: None,
        generation: 0,
        round,
        timing: Timing::default(),
        terms: config(member(0, 0), 3, false).terms,
    }
}

fn claim(charter: Charter) -> Claim {
    let commands = false;
    let served = Duration::ZERO;
    Claim {
        charter,
        commands,
        served,
    }
}

fn sent(out: &[Output]) -> BTreeSet<(usize, Message)> {
    let sent = out.iter().filter_map(|output| match output {
        Output::Send { to, message } => Some((to.peer.as_bytes()[0].into(), message.clone())),
        _ => None,
    });
    sent.collect()
}

fn to<const N: usize>(machines: [usize; N], message: Message) -> BTreeSet<(usize, Message)> {
    machines.map(|machine| (machine, message.clone())).into()
}

fn starts(out: &[Output], number: usize) -> bool {
    out.iter()
        .any(|o| matches!(o, Output::StartRaft { charter, .. } if charter.charter_id == charter_id(number)))
}

fn pledged(member: &Member) -> bool {
    matches!(member.founding.status(), Status::Pledged { .. })
}

#[test]
fn lowest_member_proposes_after_settling() {
    let mut lowest = Member::of_three(0);
    let out = lowest.fire(Timer::Settle, 1);
    assert_eq!(sent(&out), to([1, 2], Message::Accepted(charter(1, 1))));
    let mut second = Member::of_three(1);
    assert!(sent(&second.fire(Timer::Settle, 1)).is_empty());
    let by = member(0, 0);
    assert_eq!(second.founding.status(), Status::WaitingForProposal { by });
    assert_eq!(
        sent(&second.fire(Timer::Late, 2)).len(),
        2,
        "another member proposes if the lowest is late"
    );
}

#[test]
fn disconnect_restarts_settle_timer() {
    let mut lowest = Member::of_three(0);
    lowest.feed(Input::PeerDisconnected(member(3, 0)));
    lowest.feed(Input::PeerDisconnected(member(2, 0)));
    lowest.feed(Input::PeerConnected(member(2, 0)));
    lowest.receive(2, Message::Free { round: 0 });
    let again = Output::SetTimer(Duration::from_millis(500), Timer::Settle);
    let out = lowest.fire(Timer::Settle, 1);
    assert!(sent(&out).is_empty() && out.contains(&again));
    assert_eq!(sent(&lowest.fire(Timer::Settle, 1)).len(), 2);
}

#[test]
fn proposal_waits_for_awaited_answers() {
    let peer = Awaited::Peer(member(9, 0).peer);
    for awaited in [peer, Awaited::Rendezvous("the rendezvous")] {
        let mut alone = Member::start(0, 1, false, [awaited.clone()]);
        assert!(!starts(&alone.fire(Timer::Settle, 1), 1));
        let unanswered = vec![awaited.clone()];
        assert_eq!(alone.founding.status(), Status::LookingFirst { unanswered });
        let now = Output::SetTimer(Duration::ZERO, Timer::Settle);
        assert!(alone.dry_run(Input::Answered(awaited)).contains(&now));
        assert!(alone.fire(Timer::Patience, 1).contains(&now));
        assert!(starts(&alone.fire(Timer::Settle, 1), 1));
    }
}

impl Member {
    /// Returns the outputs for `input` without changing this member.
    fn dry_run(&self, input: Input) -> Vec<Output> {
        let mut out = Vec::new();
        self.founding.clone().handle(input, &mut out);
        out
    }
}

#[test]
fn bound_member_refuses_other_charters() {
    let mut second = Member::of_three(1);
    let out = second.receive(0, Message::Accepted(charter(1, 1)));
    assert_eq!(sent(&out), to([0, 2], Message::Accepted(charter(1, 1))));
    let other = Message::Accepted(charter(2, 5));
    let out = second.receive(2, other);
    assert_eq!(sent(&out), to([2], Message::Refused(charter(2, 5))));
    // The refusal still holds after the member becomes free.
    second.receive(0, Message::Pledged(charter(1, 1)));
    assert!(second.founding.is_free());
    let out = second.receive(0, Message::Accepted(charter(2, 5)));
    assert_eq!(sent(&out), to([0], Message::Refused(charter(2, 5))));
    let out = second.receive(0, Message::Accepted(charter(3, 6)));
    assert_eq!(sent(&out).len(), 2, "a later round is accepted");
}

#[test]
fn invalid_charters_are_ignored() {
    let absurd = charter(1, u64::MAX);
    let mut few = charter(1, 1);
    few.founders.remove(&member(2, 0));
    let mut twice = few.clone();
    twice.founders.insert(member(0, 1));
    let mut foreign = charter(1, 1);
    foreign.terms.durable = true;
    for charter in [absurd, few, twice, foreign] {
        let mut second = Member::of_three(1);
        let out = second.receive(0, Message::Accepted(charter));
        assert!(sent(&out).is_empty() && second.founding.is_free());
        assert_eq!(second.founding.record().round, 0);
    }
}

#[test]
fn pledges_spread_and_a_blocking_set_frees() {
    let charter = charter(1, 1);
    let mut second = Member::of_three(1);
    second.receive(0, Message::Accepted(charter.clone()));
    let out = second.fire(Timer::Acceptances { round: 1 }, 0);
    assert_eq!(sent(&out), to([0, 2], Message::Pledged(charter.clone())));
    assert!(pledged(&second));
    let out = second.receive(2, Message::Pledged(charter.clone()));
    assert_eq!(sent(&out), to([0, 2, 3], Message::Free { round: 1 }));
    // A founder that is still bound gets a pledge in response. `Refused` is never answered.
    let out = second.receive(0, Message::Pledged(charter.clone()));
    assert_eq!(sent(&out), to([0], Message::Refused(charter.clone())));
    assert!(sent(&second.receive(0, Message::Refused(charter))).is_empty());
}

#[test]
fn sealed_founder_yields_only_to_blocking_set() {
    let charter = charter(1, 1);
    let mut second = Member::of_three(1);
    assert!(starts(&second.seal(&charter), 1));
    assert!(second.founding.may_answer_raft(charter_id(1)));
    second.fire(Timer::Acceptances { round: 1 }, 0);
    second.receive(0, Message::Pledged(charter.clone()));
    assert_matches!(second.founding.status(), Status::Sealed { .. });
    let out = second.receive(2, Message::Pledged(charter));
    assert!(out.contains(&Output::StopRaft(charter_id(1))));
    assert!(second.founding.is_free() && !second.founding.may_answer_raft(charter_id(1)));
}

#[test]
fn raft_request_seals_unless_pledged() {
    let from = member(0, 0);
    let charter_id = charter_id(1);
    for pledge in [false, true] {
        let mut second = Member::of_three(1);
        second.receive(0, Message::Accepted(charter(1, 1)));
        assert!(!second.founding.may_answer_raft(charter_id));
        if pledge {
            second.fire(Timer::Acceptances { round: 1 }, 0);
        }
        let out = second.feed(Input::RaftCalled { from, charter_id });
        assert_eq!(starts(&out, 1), !pledge);
        assert_eq!(second.founding.may_answer_raft(charter_id), !pledge);
    }
}

#[test]
fn only_first_entry_is_awaited() {
    let mut second = Member::of_three(1);
    assert!(!second.founding.awaits_entry(charter_id(1)));
    second.seal(&charter(1, 1));
    assert!(second.founding.awaits_entry(charter_id(1)));
    assert!(!second.founding.awaits_entry(charter_id(2)));
    second.feed(Input::Appended(charter_id(1)));
    assert!(!second.founding.awaits_entry(charter_id(1)));
}

/// The dead founders may have promoted other voters, which a descendant would split off.
#[test]
fn last_founder_forgets_only_without_an_entry() {
    for entry in [false, true] {
        let mut second = Member::of_three(1);
        second.seal(&charter(1, 1));
        if entry {
            second.feed(Input::Appended(charter_id(1)));
        }
        second.feed(Input::Gone(member(2, 0)));
        let out = second.feed(Input::PeerConnected(member(0, 7)));
        assert_eq!(out.contains(&Output::StopRaft(charter_id(1))), !entry);
        assert_eq!(second.founding.may_answer_raft(charter_id(1)), entry);
        let is_sealed = matches!(second.founding.status(), Status::Sealed { .. });
        assert_eq!(is_sealed, entry);
    }
}

/// Holds for founders and newcomers, whether or not the charter is established.
#[test]
fn refounded_member_switches_to_descendant() {
    let charter = charter(1, 1);
    let child = |me: usize| charter.descendant(charter_id(2), member(me, 0), 2);
    let mut sealed = Member::of_three(1);
    sealed.seal(&charter);
    let mut founder = Member::of_three(1);
    founder.seal(&charter);
    founder.feed(Input::Committed(charter_id(1)));
    let mut newcomer = Member::of_three(3);
    newcomer.receive(0, Message::Established(claim(charter.clone())));
    let mut member = Member::of_three(3);
    member.receive(0, Message::Established(claim(charter.clone())));
    member.feed(Input::Committed(charter_id(1)));
    for (me, mut this) in [(1, sealed), (1, founder), (3, newcomer), (3, member)] {
        let out = this.feed(Input::Refounded(child(me)));
        let starts = Output::StartRaft {
            charter: child(me),
            recovers: Some(charter_id(1)),
        };
        assert!(out.contains(&starts), "{out:?}");
        let erases = |o: &Output| matches!(o, Output::StopRaft(_) | Output::Leave(_));
        assert!(
            !out.iter().any(erases),
            "the log is the descendant's: {out:?}"
        );
        assert!(this.founding.may_answer_raft(charter_id(2)));
        assert!(!this.founding.may_answer_raft(charter_id(1)));
        this.feed(Input::Committed(charter_id(2)));
        assert_eq!(this.founding.record().established, Some(child(me)));
        // The member ignores the parent charter, because a pledge against it would be false.
        let out = this.receive(0, Message::Pledged(charter.clone()));
        assert!(sent(&out).is_empty());
    }
}

/// An announcement never makes founding discard the log. The driver makes that decision.
#[test]
fn sealed_member_keeps_log_despite_descendant() {
    let charter = charter(1, 1);
    let mut second = Member::of_three(1);
    second.seal(&charter);
    let theirs = claim(charter.descendant(charter_id(2), member(0, 0), 2));
    let out = second.receive(0, Message::Established(theirs));
    let gives_up = |o: &Output| matches!(o, Output::StopRaft(_) | Output::Join { .. });
    assert!(!out.iter().any(gives_up), "{out:?}");
    assert!(second.founding.may_answer_raft(charter_id(1)));
}

#[test]
fn newcomer_switches_only_to_preferred_charter() {
    let other = |number| {
        let mut other = charter(number, 1);
        other.founders = BTreeSet::from([member(4, 0), member(5, 0), member(6, 0)]);
        claim(other)
    };
    let mut newcomer = Member::of_three(3);
    let prefers = |number| Input::Prefers {
        from: member(5, 0),
        claim: other(number),
    };
    assert!(newcomer.feed(prefers(1)).is_empty(), "not joining yet");
    newcomer.receive(4, Message::Established(other(1)));
    assert!(
        newcomer
            .receive(5, Message::Established(other(2)))
            .is_empty()
    );
    assert!(newcomer.feed(prefers(1)).is_empty(), "already joining");
    // The charter's announcers are briefly unreachable, and another charter's announcers reconnect
    // first.
    newcomer.feed(Input::Withdrawn(member(4, 0)));
    assert!(
        newcomer
            .receive(5, Message::Established(other(2)))
            .is_empty()
    );
    newcomer.receive(4, Message::Established(other(1)));
    assert!(newcomer.fire(Timer::Forget, 0).is_empty());
    let out = newcomer.feed(prefers(2));
    let join = Output::Join {
        charter: other(2).charter,
        fresh_boot: false,
    };
    assert_eq!(out, [Output::Leave(charter_id(1)), join]);
    newcomer.feed(Input::Committed(charter_id(2)));
    assert!(newcomer.feed(prefers(1)).is_empty(), "already a member");
}

#[test]
fn foreign_or_stale_descendant_is_ignored() {
    let charter = charter(1, 1);
    let me = member(1, 0);
    let other = self::charter(3, 1).descendant(charter_id(2), me, 2);
    let not_me = charter.descendant(charter_id(2), member(0, 0), 2);
    let stale = charter.descendant(charter_id(2), me, 1);
    let unrelated = self::charter(4, 2);
    for wrong in [other, not_me, stale, unrelated] {
        let mut second = Member::of_three(1);
        second.seal(&charter);
        second.feed(Input::Committed(charter_id(1)));
        let before = second.founding.record();
        let out = second.feed(Input::Refounded(wrong));
        assert!(!starts(&out, 2) && !starts(&out, 4));
        assert_eq!(second.founding.record(), before);
    }
}

/// A silent founder is not proven dead, so a sealed founder waits for it.
#[test]
fn silent_founder_blocks_until_proven_dead() {
    let mut first = Member::of_three(0);
    first.seal(&charter(1, 1));
    first.feed(Input::PeerDisconnected(member(2, 0)));
    first.receive(1, Message::Pledged(charter(1, 1)));
    let waits = Status::Sealed {
        charter: charter_id(1),
        unreachable: vec![member(2, 0)],
    };
    assert_eq!(first.founding.status(), waits);
    first.feed(Input::Gone(member(2, 0)));
    assert!(first.founding.is_free());
}

#[test]
fn announced_charter_is_joined() {
    let theirs = |number| claim(charter(number, 1));
    let join = |number, fresh_boot| Output::Join {
        charter: charter(number, 1),
        fresh_boot,
    };
    let established = |number| Message::Established(theirs(number));
    // A newcomer.
    let mut other = Member::of_three(3);
    assert!(other.receive(0, established(1)).contains(&join(1, false)));
    assert!(other.founding.may_answer_raft(charter_id(1)));
    other.feed(Input::Committed(charter_id(1)));
    let announce = Output::Announce { to: member(5, 0) };
    assert!(
        other
            .feed(Input::PeerConnected(member(5, 0)))
            .contains(&announce)
    );
    // A bound founder runs the charter. A founder that has pledged joins as a new incarnation.
    let mut bound = Member::of_three(1);
    bound.receive(0, Message::Accepted(charter(1, 1)));
    let mut late = Member::of_three(1);
    late.receive(0, Message::Accepted(charter(1, 1)));
    late.fire(Timer::Acceptances { round: 1 }, 0);
    assert!(starts(&bound.receive(0, established(1)), 1));
    assert!(late.receive(0, established(1)).contains(&join(1, true)));
    assert!(!late.founding.may_answer_raft(charter_id(1)));
}

#[test]
fn founder_accepted_elsewhere_pledges_and_joins() {
    let mut second = Member::of_three(1);
    second.receive(0, Message::Accepted(charter(1, 1)));
    let mut other = charter(2, 1);
    other.founders = BTreeSet::from([member(4, 0), member(5, 0), member(6, 0)]);
    let out = second.receive(4, Message::Established(claim(other)));
    assert_eq!(sent(&out), to([0, 2], Message::Pledged(charter(1, 1))));
    assert_matches!(second.founding.status(), Status::Joining { .. });
    // Without announcers, the other charter is forgotten. The pledge remains.
    let forget = Output::SetTimer(Duration::from_secs(10), Timer::Forget);
    assert!(
        second
            .feed(Input::Withdrawn(member(4, 0)))
            .contains(&forget)
    );
    assert!(
        second
            .fire(Timer::Forget, 0)
            .contains(&Output::Leave(charter_id(2)))
    );
    assert!(pledged(&second));
}

#[test]
fn ended_charter_is_left_if_empty_else_resumable() {
    let winner = charter(2, 1);
    for commands in [false, true] {
        let mut first = Member::of_three(0);
        first.seal(&charter(1, 1));
        first.feed(Input::Committed(charter_id(1)));
        let out = first.receive(3, Message::Established(claim(winner.clone())));
        assert!(out.is_empty(), "the member keeps its own charter");
        let winner = winner.clone();
        let out = first.feed(Input::VerdictCommitted { winner, commands });
        assert_eq!(out.contains(&Output::StopRaft(charter_id(1))), !commands);
        let superseded = Status::Superseded {
            charter: charter_id(1),
            by: charter_id(2),
        };
        assert_eq!(first.founding.status() == superseded, commands);
        first.feed(Input::Resumed);
        let established = Status::Established {
            charter: charter_id(1),
        };
        assert_eq!(first.founding.status() == established, commands);
    }
}

#[test]
fn durable_member_persists_before_sending() {
    let mut charter = charter(1, 1);
    charter.terms.durable = true;
    let mut second = Member::start(1, 3, true, []);
    for other in [0, 2] {
        second.feed(Input::PeerConnected(member(other, 0)));
    }
    let out = second.receive(0, Message::Accepted(charter.clone()));
    assert!(sent(&out).is_empty() && matches!(out.last(), Some(Output::Persist(_))));
    assert_eq!(sent(&second.feed(Input::Persisted)).len(), 2);
    let out = second.receive(2, Message::Accepted(charter.clone()));
    assert!(!starts(&out, 1) && !second.founding.may_answer_raft(charter_id(1)));
    assert!(starts(&second.feed(Input::Persisted), 1));
    check_restored(&second, &charter);
}

fn check_restored(second: &Member, charter: &Charter) {
    let record: Record = second.founding.record();
    let mut out = Vec::new();
    let config = second.founding.config.clone();
    let mut restored = Founding::restore(config, [], record, &mut out);
    assert!(starts(&out, 1));
    out.clear();
    restored.handle(Input::PeerConnected(member(0, 0)), &mut out);
    assert_eq!(sent(&out), to([0], Message::Accepted(charter.clone())));
    let charter_id: CharterId = charter.charter_id;
    restored.handle(Input::Committed(charter_id), &mut out);
    out.clear();
    let record = restored.record();
    Founding::restore(restored.config.clone(), [], record, &mut out);
    assert!(starts(&out, 1), "an established charter is run again");
}
