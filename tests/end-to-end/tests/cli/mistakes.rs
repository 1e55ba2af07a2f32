//! Mistakes in secrets, variables, tags and names are reported as such.

use std::time::Duration;

use futures::FutureExt as _;
use mosaik::{Network, collections::Map};
use mosaik_tests::{loopback, node, unique, until, within};

use crate::terminal::{Mosaik, World};

const DIFFER: &str = "secrets differ";

fn start(world: &World, line: &str, variables: &[(&str, &str)]) -> Mosaik {
    let line = format!("{line} --offline --bind 127.0.0.1:0");
    let variables = [&[("MOSAIK_NETWORK", &*world.network)], variables].concat();
    Mosaik::start_with(world, &Vec::from_iter(line.split(' ')), &variables)
}

#[test]
#[ignore = "long"]
fn wrong_secret_is_named_by_each_command() {
    let world = World::new("wrong secret");
    let mut beacon = start(&world, "beacon --shared-secret right", &[]);
    let ticket = beacon.out.line().unwrap();
    let variables = [
        ("MOSAIK_BOOTSTRAP", &*ticket),
        ("MOSAIK_SHARED_SECRET", "sesame"),
    ];
    // These commands find each other, so none of them is alone.
    let lines = "status,get s,call s m,follow g,explain n,drain n,schema g,graph,peers,groups,group show g,\
                 group wait g,top --json,peers --watch,beacon";
    let mut commands = Vec::from_iter(lines.split(',').map(|it| start(&world, it, &variables)));
    let mut without = start(&world, "get s", &variables[..1]);
    let _also_without = start(&world, "peers --watch", &variables[..1]);
    let mut status = start(&world, "status", &variables[..1]);
    let elsewhere = World::new("elsewhere");
    let _other_command = start(&elsewhere, "peers --watch", &[]);
    let mut alone = start(&elsewhere, "get s", &[]);
    for command in &mut commands {
        let line = command.err.expect("refused this node");
        assert!(line.contains(DIFFER) && !line.contains("sesame"), "{line}");
    }
    without.err.expect("this command has no secret");
    status.err.expect("no node was found");
    assert_eq!(status.code(), 1);
    alone.err.expect("no other node answered");
    // The commands that still run refuse this one, but the beacon admits it.
    let mut right = start(&world, "get s --shared-secret right", &variables);
    let error = right.err.expect("mosaik: error");
    assert!(!error.contains(DIFFER), "{error}");
    assert_eq!([without.code(), alone.code(), right.code()], [1; 3]);
}

#[test]
fn wrong_secret_is_named_for_a_host_name() {
    let world = World::new("wrong secret by host");
    let free = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let host = free.local_addr().unwrap();
    drop(free);
    let line = format!("beacon --offline --bind {host} --bootstrap {host} --shared-secret right");
    let network = [("MOSAIK_NETWORK", &*world.network)];
    // In another world, the commands find the beacon only by its host.
    let apart = World::new("host");
    let mut beacon = Mosaik::start_with(&apart, &Vec::from_iter(line.split(' ')), &network);
    beacon.out.expect("mosaik1");
    let get = |secret| {
        start(
            &world,
            &format!("get s --bootstrap {host} --shared-secret {secret}"),
            &[],
        )
    };
    for (secret, differs) in [("wrong", true), ("right", false)] {
        let error = get(secret).err.expect("mosaik: error");
        assert_eq!(error.contains(DIFFER), differs, "{error}");
    }
}

#[test]
fn quoted_false_means_no() {
    let world = World::new("quoted false");
    let dht = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    dht.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let line = format!("beacon --dht-bootstrap {}", dht.local_addr().unwrap());
    let _beacon = start(&world, &line, &[("MOSAIK_NO_DHT", "\"false\"")]);
    dht.recv(&mut [0; 2048]).expect("a query to the DHT");
}

#[cfg(unix)]
#[test]
fn secret_from_a_pipe_is_checked() {
    let world = World::new("pipe");
    for (variable, secret, expected) in [
        ("MOSAIK_SHARED_SECRET_FILE", "''", "is blank"),
        ("MOSAIK_GROUP_KEY_FILE", "'sesame'", "has quotes"),
    ] {
        let mut command = start(&world, "get s", &[(variable, "/dev/stdin")]);
        command.feed(secret);
        assert!(command.err.expect(variable).contains(expected));
    }
}

#[test]
fn command_reads_variables_like_a_node() {
    let world = World::new("env file");
    let key = format!("'{}'\r", "1".repeat(64));
    let variables = [
        ("MOSAIK_SHARED_SECRET", "\"sesame\""),
        ("MOSAIK_SECRET_KEY", &key),
        ("MOSAIK_ALSO_ACCEPT_SECRET", ""),
        ("MOSAIK_ACCESS_TICKET", "\"\"\r"),
        ("MOSAIK_SERVICE_HOST", "sesame"),
        ("MOSAIK_BOOTSRAP", "sesame"),
    ];
    let mut beacon = start(&world, "beacon", &variables);
    beacon.out.expect("mosaik1");
    let overridden = [("MOSAIK_SHARED_SECRET", " ")];
    let mut status = start(
        &world,
        "status --timeout 20s --shared-secret \"sesame\"",
        &overridden,
    );
    status.out.expect("MOSAIK_SHARED_SECRET has quotes");
    beacon.kill();
    let notes = beacon.err.rest().join("\n");
    assert_eq!(notes.matches("warning: ").count(), 2, "{notes}");
    assert!(
        notes.contains("MOSAIK_BOOTSTRAP") && !notes.contains("sesame"),
        "{notes}"
    );
    for bad in [
        ("MOSAIK_SHARED_SECRET", "''"),
        ("MOSAIK_SECRET_KEY", "sesame"),
        ("MOSAIK_SHARED_SECRET_FILE", "sesame"),
    ] {
        let mut command = start(&world, "group show g", &[bad]);
        assert!(!command.err.expect(bad.0).contains("sesame"));
        assert_eq!(command.code(), 2);
    }
}

#[mosaik::group(name = "kept", join = tag("keeper"), observe = tag("peeper"))]
#[derive(Default)]
struct Kept {
    count: u64,
}

#[mosaik::group]
impl Kept {
    #[command]
    fn add(&mut self) {
        self.count += 1;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn similar_tag_is_named_until_the_group_is_held() {
    let name = unique("tags");
    let tagged = async |tag| loopback(&name).tags([tag]).build().await.unwrap();
    let says = |node: &Network| node.health().to_string().contains("needs the tag `keeper`");
    for (tag, expected) in [
        ("Keeper", true),
        ("keepre", true),
        ("web keeper", true),
        ("peeper", false),
        ("web", false),
    ] {
        assert_eq!(says(&tagged(tag).await), expected, "{tag}");
    }
    let mistaken = tagged("keepers").await;
    let caller = node(&name, &[&mistaken]).await;
    let _client = Kept::connect(&caller);
    until(|| says(&caller) && caller.explain().to_string().contains("`keepers`")).await;
    let keeper = tagged("keeper").await;
    keeper
        .discovery()
        .dial(mistaken.local().addr())
        .await
        .unwrap();
    until(|| !says(&mistaken) && !says(&caller)).await;
}

#[test]
fn bad_group_name_is_refused_for_its_group_only() {
    let world = mosaik::sim::World::new(1);
    world.run(async {
        let open =
            |node: &Network, name: &str| Map::<u8, u8>::builder(node, name).founders(3).writer();
        let mut members = Vec::new();
        for host in world.make_hosts(3) {
            let node = mosaik_tests::simulated(&world, &host).await;
            for name in ["tenant\n", &"x".repeat(513)] {
                let error = open(&node, name)
                    .insert(1, 1)
                    .await
                    .unwrap_err()
                    .to_string();
                assert!(error.contains("cannot be announced"), "{error}");
            }
            assert!(node.health().to_string().contains("control character"));
            assert!(node.run().now_or_never().is_none());
            members.push((open(&node, &"x".repeat(512)), node));
        }
        within(members[0].0.when().online()).await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_group_opens_despite_its_bad_name() {
    let dir = tempfile::tempdir().unwrap();
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../released/d94efbb0/data/odd-names.tar.gz"
    );
    let mut tar = std::process::Command::new("tar");
    tar.args(["-xzf", archive]).current_dir(&dir);
    assert!(tar.status().unwrap().success());
    for value in [7, 8] {
        let node = loopback("odd names")
            .data_dir(dir.path())
            .build()
            .await
            .unwrap();
        let open = |name: &str| Map::<u8, u8>::builder(&node, name).writer();
        let stored = ["tenant\n", &"x".repeat(513)].map(open);
        for map in &stored {
            assert_eq!(map.insert(1, value + 1).await.unwrap(), Some(value));
        }
        until(|| node.health().to_string().contains("do not find this group")).await;
        let error = open("new\n").insert(1, 1).await.unwrap_err().to_string();
        assert!(error.contains("cannot be announced"), "{error}");
        node.shutdown().await;
    }
}

#[tokio::test]
async fn tags_may_fill_the_last_byte_of_an_entry() {
    let tags = (0..126).map(|n| format!("{n:0512}"));
    let named = loopback(&unique("full")).name("n".repeat(256));
    let node = named.tags(tags).build().await.unwrap();
    let discovery = node.discovery();
    let entry = || discovery.me().to_bytes();
    let before = entry().len();
    discovery.add_tags(["a".repeat(300)]).unwrap();
    let longest = Vec::from_iter(1..512_usize).partition_point(|len| {
        let fits = discovery.add_tags(["b".repeat(*len)]).is_ok();
        discovery.remove_tags(["b".repeat(*len)]);
        fits
    });
    let last = "b".repeat(longest);
    discovery.add_tags([&last]).unwrap();
    assert!(entry().len() >= 64 * 1024 - 1);
    // The tags are followed by an empty list of topics, so no page holds the node's name.
    let end = [last.as_bytes(), &[0, 0]].concat();
    assert!(entry().windows(end.len()).any(|it| it == end));
    discovery.remove_tags(["a".repeat(300), last]);
    assert_eq!(entry().len(), before);
}
