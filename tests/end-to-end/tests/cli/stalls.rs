//! A command whose main thread stands still while its node runs.

use std::{
    io::{self, Write as _},
    os::{fd::OwnedFd, unix::net::UnixStream},
};

use crate::terminal::{Mosaik, World};

#[test]
fn sub_prints_lines_of_producer_that_has_left() {
    let world = World::new("stalls");
    // A full standard error blocks `sub` in its first note.
    let (mut reader, mut full) = UnixStream::pair().unwrap();
    full.set_nonblocking(true).unwrap();
    while full.write(b"\n").is_ok() {}
    full.set_nonblocking(false).unwrap();
    let args = ["sub", "logs", "--count", "2", "--network", &world.network];
    let args = [&args[..], &["--offline", "--bind", "127.0.0.1:0"]].concat();
    let mut sub = Mosaik::spawn(&world, &args, &[], (io::empty(), OwnedFd::from(full)));

    let mut publish = world.start(&["pub", "logs"]);
    publish.feed("a\nb\n");
    assert_eq!(publish.code(), 0);
    let notes = std::thread::spawn(move || io::copy(&mut reader, &mut io::sink()));
    assert_eq!(sub.out.rest(), ["a", "b"]);
    assert_eq!(sub.code(), 0);
    notes.join().unwrap().unwrap();
}
