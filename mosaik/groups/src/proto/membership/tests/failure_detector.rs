//! Failure detector tests: tables, and a comparison with the definition on random histories.

use proptest::prelude::*;

use super::*;

const GAP: u64 = 500;

fn acked(peer: u8, at: u64) -> Input {
    let member = n(peer);
    Input::Acked { member, at }
}

fn confirmed(at: u64) -> Input {
    Input::Confirmed { at }
}

/// The detector of a leader elected at 1000 with members 1 to 3, after `inputs`.
fn detector_after(inputs: &[Input]) -> FailureDetector {
    let gap = Duration::from_millis(GAP);
    let mut detector = FailureDetector::new(1000, gap, set(&[1, 2, 3]));
    inputs
        .iter()
        .cloned()
        .for_each(|input| detector.handle(input));
    detector
}

#[track_caller]
fn check(inputs: &[Input], expected: [u64; 2]) {
    let detector = detector_after(inputs);
    let silent = [2, 3].map(|peer| detector.silent_for(&n(peer)).as_millis() as u64);
    assert_eq!(silent, expected, "{detector:?}");
}

#[test]
fn silence_starts_at_election_and_resets_on_ack() {
    check(&[], [0, 0]);
    check(&[confirmed(1400), confirmed(1800)], [800, 800]);
    let history = [confirmed(1400), acked(2, 1400), confirmed(1800)];
    check(&history, [400, 800]);
    let ahead = [confirmed(1400), acked(2, 1500), confirmed(1800)];
    check(&ahead, [300, 800]);
}

#[test]
fn isolated_leader_counts_no_silence() {
    check(&[confirmed(1400), confirmed(90_000)], [400, 400]);
    let back = [confirmed(1400), confirmed(90_000), confirmed(90_400)];
    check(&back, [800, 800]);
    assert!(detector_after(&back).confirmed(90_900));
    assert!(!detector_after(&back).confirmed(90_901));
}

#[test]
fn repeated_ack_is_ignored() {
    let again = [acked(2, 1000), confirmed(1400), acked(2, 1000)];
    check(&again, [400, 400]);
    // An acknowledgement that was in flight counts from now, so silence is never overstated.
    let late = [confirmed(1400), acked(2, 1100)];
    check(&late, [0, 400]);
}

#[test]
fn new_member_silence_starts_at_join() {
    let members = Input::Members(set(&[1, 2]));
    let joined = Input::Members(set(&[1, 2, 3]));
    check(
        &[confirmed(1400), members, joined, confirmed(1600)],
        [600, 200],
    );
    check(&[Input::Members(set(&[1])), confirmed(1400)], [0, 0]);
}

proptest! {
    /// By definition, silence is the time between close confirmations since the member's last
    /// acknowledgement.
    #[test]
    fn silence_is_never_overstated(
        steps in prop::collection::vec((0..800u64, any::<bool>(), 0..300u64), 0..60),
    ) {
        let mut detector = detector_after(&[]);
        let mut now = 1000;
        let mut confirmations = vec![1000];
        let mut last = 1000;
        let mut slack = 0;
        for (pause, acks, late) in steps {
            now += pause;
            if acks {
                let at = now.saturating_sub(late).max(1000);
                detector.handle(acked(2, at));
                if at > last {
                    last = at;
                    slack = late + GAP;
                }
            } else {
                detector.handle(confirmed(now));
                confirmations.push(now);
            }
            let counted = confirmations.windows(2).filter(|pair| pair[1] - pair[0] <= GAP);
            let after = counted.map(|pair| pair[1].saturating_sub(pair[0].max(last)));
            let truth = after.sum::<u64>();
            let measured = detector.silent_for(&n(2)).as_millis() as u64;
            prop_assert!(measured <= truth, "{measured} > {truth}");
            prop_assert!(measured + slack >= truth, "{measured} + {slack} < {truth}");
        }
    }
}

#[test]
fn rest_counts_once_against_absent_members() {
    let after = |rests: &[u64], confirmed_at| {
        let mut detector = detector_after(&[confirmed(1400), acked(2, 1400)]);
        for now in rests {
            detector.count_rest(*now, &set(&[3]));
            assert_eq!(detector.confirmed(*now), *now <= 1400 + GAP);
        }
        detector.handle(confirmed(confirmed_at));
        [2, 3].map(|peer| detector.silent_for(&n(peer)).as_millis())
    };
    assert_eq!(after(&[2400, 3400], 3400), [0, 2400]);
    // The rest is shorter than the gap between two confirmations.
    assert_eq!(after(&[1600], 1700), [100, 700]);
    // The leader's process is paused.
    assert_eq!(after(&[2400, 90_000, 91_000], 91_000), [0, 2400]);
}
