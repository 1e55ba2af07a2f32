//! `mosaik pub` with input that is not UTF-8.

use mosaik_tests::{node, within};

use crate::terminal::World;

#[test]
fn text_of_other_encodings_arrives_as_utf_8() {
    let world = World::new("encodings");
    let check = |args: &[&str], input: &[u8]| {
        let mut sub = world.start(&["sub", "logs", "--count", "2"]);
        let mut publish = world.start(&[&["pub", "logs"], args].concat());
        publish.feed(input);
        assert_eq!(sub.out.rest(), ["caf\u{e9}", "!"], "{args:?}");
        assert_eq!((sub.code(), publish.code()), (0, 0), "{args:?}");
    };
    check(&["--encoding", "latin-1"], b"caf\xe9\n!\n");
    check(&[], b"\xff\xfec\0a\0f\0\xe9\0\n\0!\0\n\0");
    check(&[], b"\xef\xbb\xbfcaf\xc3\xa9\n!\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn binary_lines_arrive_unchanged() {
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
    let ended = tokio::task::spawn_blocking(move || (sub.out.line(), publish.code()));
    let (printed, code) = within(ended).await.unwrap();
    assert_eq!((printed.as_deref(), code), (Some("text"), 0));
}
