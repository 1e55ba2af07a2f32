//! Tests that a peer which violates the protocol does not affect other peers.

use std::{assert_matches, sync::Arc, time::Duration};

use mosaik_base::{
    id::{NetworkId, SecretKey, TopicId},
    rt::{self, Tasks},
    wire::{self, EncodeError},
};
use mosaik_net::{
    discovery::{self, Discovery, TopicInfo},
    mesh::Mesh,
    transport::{
        Alpn, CarrierConfig, CloseCode, Config, Connection, Endpoint, Identity, Link, Pool,
        RecvHalf, SendHalf, memory::Fabric, tcp::TcpCarrier,
    },
};
use tokio::sync::mpsc;

use super::{
    ChannelInfo, ChannelState, Consumer, Event, ReceivedRange, SendError, Streams, TrySendError,
    proto::{
        credit::Ack,
        record::{self, Control, JobHeader},
        subscription::{
            Accept, ConsumerMessage, Filter, MAX_MESSAGE, Preferences, ProducerMessage, Subscribe,
        },
    },
    topic::MAX_TOPICS,
};

const DEADLINE: Duration = Duration::from_secs(20);
const TOPIC: &str = "test.u64";

/// A node with transport and discovery only, so that tests can send raw stream messages.
struct Bare {
    endpoint: Endpoint,
    discovery: Discovery,
    pool: Pool,
    tasks: Tasks,
    /// The tasks of discovery. Cancelling them freezes the catalog.
    gossiping: Tasks,
}

impl Bare {
    async fn start(fabric: &Fabric, peers: &[&Self]) -> (Self, mpsc::Receiver<Connection>) {
        let network = NetworkId::from("hostile");
        let identity = Identity::new(SecretKey::generate(), network, None);
        let endpoint = Endpoint::bind(Config {
            identity: Arc::new(identity),
            carrier: CarrierConfig::memory(fabric.clone()),
        })
        .await
        .unwrap();
        let tasks = Tasks::new(tracing::Span::none());
        let (gossip, gossip_connections) =
            Pool::new(endpoint.clone(), Alpn::Discovery, tasks.clone());
        let (pool, connections) = Pool::new(endpoint.clone(), Alpn::Streams, tasks.clone());
        let bootstrap = peers.iter().map(|p| p.endpoint.addr().borrow().clone());
        let config = discovery::Config {
            bootstrap: bootstrap.collect(),
            local_rendezvous: false,
            ..discovery::Config::default()
        };
        let gossiping = tasks.child();
        let started = Discovery::start(
            config,
            endpoint.clone(),
            (gossip.clone(), gossip_connections),
            gossiping.clone(),
        );
        let accepting = endpoint.clone();
        let pools = [gossip, pool.clone()];
        tasks.spawn(async move {
            while let Some(incoming) = accepting.accept().await {
                Pool::accept(&pools, incoming).await.unwrap();
            }
        });
        let bare = Self {
            endpoint,
            discovery: started.unwrap(),
            pool,
            tasks,
            gossiping,
        };
        (bare, connections)
    }

    /// A node that runs the real streams implementation.
    async fn good(fabric: &Fabric, peers: &[&Self]) -> (Self, Streams) {
        let (bare, connections) = Self::start(fabric, peers).await;
        let mesh = Mesh::new(
            bare.pool.clone(),
            bare.discovery.clone(),
            bare.tasks.clone(),
        );
        let streams = Streams::start(mesh, connections, TcpCarrier::new(&bare.endpoint, Some(0)));
        (bare, streams)
    }

    /// A node that claims to produce the topic, and answers each subscription as `answer` does.
    async fn producing<F>(
        fabric: &Fabric,
        peers: &[&Self],
        answer: impl Fn(SendHalf, RecvHalf) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (bare, mut connections) = Self::start(fabric, peers).await;
        let topic = TopicInfo {
            name: TOPIC.into(),
            fingerprint: None,
        };
        bare.discovery
            .set_topics(vec![topic], vec![], vec![])
            .unwrap();
        let tasks = bare.tasks.clone();
        bare.tasks.spawn(async move {
            while let Some(connection) = connections.recv().await {
                while let Ok((send, recv)) = connection.accept_bi().await {
                    tasks.spawn(answer(send, recv));
                }
            }
        });
        bare
    }
}

async fn within<T>(future: impl Future<Output = T>) -> T {
    rt::timeout(DEADLINE, future)
        .await
        .expect("test deadline exceeded")
}

fn frame<T: serde::Serialize>(message: &T) -> Vec<u8> {
    wire::encode_frame(message, MAX_MESSAGE).unwrap()
}

fn request(limit: u64) -> Subscribe {
    Subscribe {
        topic: TopicId::from_name(TOPIC),
        consumer: 1,
        schema: None,
        lengths: None,
        outline: None,
        filter: Filter::All,
        preferences: Preferences::default(),
        resume: None,
        joinable: None,
        limit,
    }
}

fn subscribe(limit: u64) -> ConsumerMessage {
    ConsumerMessage::Subscribe(request(limit))
}

fn datum(value: u64) -> Vec<u8> {
    let mut buffer = vec![];
    record::append::<EncodeError>(&mut buffer, |out| {
        out.extend_from_slice(&wire::encode(&value)?);
        Ok(())
    })
    .unwrap();
    buffer
}

#[tokio::test]
async fn producer_survives_malformed_requests() {
    let fabric = Fabric::default();
    let (producing, streams) = Bare::good(&fabric, &[]).await;
    let (consuming, consumer_streams) = Bare::good(&fabric, &[&producing]).await;
    let producer = streams.topic::<u64>(TOPIC).produce();
    let mut good = consumer_streams.topic::<u64>(TOPIC).consume();
    within(producer.when().online()).await;
    let (hostile, _connections) = Bare::start(&fabric, &[&producing]).await;
    let addr = producing.endpoint.addr().borrow().clone();
    let connection = within(hostile.pool.connect(&addr)).await.unwrap();
    let ack_first = frame(&ConsumerMessage::Ack(Ack {
        received: 1,
        limit: 1,
        consumed: 0,
    }));
    let bad_schema = frame(&ConsumerMessage::Subscribe(Subscribe {
        schema: Some(vec![0xff; 100]),
        ..request(0)
    }));
    let oversized = u32::MAX.to_le_bytes().to_vec();
    let garbage = [&9u32.to_le_bytes()[..], &[0xee; 9]].concat();
    let mut truncated = frame(&subscribe(1));
    truncated.pop();
    for bytes in [ack_first, bad_schema, oversized, garbage, truncated] {
        let (mut send, recv) = connection.open_bi().await.unwrap();
        send.write_all(&bytes).await.unwrap();
        let mut link = Link::<u8, ProducerMessage>::new((send, recv), MAX_MESSAGE);
        match within(link.rx.recv()).await {
            Ok(Some(ProducerMessage::Refuse { code, reason })) => {
                let code = CloseCode::from_code(code);
                // The truncated request could still be completed, so it times out.
                let expected = [CloseCode::Malformed, CloseCode::TimedOut];
                assert!(expected.contains(&code), "{code}: {reason}");
            }
            other => panic!("{other:?}"),
        }
        assert!(connection.is_open(), "other streams are unaffected");
        producer.send(7).await.unwrap();
        assert_eq!(within(good.next()).await, Some(7));
    }
    // Acknowledge unsent messages, then go backwards. Neither may affect the ring.
    let mut link = Link::<ConsumerMessage, ProducerMessage>::open(&connection, MAX_MESSAGE)
        .await
        .unwrap();
    link.tx.send(&subscribe(1 << 20)).await.unwrap();
    assert_matches!(
        within(link.rx.recv()).await,
        Ok(Some(ProducerMessage::Accept(_)))
    );
    for received in [u64::MAX, 0, u64::MAX - 1] {
        let limit = u64::MAX;
        let ack = ConsumerMessage::Ack(Ack {
            received,
            limit,
            consumed: limit,
        });
        link.tx.send(&ack).await.unwrap();
    }
    for value in 0..1_000 {
        producer.send(value).await.unwrap();
        assert_eq!(within(good.next()).await, Some(value));
    }
    drop((link, consuming));
}

/// Stops the streams of a node as a network does.
async fn stop(node: &Bare, streams: &Streams) {
    streams.drain(rt::now(), DEADLINE).await;
    for connection in node.pool.connections() {
        connection.close(CloseCode::ShuttingDown, "the node shuts down");
    }
    node.tasks.cancel();
    node.tasks.wait().await;
}

/// The producer learns the final position even if the consumer's node stops right after receiving.
#[tokio::test]
async fn stopping_consumer_sends_final_ack() {
    for drops in [true, false] {
        let fabric = Fabric::default();
        let (producing, streams) = Bare::good(&fabric, &[]).await;
        let (consuming, consumer_streams) = Bare::good(&fabric, &[&producing]).await;
        let producer = streams.topic::<u64>(TOPIC).produce();
        let mut consumer = consumer_streams.topic::<u64>(TOPIC).consume();
        within(producer.when().subscribed()).await;
        for value in 0..3 {
            producer.send(value).await.unwrap();
        }
        for value in 0..3 {
            assert_eq!(within(consumer.next()).await, Some(value));
        }
        let held = (!drops).then_some(consumer);
        within(stop(&consuming, &consumer_streams)).await;
        within(producer.when().subscribed().not()).await;
        let place = ReceivedRange {
            first: 0,
            received: 3,
            open: false,
        };
        assert_eq!(producer.places(), [place]);
        drop((producing, held));
    }
}

#[tokio::test(start_paused = true)]
async fn flush_after_lost_consumer_reports_messages_once() {
    let fabric = Fabric::default();
    let (producing, streams) = Bare::good(&fabric, &[]).await;
    let producer = streams.topic::<u64>(TOPIC).produce();
    let (consuming, _connections) = Bare::start(&fabric, &[&producing]).await;
    let addr = producing.endpoint.addr().borrow().clone();
    let connection = within(consuming.pool.connect(&addr)).await.unwrap();
    let opened = Link::<ConsumerMessage, ProducerMessage>::open(&connection, MAX_MESSAGE).await;
    let mut link = opened.unwrap();
    link.tx.send(&subscribe(1 << 20)).await.unwrap();
    let answer = within(link.rx.recv()).await;
    assert_matches!(answer, Ok(Some(ProducerMessage::Accept(_))));
    for value in 0..100 {
        producer.send(value).await.unwrap();
    }
    let independent = streams.topic::<u64>(TOPIC).produce();
    connection.close(CloseCode::TimedOut, "killed");
    let lost = Err(SendError::Undelivered(100));
    assert_eq!(within(producer.flush()).await, lost);
    assert_eq!(within(producer.clone().flush()).await, Ok(()));
    assert_eq!(within(independent.flush()).await, lost);
}

#[tokio::test(start_paused = true)]
async fn unread_response_times_out() {
    let fabric = Fabric::default();
    let (producing, streams) = Bare::good(&fabric, &[]).await;
    let _producer = streams.topic::<u64>(TOPIC).produce();
    let (hostile, _connections) = Bare::start(&fabric, &[&producing]).await;
    let addr = producing.endpoint.addr().borrow().clone();
    let connection = within(hostile.pool.connect(&addr)).await.unwrap();
    for name in [TOPIC, "unknown"] {
        let message = ConsumerMessage::Describe {
            topic: TopicId::from_name(name),
            with_aliases: false,
        };
        let (mut send, recv) = connection.open_bi().await.unwrap();
        send.write_all(&frame(&message)).await.unwrap();
        // Writes fail once the producer drops the stream.
        let given_up = async {
            while send.write_all(&[0]).await.is_ok() {
                rt::sleep(Duration::from_millis(100)).await;
            }
        };
        within(given_up).await;
        assert!(connection.is_open());
        drop(recv);
    }
}

/// A consumer of two producers: a good one, and one that answers each subscription with `bytes`.
async fn beside(bytes: Vec<u8>) -> (Consumer<u64>, super::Producer<u64>, [Bare; 3]) {
    let fabric = Fabric::default();
    let (producing, streams) = Bare::good(&fabric, &[]).await;
    let hostile = Bare::producing(&fabric, &[&producing], move |mut send, recv| {
        let bytes = bytes.clone();
        async move {
            // The consumer is expected to close the stream, possibly during this write.
            if send.write_all(&bytes).await.is_ok() {
                rt::sleep(DEADLINE).await;
            }
            drop(recv);
        }
    })
    .await;
    let (consuming, consumer_streams) = Bare::good(&fabric, &[&producing]).await;
    let producer = streams.topic::<u64>(TOPIC).produce();
    let consumer = consumer_streams.topic::<u64>(TOPIC).consume();
    within(producer.when().online()).await;
    (consumer, producer, [producing, hostile, consuming])
}

async fn state(consumer: &Consumer<u64>, peer: &Bare, wanted: impl Fn(&ChannelState) -> bool) {
    let peer = peer.endpoint.peer();
    let reached = async {
        loop {
            let channels = consumer.producers();
            let channel = channels.iter().find(|channel| channel.peer == peer);
            if channel.is_some_and(|channel| wanted(&channel.state)) {
                return;
            }
            rt::sleep(Duration::from_millis(1)).await;
        }
    };
    within(reached).await;
}

#[tokio::test]
async fn faulty_producer_is_reported_and_isolated() {
    let accept = frame(&ProducerMessage::Accept(Accept {
        epoch: 1,
        first: 0,
        ack_every: 1,
        allows_gaps: false,
    }));
    let oversized = (u32::MAX >> 1).to_le_bytes();
    let bad_control = [&(1u32 << 31 | 2).to_le_bytes()[..], &[0xff; 2]].concat();
    let out_of_place = frame(&ProducerMessage::Description {
        name: "x".into(),
        schema: None,
    });
    for bytes in [
        [&accept[..], &oversized].concat(),
        [&accept[..], &bad_control].concat(),
        out_of_place,
    ] {
        let (mut consumer, producer, [_a, hostile, _b]) = beside(bytes).await;
        state(
            &consumer,
            &hostile,
            |state| matches!(state, ChannelState::Refused(reason) if !reason.is_empty()),
        )
        .await;
        producer.send(5).await.unwrap();
        assert_eq!(within(consumer.next()).await, Some(5));
    }
}

#[tokio::test]
async fn undecodable_message_is_reported_as_gap() {
    let accept = frame(&ProducerMessage::Accept(Accept {
        epoch: 1,
        first: 0,
        ack_every: 1,
        allows_gaps: false,
    }));
    let mut undecodable = vec![];
    record::append::<EncodeError>(&mut undecodable, |out| {
        out.extend_from_slice(&[0xff; 11]);
        Ok(())
    })
    .unwrap();
    let end = Control::End {
        code: 0,
        reason: String::new(),
    };
    let gap = Control::Gap { missed: 4 };
    let bytes = [
        &accept[..],
        &datum(1),
        &undecodable,
        &gap.to_record().unwrap(),
        &datum(2),
        &end.to_record().unwrap(),
    ]
    .concat();
    let (mut consumer, _producer, [_a, hostile, _b]) = beside(bytes).await;
    let mut seen = vec![];
    while seen.last() != Some(&Event::Left(hostile.endpoint.peer())) {
        match within(consumer.next_event()).await.unwrap() {
            Event::Joined(_) => {}
            event => seen.push(event),
        }
    }
    let producer = hostile.endpoint.peer();
    let lagged = |missed| Event::Lagged { producer, missed };
    let expected = [
        Event::Datum(1),
        lagged(1),
        lagged(4),
        Event::Datum(2),
        Event::Left(producer),
    ];
    assert_eq!(seen, expected);
}

#[tokio::test]
async fn producer_ignoring_credit_is_bounded_by_window() {
    const WINDOW: usize = 64 * 1024;
    let fabric = Fabric::default();
    let accept = frame(&ProducerMessage::Accept(Accept {
        epoch: 1,
        first: 0,
        ack_every: 1,
        allows_gaps: false,
    }));
    let flood = datum(u64::MAX).repeat(4096);
    let hostile = Bare::producing(&fabric, &[], move |mut send, recv| {
        let accept = accept.clone();
        let flood = flood.clone();
        async move {
            let mut result = send.write_all(&accept).await;
            while result.is_ok() {
                result = send.write_all(&flood).await;
            }
            drop(recv);
        }
    })
    .await;
    let (_consuming, streams) = Bare::good(&fabric, &[&hostile]).await;
    let topic = streams.topic::<u64>(TOPIC);
    let mut consumer = topic.consumer_builder().window(WINDOW).build();
    for _ in 0..100_000 {
        assert_eq!(within(consumer.next()).await, Some(u64::MAX));
        let held = consumer.producers()[0].lag;
        // One read can fill the read buffer, regardless of the remaining window.
        assert!(held <= (WINDOW + 256 * 1024) as u64, "{held} bytes");
    }
}

#[tokio::test]
async fn producer_over_topic_limit_is_refused() {
    let (_bare, streams) = Bare::good(&Fabric::default(), &[]).await;
    let produce = |i: usize| streams.topic::<u64>(format!("topic {i}")).produce();
    let producers: Vec<_> = (0..MAX_TOPICS).map(produce).collect();
    let error = produce(MAX_TOPICS).send(1).await.unwrap_err();
    assert!(
        error.to_string().contains("can announce no more"),
        "{error}"
    );
    // A second producer of an existing topic does not count against the limit.
    let again = produce(0).try_send(1);
    assert_matches!(again, Err(TrySendError::Offline(1)));
    drop(producers);
    let again = produce(MAX_TOPICS).try_send(1);
    assert_matches!(again, Err(TrySendError::Offline(1)));
}

#[tokio::test(start_paused = true)]
async fn consumer_with_lagging_catalog_reads_turn_from_its_start() {
    let fabric = Fabric::default();
    let (producing, streams) = Bare::good(&fabric, &[]).await;
    let (consuming, consumer_streams) = Bare::good(&fabric, &[&producing]).await;
    let topic = streams.topic::<u64>(TOPIC).online_when(0);
    let unfenced = topic.produce();
    let mut consumer = consumer_streams.topic::<u64>(TOPIC).consume();
    within(unfenced.when().subscribed()).await;
    let is_announced = || {
        let entry = producing
            .discovery
            .catalog()
            .get(&consuming.endpoint.peer());
        entry.is_some_and(|entry| entry.consumes(TopicId::from_name(TOPIC)).is_some())
    };
    within(async {
        while !is_announced() {
            rt::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;

    // The consumer never learns of the turn, so it subscribes again without a listing.
    consuming.gossiping.cancel();
    drop(unfenced);
    let fenced = topic.producer_builder().fence(1).build();
    for value in 0..3 {
        fenced.try_send(value).unwrap();
    }
    for value in 0..3 {
        assert_eq!(within(consumer.next()).await, Some(value));
    }
    let stale = consuming
        .discovery
        .catalog()
        .get(&producing.endpoint.peer());
    assert!(!stale.unwrap().has_turn(TOPIC));
}

#[tokio::test(start_paused = true)]
async fn steady_stream_is_acknowledged_at_its_pace_or_on_flush() {
    let fabric = Fabric::default();
    fabric.set_latency(Duration::from_millis(1));
    let (producing, streams) = Bare::good(&fabric, &[]).await;
    let (_consuming, consumer_streams) = Bare::good(&fabric, &[&producing]).await;
    let producer = streams.topic::<u64>(TOPIC).produce();
    let _consumer = consumer_streams.topic::<u64>(TOPIC).consume();
    let mut longest_lag = 0;
    for value in 0..100 {
        producer.send(value).await.unwrap();
        rt::sleep(Duration::from_millis(10)).await;
        longest_lag = longest_lag.max(producer.consumers()[0].lag);
    }
    assert!((48..=51).contains(&longest_lag), "{longest_lag}");
    for value in 0..10 {
        producer.send(value).await.unwrap();
        rt::timeout(Duration::from_millis(4), producer.flush())
            .await
            .unwrap()
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn consumer_survives_absurd_control_records() {
    let job = JobHeader {
        seq: u64::MAX,
        failures: u32::MAX,
        is_abandoned: true,
        order: None,
        is_suspect: false,
        must_repeat: false,
    };
    for control in [
        Control::Skip { count: u64::MAX },
        Control::Skip { count: 1 << 62 },
        Control::Job(job),
        Control::Revoked,
        Control::PaceAcks {
            millis: u16::MAX,
            bytes: u64::MAX,
        },
        Control::AckNow,
    ] {
        let accept = frame(&ProducerMessage::Accept(Accept {
            epoch: 1,
            first: 0,
            ack_every: 0,
            allows_gaps: false,
        }));
        let garbage = vec![1, 0, 0, 0x80, 99];
        let bytes = [
            accept,
            control.to_record().unwrap().repeat(8),
            datum(0),
            garbage,
        ];
        let (mut consumer, producer, _nodes) = beside(bytes.concat()).await;
        let is_refused = |info: &ChannelInfo| matches!(info.state, ChannelState::Refused(_));
        within(async {
            while !consumer.producers().iter().any(is_refused) {
                rt::sleep(Duration::from_millis(10)).await;
            }
            producer.send(7).await.unwrap();
            while consumer.recv().await.unwrap() != 7 {}
        })
        .await;
    }
}

#[tokio::test]
async fn next_skips_undecodable_message_inside_batch() {
    let accept = frame(&ProducerMessage::Accept(Accept {
        epoch: 1,
        first: 0,
        ack_every: 1,
        allows_gaps: false,
    }));
    let undecodable = record::of_payload(&[0xff; 11]);
    let bytes = [&accept[..], &datum(1), &undecodable, &datum(2), &datum(3)].concat();
    let (mut consumer, _producer, _nodes) = beside(bytes).await;
    assert_eq!(within(consumer.next()).await, Some(1));
    assert_eq!(within(consumer.next()).await, Some(2));
    assert_eq!(within(consumer.next_event()).await, Some(Event::Datum(3)));
}
