//! Types that check or omit their values arrive equal, or are refused at the sender.

use std::fmt::{self, Debug};

use mosaik::{
    Network, ProgramSchemas,
    collections::Map,
    declare::{Codec, Resolver, Schema},
    services::Method,
};
use mosaik_tests::{simulate, within};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned, Error as _, Visitor},
};

/// Samples serve the whole process, so each use has a number of its own.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
struct Only<const N: i64>(i64);

impl<'de, const N: i64> Deserialize<'de> for Only<N> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        match i64::deserialize(from)? == N {
            true => Ok(Self(N)),
            false => Err(D::Error::custom("another number")),
        }
    }
}

/// Accepts only one combination of samples.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "RawMarket")]
struct Market(String, String, char, f32);

type RawMarket = (String, String, char, f32);

impl TryFrom<RawMarket> for Market {
    type Error = &'static str;

    fn try_from((base, quote, side, tick): RawMarket) -> Result<Self, Self::Error> {
        let is_listed = base == "thaler" && quote == "ducat" && side == 'q' && tick == 0.125;
        is_listed
            .then_some(Self(base, quote, side, tick))
            .ok_or("no market")
    }
}

#[mosaik::stream(samples("thaler", "ducat", 'q', 0.125, b"seal"))]
struct SampledTick {
    market: Market,
}

#[mosaik::stream(retain = "1d", join = tag("sampled"), samples(-70_001))]
struct SampledSale(Only<-70_001>);

#[mosaik::replicated(samples(70_000_000_002))]
struct SampledShop(Map<u8, Only<70_000_000_002>>);

#[mosaik::group(per = u8, samples(70_003))]
#[derive(Default)]
struct SampledTenant(Option<Only<70_003>>);

#[mosaik::group]
impl SampledTenant {}

#[mosaik::service(samples(70_004))]
trait SampledQuotes {
    #[call]
    async fn quote(&self, chain: Only<70_004>) -> u8;
}

#[mosaik::group]
#[derive(Default)]
struct SampledDesk(Option<Only<70_005>>);

#[mosaik::group]
impl SampledDesk {
    #[command]
    fn set(&mut self, chain: Only<70_005>) -> Option<Only<70_005>> {
        self.0.replace(chain)
    }
}

#[test]
fn each_attribute_takes_samples() -> anyhow::Result<()> {
    ProgramSchemas::default()
        .with_stream::<SampledTick>()?
        .with_durable_topic::<SampledSale>()?
        .with_store::<SampledShop>()?
        .with_group::<SampledTenant>()?
        .with_service::<SampledQuotesClient>()?;
    // The fingerprint is that of the unchecked number.
    assert_eq!(
        Schema::trace::<Only<70_003>>()?.fingerprint(),
        Schema::trace::<i64>()?.fingerprint()
    );
    Ok(())
}

#[test]
fn sampled_type_gains_a_field() -> anyhow::Result<()> {
    #[derive(Clone, Serialize, Deserialize)]
    struct Next {
        memo: Option<String>,
        market: Market,
    }
    Resolver::<Next>::new(&Schema::trace::<SampledTick>()?)?;
    let old = ProgramSchemas::default().with_topic::<SampledTick>("ticks")?;
    let diff = old.diff(&ProgramSchemas::default().with_topic::<Next>("ticks")?);
    assert!(diff.fits(), "{diff}");
    Ok(())
}

#[test]
fn builders_take_samples_after_a_refusal() {
    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    struct Order {
        chain: Only<70_006>,
    }
    const ECHO: Method<Only<70_007>, u8> = Method::new("echo");
    let refusal = ProgramSchemas::default()
        .with_group::<SampledDesk>()
        .unwrap_err();
    assert!(refusal.to_string().contains("`samples("), "{refusal}");
    let refusal = Schema::trace::<Order>().unwrap_err();
    assert!(refusal.to_string().contains("`Order.chain`"), "{refusal}");

    simulate(1, 1, async |fleet| {
        let node = &fleet.nodes[0];
        let desk =
            SampledDeskGroup::from(SampledDesk::group_builder(node).samples([70_005]).join());
        desk.set(Only(70_005)).await.unwrap();
        is_refused(desk.set(Only(1)).await);
        assert_eq!(desk.set(Only(70_005)).await.unwrap(), Some(Only(70_005)));

        let orders = Map::<u8, Order>::builder(node, "orders")
            .samples([70_006])
            .writer();
        let order = |chain| Order { chain: Only(chain) };
        orders.insert(1, order(70_006)).await.unwrap();
        is_refused(orders.insert(1, order(1)).await);

        let by_order = Map::<Order, u8>::writer(node, "by order");
        let insert = |chain| {
            by_order.transaction(move |map| {
                let count = map.get(&order(chain)).unwrap_or(0);
                map.insert(order(chain), count + 1);
                Some(count)
            })
        };
        assert_eq!(insert(70_006).await.unwrap(), 0);
        is_refused(insert(1).await);

        let server = node
            .services()
            .server_builder("echo")
            .call(ECHO, async |_, _| 7);
        let _serving = server.samples([70_007]).serve();
        let client = node.services().client_builder("echo").call(ECHO).build();
        assert_eq!(client.call(ECHO, Only(70_007)).await.unwrap(), 7);
        is_refused(client.call(ECHO, Only(1)).await);
    });
}

#[track_caller]
fn is_refused<T: Debug>(result: Result<T, impl ToString>) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains("readers"), "{error}");
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Limit {
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "price")]
    price: Option<char>,
}

fn price<'de, D: Deserializer<'de>>(from: D) -> Result<Option<char>, D::Error> {
    from.deserialize_option(PriceVisitor)
}

/// Takes the empty string for `None`, as rust_decimal's `str_option` does.
struct PriceVisitor;

impl<'de> Visitor<'de> for PriceVisitor {
    type Value = Option<char>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a digit")
    }

    fn visit_none<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
        from.deserialize_str(self)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
        Ok(text.chars().next())
    }
}

/// Is omitted for two values, so neither can be sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Memo {
    #[serde(skip_serializing_if = "is_blank")]
    text: Option<String>,
}

fn is_blank(text: &Option<String>) -> bool {
    text.as_ref().is_none_or(String::is_empty)
}

/// Only an empty list is read as it was written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Fees(#[serde(deserialize_with = "nullable")] Vec<u64>);

fn nullable<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u64>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Side {
    #[serde(skip_deserializing)]
    Draft,
    Buy,
}

async fn check_stream<T>(node: &Network, name: &str, sound: T, refused: &[T])
where
    T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    let topic = node.streams().topic::<T>(name);
    let producer = topic.produce();
    let mut consumer = topic.consume();
    for value in refused {
        is_refused(producer.send(value.clone()).await);
    }
    producer.send(sound.clone()).await.unwrap();
    assert_eq!(consumer.next().await, Some(sound));
}

async fn check<T>(node: &Network, name: &str, sound: T, refused: &[T])
where
    T: Clone + Debug + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    check_stream(node, name, sound.clone(), refused).await;
    let store = Map::<u8, T>::writer(node, name);
    store.insert(0, sound.clone()).await.unwrap();
    for value in refused {
        is_refused(store.insert(0, value.clone()).await);
    }
    assert_eq!(store.get(&0), Some(sound));
}

#[test]
fn omitted_field_ends_no_check() {
    simulate(1, 1, async |fleet| {
        let node = &fleet.nodes[0];
        let limit = |price| Limit { price };
        let trade = |price, fees| (limit(Some('8')), limit(price), Fees(fees), Side::Buy);
        let draft = (limit(None), limit(None), Fees(vec![]), Side::Draft);
        let refused = [trade(Some('9'), vec![0]), draft];
        check(node, "trades", trade(None, vec![]), &refused).await;

        let memo = |text: &str| Memo {
            text: Some(text.into()),
        };
        let note = |text, fees| (memo("a"), memo(text), Fees(fees));
        let refused = [note("b", vec![0]), note("", vec![])];
        check(node, "notes", note("b", vec![]), &refused).await;
    });
}

/// serde shows no difference between the two fields, but only the second field omits `Some("")`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Texts {
    #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "filled")]
    limit: Option<String>,
    #[serde(skip_serializing_if = "is_blank", deserialize_with = "filled")]
    memo: Option<String>,
}

fn filled<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Option::<String>::deserialize(from)?.filter(|text| !text.is_empty()))
}

fn texts(limit: Option<&str>, memo: Option<&str>) -> Texts {
    Texts {
        limit: limit.map(String::from),
        memo: memo.map(String::from),
    }
}

#[mosaik::stream(name = "compared texts")]
#[derive(Debug, PartialEq)]
struct Compared {
    texts: Texts,
    rate: f64,
    #[serde(skip)]
    attempts: u8,
}

#[test]
fn field_omitted_for_several_values_is_not_sent_to_json() {
    #[derive(Clone, Debug, Serialize, Deserialize)]
    struct Note {
        #[serde(default, skip_serializing_if = "is_blank")]
        text: Option<String>,
    }
    #[track_caller]
    fn advises(refusal: impl ToString, remedy: &str) {
        let refusal = refusal.to_string();
        assert!(refusal.contains(remedy), "{refusal}");
        assert!(!refusal.contains("JSON"), "{refusal}");
    }
    simulate(1, 1, async |fleet| {
        let streams = fleet.nodes[0].streams();
        let notes = streams.topic::<Note>("notes");
        let producer = notes.produce();
        let _consumer = notes.consume();
        let text = Some(String::new());
        advises(
            producer.send(Note { text }).await.unwrap_err(),
            "`Option::is_none`",
        );

        let limits = streams.topic::<Texts>("limits");
        let producer = limits.produce();
        let _consumer = limits.consume();
        advises(
            producer.send(texts(None, Some("a"))).await.unwrap_err(),
            "`PartialEq`",
        );
    });
}

#[test]
fn omitted_text_without_equality_is_refused() {
    simulate(1, 1, async |fleet| {
        let sound = texts(Some("a"), Some("b"));
        let refused = [texts(Some("a"), Some("")), texts(Some(""), Some("b"))];
        check(&fleet.nodes[0], "texts", sound, &refused).await;
    });
}

#[test]
fn omitted_text_without_destructor_is_refused() {
    /// A string of at most one letter, which has no destructor, like an `ArrayString`.
    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Letter(Option<char>);
    impl Serialize for Letter {
        fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
            String::from_iter(self.0).serialize(to)
        }
    }
    struct LetterVisitor;
    impl<'de> Visitor<'de> for LetterVisitor {
        type Value = Option<Letter>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a letter")
        }

        fn visit_none<E: de::Error>(self) -> Result<Self::Value, E> {
            Ok(None)
        }

        fn visit_some<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
            from.deserialize_str(self)
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
            Ok(text.chars().next().map(|letter| Letter(Some(letter))))
        }
    }
    fn letter<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Letter>, D::Error> {
        from.deserialize_option(LetterVisitor)
    }
    fn has_no_letter(letter: &Option<Letter>) -> bool {
        letter.is_none_or(|letter| letter.0.is_none())
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Grade {
        #[serde(skip_serializing_if = "has_no_letter", deserialize_with = "letter")]
        mark: Option<Letter>,
    }
    simulate(1, 1, async |fleet| {
        let grade = |letter| Grade {
            mark: Some(Letter(letter)),
        };
        check(&fleet.nodes[0], "grades", grade(Some('a')), &[grade(None)]).await;
    });
}

#[test]
fn omitted_text_with_equality_is_sent_only_if_equal() {
    simulate(1, 1, async |fleet| {
        let node = &fleet.nodes[0];
        let compared = |texts| Compared {
            texts,
            rate: 0.5,
            attempts: 0,
        };
        let refused = [texts(None, Some("")), texts(Some(""), None)].map(compared);
        check_stream(node, "texts", compared(texts(None, None)), &refused).await;

        let producer = node.streams().produce::<Compared>();
        let _consumer = node.streams().consume::<Compared>();
        let unequal = Compared {
            texts: texts(Some("a"), Some("b")),
            rate: f64::NAN,
            attempts: 1,
        };
        producer.send(unequal).await.unwrap();
    });
}

fn unwrapped<T: Serialize, S: Serializer>(size: &Option<T>, to: S) -> Result<S::Ok, S::Error> {
    match size {
        Some(size) => size.serialize(to),
        None => to.serialize_unit(),
    }
}

fn wrapped<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

#[test]
fn unit_in_place_of_a_field_is_refused() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Patch<T: Serialize + DeserializeOwned> {
        #[serde(serialize_with = "unwrapped", deserialize_with = "wrapped")]
        size: Option<T>,
    }
    simulate(1, 1, async |fleet| {
        let node = &fleet.nodes[0];
        let patch = |size: Option<u8>| ((), Patch { size });
        check(node, "patches", patch(Some(1)), &[patch(None)]).await;
        check(node, "units", Patch { size: Some(()) }, &[]).await;
    });
}

#[test]
fn unit_in_place_of_an_unnamed_field_is_refused() {
    mod bare {
        pub(super) use super::{unwrapped as serialize, wrapped as deserialize};
    }
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Size(#[serde(with = "bare")] Option<u8>);
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Span(
        #[serde(with = "bare")] Option<()>,
        #[serde(with = "bare")] Option<u8>,
    );
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Patch {
        Size(Size),
        Span(Span),
        One(#[serde(with = "bare")] Option<u8>),
        Two(u8, #[serde(with = "bare")] Option<u8>),
    }
    simulate(1, 1, async |fleet| {
        let patches = |size| {
            [
                Patch::Size(Size(size)),
                Patch::Span(Span(Some(()), size)),
                Patch::One(size),
                Patch::Two(1, size),
            ]
        };
        let refused = patches(None).map(|patch| vec![patch]);
        check(&fleet.nodes[0], "a", patches(Some(1)).to_vec(), &refused).await;
    });
}

#[test]
fn unit_that_no_sample_writes_is_read_back() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Size(#[serde(serialize_with = "unwrapped", deserialize_with = "wrapped")] Option<u8>);
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    struct Padded(#[serde(serialize_with = "padded")] u8);
    fn padded<S: Serializer>(size: &u8, to: S) -> Result<S::Ok, S::Error> {
        match size {
            77 => ((), size).serialize(to),
            _ => size.serialize(to),
        }
    }
    simulate(1, 1, async |fleet| {
        let datum = |size| (Size(size), Padded(77));
        check(&fleet.nodes[0], "a", datum(Some(1)), &[datum(None)]).await;

        // The bytes of the refused values are also those of `(Size(Some(1)), None)`.
        let pair = |size| (Size(size), Some(0_u8));
        check(&fleet.nodes[0], "b", pair(Some(1)), &[pair(None)]).await;
        let padded = |size| (pair(size), Padded(77));
        check(&fleet.nodes[0], "c", padded(Some(1)), &[padded(None)]).await;
        let sampled = |size| (pair(size), ());
        check(&fleet.nodes[0], "d", sampled(Some(1)), &[sampled(None)]).await;
        let partial = |size| (pair(size), texts(Some("a"), Some("b")));
        check(&fleet.nodes[0], "e", partial(Some(1)), &[partial(None)]).await;
    });
}

#[test]
fn untraced_type_refuses_a_skipped_variant() {
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    enum Renamed {
        #[serde(rename(serialize = "first"))]
        One,
    }
    simulate(1, 1, async |fleet| {
        let topic = fleet.nodes[0]
            .streams()
            .topic::<(Side, Renamed, Only<70_008>)>("drafts")
            .schema("v1");
        let producer = topic.produce();
        let mut consumer = topic.consume();
        let order = |side| (side, Renamed::One, Only(70_008));
        is_refused(producer.send(order(Side::Draft)).await);
        producer.send(order(Side::Buy)).await.unwrap();
        assert_eq!(consumer.next().await, Some(order(Side::Buy)));
    });
}

#[test]
fn untraced_type_without_a_version_is_refused() {
    #[derive(Debug, Serialize, Deserialize)]
    struct Old {
        venue: Only<70_019>,
        price: u64,
        size: u64,
    }
    #[derive(Debug, Serialize, Deserialize)]
    struct Swapped {
        venue: Only<70_019>,
        size: u64,
        price: u64,
    }
    simulate(1, 1, async |fleet| {
        let streams = fleet.nodes[0].streams();
        let producer = streams.topic::<Old>("orders").produce();
        let mut consumer = streams.topic::<Swapped>("orders").consume();
        let order = Old {
            venue: Only(70_019),
            price: 100,
            size: 1,
        };
        let sent = producer.send(order).await;
        let received = consumer.recv().await;
        for why in [
            received.unwrap_err().to_string(),
            sent.unwrap_err().to_string(),
        ] {
            assert!(why.contains("cannot be traced"), "{why}");
        }
    });
}

#[test]
fn unchecked_topic_is_not_saved_as_json() {
    type Datum = (Only<70_003>, Option<serde_json::Value>);
    let saved = ProgramSchemas::default().with_topic::<Datum>("unchecked");
    assert!(saved.unwrap_err().to_string().contains("self-describing"));
}

#[test]
fn raw_consumer_reads_json() {
    simulate(1, 2, async |fleet| {
        let topic = |name: &str| {
            let streams = fleet.nodes[0].streams();
            streams.topic::<u8>(name).codec(Codec::Json)
        };
        for (name, producer) in [
            ("traced", topic("traced").produce()),
            ("stated", topic("stated").schema("v1").produce()),
        ] {
            for node in &fleet.nodes {
                let mut raw = node.streams().topic(name).consume_raw();
                within(raw.when().online()).await;
                within(producer.send(7)).await.unwrap();
                assert_eq!(within(raw.next()).await.unwrap(), b"\x017"[..]);
                let explained = producer.explain().to_string();
                assert!(!explained.contains("refused"), "{explained}");
            }
        }
    });
}
