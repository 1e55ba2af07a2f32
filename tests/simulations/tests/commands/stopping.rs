//! `mosaik status --may-stop`.

use mosaik::Network;
use mosaik_tests::{loopback, machines::Counter, within};

use crate::{
    site::Start as _,
    terminal::{World, run, simulate},
    value,
};

#[test]
fn may_stop_succeeds_only_for_a_dispensable_node() {
    simulate(async {
        let world = World::new("may stop");
        let (mut nodes, mut groups) = (Vec::<Network>::new(), Vec::new());
        for (at, name) in ["first", "twin", "twin"].into_iter().enumerate() {
            let builder = loopback(&world.network).name(name).founders(3);
            let builder = builder.data_dir(world.runtime.path().join(at.to_string()));
            let builder = builder.bootstrap(nodes.iter().map(|it| it.local().addr()));
            nodes.push(builder.start().await);
            groups.push(nodes[at].groups().join::<Counter>("counts"));
        }
        within(groups[0].execute(1)).await.unwrap();
        let ticket = nodes[0].local().ticket().to_string();
        let ask = async |args: &[&str]| {
            let first = ["status", "--bootstrap", &ticket, "--may-stop"];
            run(world.start(&[&first[..], args].concat())).await
        };
        let refuses = async |args: &[&str], words: &str| {
            let (lines, code, notes) = ask(args).await;
            assert!(
                code == 1 && notes.concat().contains(words),
                "{args:?}: {notes:#?}"
            );
            lines
        };
        let secret = world.runtime.path().join("secret");
        std::fs::write(&secret, "another").unwrap();
        let stranger = ["first", "--shared-secret-file", secret.to_str().unwrap()];
        let admitted = async {
            let (_, code, notes) = ask(&["first"]).await;
            assert_eq!(code, 0, "{notes:#?}");
            tokio::join!(
                refuses(&["twin"], "several nodes"),
                refuses(&["nobody"], "`nobody`")
            );
            nodes[2].shutdown().await;
            let down = nodes[2].local().id().to_string();
            refuses(&[&down], "its work is unknown").await;
            let builder = loopback(&world.network).name("twin");
            nodes[1].shutdown().await;
            let _namesake = builder.bootstrap([nodes[0].local().addr()]).start().await;
            refuses(&["twin"], "give the id").await;
            let lines = refuses(&["first", "--json"], "group `counts`").await;
            assert_eq!(value(&lines[0])["may_stop"], false);
        };
        tokio::join!(refuses(&stranger, "secret"), admitted);
    });
}
