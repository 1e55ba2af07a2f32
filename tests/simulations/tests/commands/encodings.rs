//! `mosaik pub` with input that is not UTF-8.

use mosaik_tests::within;

use crate::{
    site::node,
    terminal::{World, simulate},
};

#[test]
fn text_of_other_encodings_arrives_as_utf_8() {
    simulate(async {
        let world = World::new("encodings");
        let check = async |args: &[&str], input: &[u8]| {
            let (mut sub, address) = world.start_among(&["sub", "logs", "--count", "2"], &[]);
            let (mut publish, _) =
                world.start_among(&[&["pub", "logs"], args].concat(), &[&address]);
            publish.feed(input);
            assert_eq!(sub.out.rest().await, ["caf\u{e9}", "!"], "{args:?}");
            assert_eq!((sub.code().await, publish.code().await), (0, 0), "{args:?}");
        };
        check(&["--encoding", "latin-1"], b"caf\xe9\n!\n").await;
        check(&[], b"\xff\xfec\0a\0f\0\xe9\0\n\0!\0\n\0").await;
        check(&[], b"\xef\xbb\xbfcaf\xc3\xa9\n!\n").await;
    });
}

#[test]
fn binary_lines_arrive_unchanged() {
    simulate(async {
        let world = World::new("bytes");
        let network = node(&world.network, &[]).await;
        let mut lines = network.streams().topic::<Vec<u8>>("frames").consume();
        let ticket = network.local().ticket().to_string();
        let mut sub = world.start(&["sub", "frames", "--bytes", "--bootstrap", &ticket]);
        let two = ["--consumers", "2", "--bootstrap", &ticket];
        let mut publish = world.start(&[&["pub", "frames", "--bytes"], &two[..]].concat());
        publish.feed(b"text\n\xff\xfe\0\n");
        assert_eq!(within(lines.next()).await.unwrap(), b"text");
        assert_eq!(within(lines.next()).await.unwrap(), b"\xff\xfe\0");
        assert_eq!(sub.out.line().await.as_deref(), Some("text"));
        assert_eq!(publish.code().await, 0);
    });
}
