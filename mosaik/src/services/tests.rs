//! Tests that a peer which violates the protocol ends only its own calls.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{FutureExt as _, stream};
use mosaik_base::wire;
use mosaik_services::{
    Cause, Method, Outcome,
    method::Declaration,
    pipe::{Pipe, Recipient},
    proto::message::{CallHeader, Failure, Hello, JsonCheck, Malformed, Part, ToClient, ToServer},
    value::Types,
};

use crate::{
    Network,
    sim::{Host, World},
};

const ECHO: Method<u64, u64> = Method::new("echo");
const COUNT: Method<u64, u64> = Method::new("count");

/// A client that ignores all answers.
struct Deaf;

impl Recipient for Deaf {
    type Header = ToClient;

    fn receive(self: &Arc<Self>, _: ToClient, _: Bytes, _: Duration) -> Result<(), Malformed> {
        Ok(())
    }
}

async fn node(world: &World, host: &Host) -> Network {
    let built = host.run(host.builder("test", &world.hosts()).build());
    built.await.unwrap().unwrap()
}

#[test]
fn garbage_from_client_ends_only_its_session() {
    let call = |id, method| {
        ToServer::Call(CallHeader {
            id,
            method,
            timeout_micros: u64::MAX,
            ..CallHeader::default()
        })
    };
    let attacks: [&dyn Fn(&Pipe); 5] = [
        &|pipe| (pipe.outbox.main).push(0, &ToServer::Arrived { cost: 1 }, Bytes::new(), false),
        &|pipe| pipe.outbox.main.push(0, &u64::MAX, Bytes::new(), false),
        &|pipe| {
            pipe.outbox
                .bulk
                .push(0, &u64::MAX, vec![7; 200_000].into(), false)
        },
        &|pipe| pipe.outbox.main.push(0, &call(0, 9), Bytes::new(), false),
        &|pipe| (0..2).for_each(|_| pipe.outbox.main.push(0, &call(0, 0), vec![1].into(), false)),
    ];
    let world = World::new(1);
    world.run(async {
        let hosts = world.make_hosts(2);
        let a = node(&world, &hosts[0]).await;
        let b = node(&world, &hosts[1]).await;
        let server = a
            .services()
            .server_builder("test")
            .call(ECHO, async |_, request| request);
        let _serving = server.stream(COUNT, |_, from| stream::iter(from..)).serve();
        let client = b.services().client_builder("test").stream(COUNT).build();
        let mut numbers = client.stream(COUNT, 0);
        for (attack, expected) in attacks.into_iter().zip(0..) {
            let methods = vec![
                Declaration::new(ECHO.options, &Types::of::<u64, u64>(), false)
                    .unwrap()
                    .signature,
            ];
            let (pipe, _) = a
                .services()
                .node()
                .open_local(&Hello {
                    service: "test".into(),
                    methods,
                    json_check: JsonCheck::None,
                })
                .unwrap();
            attack(&pipe);
            assert_eq!(
                pipe.run(Arc::new(Deaf)).await,
                "the other side has ended the session"
            );
            assert_eq!(numbers.recv().await, Ok(Some(expected)));
        }
    });
}

#[test]
fn garbage_from_server_fails_only_its_calls() {
    // This message is valid only for a stream.
    let end = ToClient::Part {
        id: 0,
        index: 0,
        part: Part::End,
    };
    let attacks: [&dyn Fn(&mosaik_services::pipe::Outbox); 2] = [
        &|outbox| outbox.main.push(0, &u64::MAX, Bytes::new(), false),
        &|outbox| outbox.bulk.push(0, &end, Bytes::new(), false),
    ];
    for attack in attacks {
        let world = World::new(1);
        world.run(async {
            let hosts = world.make_hosts(2);
            let a = node(&world, &hosts[0]).await;
            let b = node(&world, &hosts[1]).await;
            // The items of a stream show the outbox of its session.
            let (sender, mut outboxes) = tokio::sync::mpsc::channel(1);
            let server = a
                .services()
                .server_builder("test")
                .call(ECHO, |_, _| std::future::pending());
            let server = server.borrowing_stream(COUNT, move |_, _, items| {
                sender.try_send(items.outbox()).unwrap();
                std::future::ready(items)
            });
            let _servers = [
                server.serve(),
                b.services()
                    .server_builder("test")
                    .call(ECHO, async |_, request| request)
                    .serve(),
            ];
            let client = b
                .services()
                .client_builder("test")
                .call(ECHO)
                .stream(COUNT)
                .build();
            client.when().online().await;
            let mut call = client.at(a.local().id()).call(ECHO, 1);
            assert!((&mut call).now_or_never().is_none());
            assert_eq!(client.stream(COUNT, 0).recv().await, Ok(None));
            attack(&outboxes.recv().await.unwrap());
            let error = call.await.unwrap_err();
            assert_eq!(
                (error.outcome(), error.cause()),
                (Outcome::MayHaveRun, Cause::Disconnected)
            );
            assert!(error.to_string().ends_with("malformed message"), "{error}");
            assert_eq!(client.at(b.local().id()).call(ECHO, 2).await, Ok(2));
        });
    }
}

#[test]
fn causes_keep_their_stored_form() {
    for (cause, stand_in) in [
        (Cause::Unavailable, Cause::Busy),
        (Cause::Refused, Cause::NoServer),
    ] {
        let failure = Failure::not_run(cause, "why");
        let bytes = wire::encode(&failure).unwrap();
        let (_, read, _): (Outcome, Cause, &str) = wire::decode(&bytes).unwrap();
        assert_eq!((read, wire::decode(&bytes).unwrap()), (stand_in, failure));
    }
}
