//! Runs each harness on its seeds and on mutations of them.

use std::panic::catch_unwind;

use data_encoding::HEXLOWER;
use mosaik_base::fuzz::{Harness, encode};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

/// The number of mutated inputs for each harness.
const MUTATIONS: usize = 200;

#[test]
fn mutated_seeds_do_not_panic() {
    let seed = std::env::var("MOSAIK_FUZZ_SEED").map_or(0, |seed| seed.parse().unwrap());
    for harness in inventory::iter::<Harness> {
        let name = harness.name;
        let run = |input: &[u8]| {
            catch_unwind(|| (harness.run)(input)).unwrap_or_else(|_| {
                panic!(
                    "{name} fails on {}; repeat with `MOSAIK_FUZZ_SEED={seed} cargo unit fuzz`",
                    HEXLOWER.encode(input)
                )
            })
        };
        let seeds = (harness.seeds)();
        assert!(!seeds.is_empty(), "{name} has no seeds");
        for (at, input) in seeds.iter().enumerate() {
            assert!(run(input).is_some(), "{name} refuses its seed {at}");
        }
        let mut random = StdRng::seed_from_u64(seed);
        for input in seeds.iter().cycle().take(MUTATIONS) {
            let mut input = input.clone();
            for _ in 0..random.random_range(1..4) {
                mutate(&mut input, &mut random);
            }
            run(&input);
        }
    }
}

fn mutate(bytes: &mut Vec<u8>, random: &mut StdRng) {
    let at = random.random_range(0..=bytes.len());
    let next = bytes.len().min(at + 1);
    let (end, replacement) = match random.random_range(0..8) {
        0 => (bytes.len(), Vec::new()),
        1 => (next, Vec::new()),
        2 => (
            at,
            bytes[at..random.random_range(at..=bytes.len())].to_vec(),
        ),
        3 => (next, encode(&u64::MAX)),
        4 | 5 => (next, vec![random.random_range(0..24)]),
        _ => (next, vec![random.random()]),
    };
    bytes.splice(at..end, replacement);
}
