//! The end of a lane, and its name.

use super::*;

#[test]
fn emptied_lane_stays_only_if_it_has_delivered() {
    for has_delivered in [false, true] {
        let mut lane = Outbox::<u8>::default();
        lane.push(&Ctx::example(), "orders/7", 1);
        lane.push(&Ctx::example(), "orders/7", 2);
        if has_delivered {
            lane.ledger_mut().head.dropped.number = 1;
        }
        let mut outbox = KeyedOutbox::<u8, u8>::default();
        outbox.busy.insert("7".into(), lane);
        for left in [1, 0] {
            let remove = |queue: &mut dyn Queue| {
                queue.remove(0);
                true
            };
            assert!(outbox.change("7", Box::new(remove)));
            assert_eq!(outbox.len(), left);
        }
        assert!(outbox.is_empty());
        assert_eq!(outbox.get("7").is_some(), has_delivered);
    }
}

#[test]
fn lane_name_keeps_the_slashes_of_its_key() {
    assert_eq!(split_lane("orders"), ("orders", None));
    for key in ["7", "a/b", "/"] {
        assert_eq!(split_lane(&lane_name("orders", key)), ("orders", Some(key)));
    }
}
