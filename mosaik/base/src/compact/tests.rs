//! The map, the set and the sort give the results of the standard library.

use std::collections::{BTreeMap, BTreeSet};

use postcard::{from_bytes, to_stdvec};
use proptest::{collection::vec, prelude::*};

use super::{Order as _, VecMap, VecSet};

/// Pairs in any order, in which keys often repeat.
fn pairs() -> impl Strategy<Value = Vec<(u8, u8)>> {
    vec((0..24u8, any::<u8>()), 0..60)
}

proptest! {
    #[test]
    fn order_matches_stable_sort(mut ours in pairs()) {
        let mut model = ours.clone();
        model.sort_by_key(|pair| pair.0);
        ours.order_by_key(|pair| pair.0);
        assert_eq!(ours, model);
    }

    #[test]
    fn map_matches_btree_after_each_step(first in pairs(), steps in pairs()) {
        let mut ours = VecMap::from_iter(first.clone());
        let mut model = BTreeMap::from_iter(first);
        for (key, value) in steps {
            let before = (ours.clone(), model.clone());
            let is_near = |other: &u8, _: &mut u8| other.abs_diff(key) < 2;
            match value % 8 {
                0 => assert_eq!(ours.remove(&key), model.remove(&key)),
                1 => assert_eq!(ours.entry(key).or_insert(value), model.entry(key).or_insert(value)),
                2 => assert_eq!(ours.pop_first(), model.pop_first()),
                3 => assert!(ours.extract_if(is_near).eq(model.extract_if(.., is_near))),
                4 => assert_eq!(ours.get_mut(&key), model.get_mut(&key)),
                _ => assert_eq!(ours.insert(key, value), model.insert(key, value)),
            }
            assert_eq!(ours.get(&key), model.get(&key));
            assert_eq!(ours.cmp(&before.0), model.cmp(&before.1));
            assert!(ours.iter().rev().eq(model.iter().rev()));
        }
        assert_eq!(format!("{ours:?}"), format!("{model:?}"));
    }

    #[test]
    fn set_matches_btree_after_each_step(steps in pairs()) {
        let mut ours = VecSet::new();
        let mut model = BTreeSet::new();
        for (item, choice) in steps {
            match choice % 3 {
                0 => assert_eq!(ours.remove(&item), model.remove(&item)),
                _ => assert_eq!(ours.insert(item), model.insert(item)),
            }
            assert_eq!(ours.contains(&item), model.contains(&item));
            assert_eq!(ours.first(), model.first());
        }
        assert_eq!(format!("{ours:?}"), format!("{model:?}"));
    }

    #[test]
    fn unsorted_input_decodes_and_encodes_as_btree(pairs in pairs()) {
        let bytes = to_stdvec(&pairs).unwrap();
        assert_eq!(
            to_stdvec(&from_bytes::<VecMap<u8, u8>>(&bytes).unwrap()),
            to_stdvec(&from_bytes::<BTreeMap<u8, u8>>(&bytes).unwrap())
        );
        assert_eq!(
            to_stdvec(&from_bytes::<VecSet<(u8, u8)>>(&bytes).unwrap()),
            to_stdvec(&from_bytes::<BTreeSet<(u8, u8)>>(&bytes).unwrap())
        );
    }
}
