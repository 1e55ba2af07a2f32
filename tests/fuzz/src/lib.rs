//! Runs the harnesses of the library's crates under libFuzzer.

use std::{fs, path::Path};

pub use mosaik::fuzz::Target;

/// The memory that any input may take, in bytes.
const MEMORY: u64 = 16 << 20;
/// A short schema can describe a huge value. The library has limits of its own for such values,
/// such as 64 MiB of JSON.
const MEMORY_OF_SCHEMAS: u64 = 256 << 20;
/// The further memory that each byte of an input may take, in bytes.
const MEMORY_PER_BYTE: u64 = 1024;

/// Varints at the limits: `u64::MAX`, the number below it, 2^62, 2^52 - 1, `u32::MAX` and `u16::MAX`.
const EXTREMES: [&[u8]; 6] = [
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"\x80\x80\x80\x80\x80\x80\x80\x80\x40",
    b"\xff\xff\xff\xff\xff\xff\xff\x07",
    b"\xff\xff\xff\xff\x0f",
    b"\xff\xff\x03",
];

/// Defines the fuzz target that has the name of the binary.
#[macro_export]
macro_rules! target {
    () => {
        const NAME: &str = env!("CARGO_BIN_NAME");
        static TARGET: std::sync::LazyLock<$crate::Target> =
            std::sync::LazyLock::new(|| $crate::Target::new(NAME));
        libfuzzer_sys::fuzz_target!(
            init: $crate::write_seeds(NAME, &TARGET),
            |input| $crate::run(NAME, &TARGET, input)
        );
        libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
            $crate::mutate(data, size, max_size, seed)
        });
    };
}

/// Adds the seeds to the corpus that `cargo fuzz run` uses.
pub fn write_seeds(name: &str, target: &Target) {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("corpus")
        .join(name);
    fs::create_dir_all(&corpus).unwrap();
    for (at, seed) in target.seeds().iter().enumerate() {
        fs::write(corpus.join(format!("seed-{at}")), seed).unwrap();
        if !target.run(seed) {
            eprintln!("warning: harness {} refuses seed {at}", seed[0]);
        }
    }
}

/// Runs one input, and panics if it takes too much memory at once.
pub fn run(name: &str, target: &Target, input: &[u8]) {
    let base = if name == "schemas" {
        MEMORY_OF_SCHEMAS
    } else {
        MEMORY
    };
    let limit = base + MEMORY_PER_BYTE * input.len() as u64;
    let used = allocation_counter::measure(|| _ = target.run(input)).bytes_max;
    assert!(
        used <= limit,
        "{} bytes of input take {used} bytes of memory",
        input.len()
    );
}

/// Mutates the first `size` bytes of `data`, and returns their new number.
///
/// libFuzzer hardly ever replaces a short varint with a long one, so one mutation in 16 does that.
pub fn mutate(data: &mut [u8], size: usize, max_size: usize, seed: u32) -> usize {
    let random = seed as usize / 16;
    let extreme = EXTREMES[random % EXTREMES.len()];
    if !seed.is_multiple_of(16) || size == 0 || size + extreme.len() > max_size {
        return libfuzzer_sys::fuzzer_mutate(data, size, max_size);
    }
    let at = random / EXTREMES.len() % size;
    data.copy_within(at + 1..size, at + extreme.len());
    data[at..at + extreme.len()].copy_from_slice(extreme);
    size - 1 + extreme.len()
}
