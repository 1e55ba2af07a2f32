//! Compares the formats that all layers have registered with the samples in `tests/formats`.

#[path = "lists/common.rs"]
mod common;
mod sources;
mod tests;

use data_encoding::HEXLOWER;
use mosaik_base::wire;

use crate::groups::{Application, Program, number};

/// The numbers and signatures that the built-in group `M` announces for these methods, as text.
///
/// The caller names the methods, because a later version may add others.
pub(crate) fn signatures<M: Application>(names: &[&str]) -> Vec<u8> {
    let (program, _) = Program::of::<M>().unwrap();
    let announced = wire::encode(program.announced()).unwrap();
    let commands_and_queries: [Vec<(u64, [u8; 16])>; 2] = wire::decode(&announced).unwrap();
    let mut words = Vec::new();
    for name in names {
        let mut methods = commands_and_queries.iter().flatten();
        let found = methods.find(|(method, _)| *method == number(name));
        let (method, signature) = found.unwrap_or_else(|| panic!("the method `{name}` is gone"));
        let signature = HEXLOWER.encode(&signature[..]);
        words.push(format!("{name}={method:016x}:{signature}"));
    }
    words.join(" ").into_bytes()
}
