//! Table and property tests of wrong-clock detection.

use proptest::prelude::*;

use super::*;

fn exactly(ahead: i64) -> Option<Offset> {
    Some(Offset {
        least: ahead,
        most: ahead,
    })
}

fn between(least: i64, most: i64) -> Option<Offset> {
    Some(Offset { least, most })
}

/// The local clock's offset from the median of itself and `others`.
fn ahead(others: &[Option<Offset>]) -> i64 {
    let mut voters = vec![Some(Offset::OWN)];
    voters.extend(others);
    Offset::OWN.ahead_of_median(&voters)
}

#[test]
fn wrong_clock_needs_majority_of_all_voters() {
    let hour = exactly(-3_600_000);
    let later = exactly(60_000);
    let same = exactly(100);
    let cases: &[(&[Option<Offset>], i64)] = &[
        // With one or two voters, no clock can be judged wrong.
        (&[], 0),
        (&[hour], 0),
        (&[None], 0),
        // Three voters.
        (&[hour, hour], 3_600_000),
        (&[hour, exactly(-3_599_000)], 3_599_000),
        (&[hour, None], 0),
        (&[hour, same], 0),
        (&[hour, later], 0),
        (&[later, exactly(70_000)], -60_000),
        // Four voters: two are not a majority.
        (&[hour, hour, same], 0),
        (&[hour, hour, None], 0),
        (&[hour, hour, hour], 3_600_000),
        (&[hour, hour, exactly(-20_000)], 20_000),
        // Five voters.
        (&[hour, hour, same, None], 0),
        (&[hour, hour, hour, None], 3_600_000),
        (&[hour, hour, later, later], 0),
    ];
    for (others, expected) in cases {
        assert_eq!(ahead(others), *expected, "{others:?}");
    }
}

#[test]
fn uncertainty_favours_judged_clock() {
    let case = |least, most| ahead(&[between(least, most), between(least, most)]);
    assert_eq!(case(-20_000, -15_000), 15_000);
    assert_eq!(case(-20_000, 5), 0);
    assert_eq!(case(15_000, 20_000), -15_000);
    assert_eq!(case(-5, 20_000), 0);
    // The smallest possible distance counts.
    let two = [between(-30_000, -12_000), between(-40_000, -11_000)];
    assert_eq!(ahead(&two), 11_000);
}

#[test]
fn remote_clock_is_judged_by_its_interval() {
    let voters = [Some(Offset::OWN), exactly(200), between(15_000, 19_000)];
    let third = voters[2].unwrap();
    assert_eq!(third.ahead_of_median(&voters), 14_800);
    assert_eq!(Offset::OWN.ahead_of_median(&voters), -200);
}

#[test]
fn verdict_has_hysteresis() {
    let mut judge = Judge::default();
    let steps = [
        (0, true),
        (10_000, true),
        (-10_000, true),
        (10_001, false),
        (9_000, false),
        (-9_000, false),
        (5_001, false),
        (5_000, true),
        (9_000, true),
        (-10_001, false),
        (0, true),
    ];
    for (ahead, sound) in steps {
        assert_eq!(judge.judge(ahead).is_sound(), sound, "{ahead}");
    }
    assert_eq!(judge.judge(i64::MIN), Verdict::Wrong { ahead: i64::MIN });
    assert_eq!(judge.judge(i64::MAX), Verdict::Wrong { ahead: i64::MAX });
}

#[test]
fn wrong_clock_is_corrected_to_the_median() {
    assert_eq!(Verdict::Sound.correct(5), 5);
    assert_eq!(Verdict::Wrong { ahead: 20_000 }.correct(50_000), 30_000);
    assert_eq!(Verdict::Wrong { ahead: -20_000 }.correct(50_000), 70_000);
    assert_eq!(Verdict::Wrong { ahead: i64::MAX }.correct(1), 0);
    for (voters, known) in [
        (vec![], false),
        (vec![None], false),
        (vec![exactly(0)], true),
        (vec![exactly(0), None], false),
        (vec![exactly(0), None, exactly(9)], true),
    ] {
        assert_eq!(is_known(&voters), known, "{voters:?}");
    }
}

#[test]
fn reading_spans_round_trip_and_widens_with_age() {
    let reading = Reading::new(50_000, Duration::from_millis(40));
    let at = |mine, age| reading.ahead_of(mine, Duration::from_secs(age));
    let expected = |least, most| Offset { least, most };
    assert_eq!(at(50_000, 0), expected(-2, 42));
    assert_eq!(at(40_000, 0), expected(9_998, 10_042));
    assert_eq!(at(90_000, 0), expected(-40_002, -39_958));
    // One minute later: first with a steady local clock, then with a clock that was stepped.
    assert_eq!(at(110_000, 60), expected(-62, 102));
    assert_eq!(at(3_710_000, 60), expected(-3_600_062, -3_599_898));
    // Extreme values from a peer are accepted and saturate.
    let absurd = Reading::new(u64::MAX, Duration::MAX);
    let offset = absurd.ahead_of(0, Duration::MAX);
    assert_eq!(offset.most, i64::MAX);
    let absurd = Reading::new(0, Duration::ZERO);
    assert_eq!(absurd.ahead_of(u64::MAX, Duration::ZERO).most, 2 - i64::MAX);
}

#[test]
fn verdict_display_shows_offset() {
    let display = |ahead| Verdict::Wrong { ahead }.to_string();
    let ahead = "this member's clock is 3600 s ahead of the voters' median";
    assert_eq!(display(3_599_988), ahead);
    let behind = "this member's clock is 11 s behind the voters' median";
    assert_eq!(display(-11_020), behind);
    let sound = "this member's clock agrees with the voters'";
    assert_eq!(Verdict::Sound.to_string(), sound);
}

/// The offsets as member `me` measures them: for each clock, an interval that contains the true
/// offset, or `None`.
fn seen(clocks: &[i64], me: usize, uncertainties: &[Option<(i64, i64)>]) -> Vec<Option<Offset>> {
    let one = |(other, &clock): (usize, &i64)| {
        if other == me {
            return Some(Offset::OWN);
        }
        let (below, above) = uncertainties[other % uncertainties.len()]?;
        let offset = clock - clocks[me];
        between(offset - below, offset + above)
    };
    clocks.iter().enumerate().map(one).collect()
}

fn judged(clocks: &[i64], me: usize, uncertainties: &[Option<(i64, i64)>]) -> i64 {
    Offset::OWN.ahead_of_median(&seen(clocks, me, uncertainties))
}

/// Uncertainties of up to `most` milliseconds on either side, or `None` for unmeasured clocks.
fn uncertainties(most: i64) -> impl Strategy<Value = Vec<Option<(i64, i64)>>> {
    let uncertainty = (0..=most, 0..=most);
    prop::collection::vec(prop::option::weighted(0.8, uncertainty), 9)
}

/// Roughly correct clocks and arbitrary clocks.
fn clocks(right: i64) -> impl Strategy<Value = (Vec<i64>, Vec<i64>)> {
    let about_right = prop::collection::vec(-right..=right, 1..=6);
    let wrong = prop::collection::vec(-100_000_000..=100_000_000_i64, 0..=5);
    (about_right, wrong)
}

proptest! {
    #[test]
    fn wrong_minority_never_flags_correct_clock(
        (right, mut wrong) in clocks(5_000),
        uncertainties in uncertainties(60_000),
    ) {
        wrong.truncate(right.len() - 1);
        let all = [&right[..], &wrong[..]].concat();
        for me in 0..right.len() {
            let ahead = judged(&all, me, &uncertainties);
            prop_assert!(Judge::default().judge(ahead).is_sound(), "{ahead}");
        }
    }

    #[test]
    fn correct_majority_detects_wrong_clocks(
        (right, mut wrong) in clocks(1_000),
        round_trip in 0..=1_000_i64,
    ) {
        wrong.truncate(right.len() - 1);
        wrong.retain(|clock| clock.abs() > 13_000);
        let all = [&right[..], &wrong[..]].concat();
        let uncertainties = [Some((0, round_trip))];
        for me in 0..all.len() {
            let sound = Judge::default().judge(judged(&all, me, &uncertainties)).is_sound();
            prop_assert_eq!(sound, me < right.len());
        }
    }

    #[test]
    fn at_least_one_clock_is_sound(
        (some, others) in clocks(100_000_000),
        uncertainties in uncertainties(60_000),
    ) {
        let all = [some, others].concat();
        // Holds even if all clocks were judged wrong before.
        let sound = |me: usize| judged(&all, me, &uncertainties).unsigned_abs() <= CLOSE;
        prop_assert!((0..all.len()).any(sound));
    }

    #[test]
    fn offset_is_never_overstated(
        (some, others) in clocks(100_000),
        uncertainties in uncertainties(60_000),
    ) {
        let all = [some, others].concat();
        let mut sorted = all.clone();
        sorted.sort_unstable();
        let middle = [sorted[(all.len() - 1) / 2], sorted[all.len() / 2]];
        for me in 0..all.len() {
            let distance = middle.map(|clock| (all[me] - clock).abs()).into_iter().min();
            prop_assert!(judged(&all, me, &uncertainties).abs() <= distance.unwrap());
        }
    }
}

#[test]
fn voter_that_is_down_for_a_day_confirms_no_time() {
    let day = Duration::from_secs(86_400);
    let now = 1_000_000_000;
    // The local clock is a day ahead of both other clocks.
    let ahead_of = |age| {
        let then = now - millis(day + age);
        Some(Reading::new(then, Duration::ZERO).ahead_of(now, age))
    };
    let voters = [Some(Offset::OWN), ahead_of(Duration::ZERO), ahead_of(day)];
    let reached = majority_times(&voters, now).unwrap().reached;
    assert!(reached.abs_diff(now - millis(day)) < 10, "{reached}");
}
