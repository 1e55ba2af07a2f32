//! Table tests of which established charter ends and which charter a newcomer joins.

use std::{collections::BTreeSet, time::Duration};

use super::{
    super::{
        charter::{Charter, CharterId, Terms},
        verdict::{
            Claim, Rival, ends_for, joins_first, joins_instead, rank, rivals, waits_next_to,
        },
    },
    GROUP, charter_id, member,
};
use crate::proto::timing::Timing;

fn claim(number: usize, parent: Option<usize>, commands: bool, served: u64) -> Claim {
    let charter = Charter {
        charter_id: charter_id(number),
        group: GROUP,
        founders: BTreeSet::from([member(0, 0)]),
        parent: parent.map(charter_id),
        generation: 2 * number as u64,
        round: 1,
        timing: Timing::default(),
        terms: Terms::default(),
    };
    let served = Duration::from_secs(served);
    Claim {
        charter,
        commands,
        served,
    }
}

fn rival(number: usize, parent: Option<usize>, commands: bool, served: u64) -> Rival {
    let claim = claim(number, parent, commands, served);
    let mut rivals = rivals([(member(number, 0), &claim, claim.served)]);
    rivals.remove(0)
}

/// Sets the number of members that announce `rival`.
fn held_by(members: u64, mut rival: Rival) -> Rival {
    rival.members = (0..members).map(|boot| member(0, boot)).collect();
    rival
}

#[test]
fn charter_ends_only_if_empty_or_unattended() {
    let mut on_disk = rival(1, None, true, 99);
    on_disk.charter.terms.durable = true;
    // Columns: whether charter 5 has commands, the rival, and whether charter 5 ends (attended,
    // unattended).
    let table = [
        (false, rival(9, None, true, 1), [true, true]),
        (false, rival(1, None, false, 1), [true, true]),
        (false, rival(9, None, false, 99), [false, false]),
        (true, rival(1, None, false, 99), [false, false]),
        (true, rival(1, None, true, 99), [false, true]),
        (true, rival(9, None, true, 99), [false, false]),
        (true, on_disk.clone(), [false, false]),
        (false, on_disk, [true, true]),
        // A descendant is treated like any other charter, whatever its generation.
        (true, rival(9, Some(5), true, 99), [false, false]),
        // A rival without a quorum ends no charter.
        (false, rival(1, None, true, 0), [false, false]),
        (true, rival(1, None, true, 0), [false, false]),
    ];
    for (commands, other, expected) in table {
        let ends = [false, true].map(|alone| ends_for(charter_id(5), commands, &other, alone));
        assert_eq!(ends, expected, "{commands} {other:?}");
    }
}

#[test]
fn newcomer_prefers_most_holders_until_online() {
    let others = [
        held_by(2, rival(1, None, true, 50)),
        rival(2, None, true, 70),
        rival(3, Some(5), true, 9),
        held_by(3, rival(4, None, true, 0)),
    ];
    // Columns: holders of charter 5, how long it has served, and the charter joined instead (before
    // and after the newcomer is online).
    for (members, served, expected) in [
        (1, 0, [Some(1), Some(3)]),
        (1, 10, [Some(1), None]),
        (2, 10, [None; 2]),
    ] {
        let joined = held_by(members, rival(5, None, true, served));
        let joins = [false, true].map(|online| {
            let better = joins_instead(&joined, online, &others);
            better.map(|better| better.charter.charter_id)
        });
        let expected: [Option<CharterId>; 2] = expected.map(|number| number.map(charter_id));
        assert_eq!(joins, expected, "{members} {served}");
    }
    assert!(joins_instead(&rival(5, None, true, 0), false, &others[3..]).is_none());
}

#[test]
fn charters_with_equal_holders_rank_by_age() {
    let ids = [1, 2].map(|founded| CharterId::founded_at(founded, [255; 12]));
    let [older, younger] = ids;
    assert!(rank(1, older, false) < rank(1, younger, false));
    assert!(rank(2, older, false) > rank(1, younger, false));
    let [older, younger] = ids.map(CharterId::in_memory);
    assert!(
        rank(1, older, true) > rank(1, younger, true),
        "the older charter wins"
    );
    assert!(rank(1, ids[1], false) < rank(1, older, true));
    assert!(
        rank(1, older, false) < rank(1, younger, true),
        "the older charter has got disks"
    );
}

#[test]
fn rejoining_node_prefers_previous_charter() {
    let announced = [
        rival(1, None, true, 50),
        held_by(2, rival(2, None, true, 70)),
        rival(3, Some(1), true, 9),
        rival(4, Some(5), true, 9),
        held_by(3, rival(5, None, true, 0)),
    ];
    for (kept, expected) in [(None, 2), (Some(1), 1), (Some(5), 4), (Some(9), 2)] {
        let first = joins_first(&announced, kept.map(charter_id)).unwrap();
        assert_eq!(first.charter.charter_id, charter_id(expected), "{kept:?}");
    }
    assert!(joins_first(&[], Some(charter_id(1))).is_none());
}

#[test]
fn volatile_charter_refounds_despite_empty_rival() {
    // Columns: the rival, and whether our charter waits for an operator (in memory, on disk).
    for (other, expected) in [
        (rival(1, None, true, 9), [true, true]),
        (rival(1, None, false, 9), [false, true]),
        (rival(1, None, true, 0), [false, false]),
    ] {
        let waits = [false, true].map(|durable| waits_next_to(&other, durable));
        assert_eq!(waits, expected, "{other:?}");
    }
}

#[test]
fn claims_of_one_charter_are_merged() {
    let claims = [
        (member(1, 0), claim(1, None, false, 0)),
        (member(2, 0), claim(2, None, true, 0)),
        (member(3, 0), claim(1, None, true, 7)),
        (member(4, 0), claim(1, None, true, 3)),
    ];
    let known = rivals(
        claims
            .iter()
            .map(|(from, claim)| (*from, claim, claim.served)),
    );
    let [first, second] = &known[..] else {
        panic!("{known:?}");
    };
    assert_eq!(first.members, [1, 3, 4].map(|at| member(at, 0)).into());
    assert_eq!(
        (first.commands, first.served),
        (true, Duration::from_secs(7))
    );
    assert!(!second.serves() && second.claim().is_some());
}

#[test]
fn older_charter_has_smaller_id() {
    let founded = |now, random| CharterId::founded_at(now, [random; 12]);
    assert!(founded(1, 255) < founded(2, 0));
    assert!(founded(255, 255) < founded(256, 0));
    assert_ne!(founded(1, 1), founded(1, 2));
}
