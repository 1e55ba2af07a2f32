//! Types that serialize as the types of common crates do: fixed lengths, parsed strings and checked tuples.

use std::{assert_matches, fmt, time::Duration};

use mosaik::{
    declare::{Resolver, Schema},
    streams::ChannelState,
    *,
};
use mosaik_tests::simulate;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
};

/// Between `MIN` and `MAX` bytes.
#[derive(Clone, Debug, PartialEq)]
struct Run<const MIN: usize, const MAX: usize>(Vec<u8>);

type Fixed<const N: usize> = Run<N, N>;

fn fixed<const N: usize>() -> Fixed<N> {
    Run(vec![7; N])
}

impl<const MIN: usize, const MAX: usize> Serialize for Run<MIN, MAX> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de, const MIN: usize, const MAX: usize> Deserialize<'de> for Run<MIN, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(Self(Vec::new()))
    }
}

impl<const MIN: usize, const MAX: usize> de::Visitor<'_> for Run<MIN, MAX> {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another length")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Self, E> {
        let fits = (MIN..=MAX).contains(&bytes.len());
        fits.then(|| Self(bytes.into()))
            .ok_or_else(|| E::invalid_length(bytes.len(), &self))
    }
}

/// Declares a type that checks a value of another type.
macro_rules! checked {
    ($name:ident, $text:literal, $inner:ty, $check:expr) => {
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(try_from = $text, into = $text)]
        struct $name($inner);

        impl TryFrom<$inner> for $name {
            type Error = &'static str;

            fn try_from(value: $inner) -> Result<Self, Self::Error> {
                let check: fn(&$inner) -> bool = $check;
                check(&value).then_some(Self(value)).ok_or("not valid")
            }
        }

        impl From<$name> for $inner {
            fn from(checked: $name) -> Self {
                checked.0
            }
        }
    };
}

checked!(Symbol, "String", String, |text| text
    .starts_with(char::is_uppercase));
checked!(Amount, "String", String, |text| text.parse::<u64>().is_ok());
checked!(Moment, "(i32, u16, u8)", (i32, u16, u8), |at| at.1 > 0
    && at.2 < 24);
checked!(Span, "(u8, u8)", (u8, u8), |span| span.0 < span.1);

fn hex<'de, D: Deserializer<'de>, const N: usize>(from: D) -> Result<String, D::Error> {
    let text = String::deserialize(from)?;
    let fits = text.len() == 2 * N && text.bytes().all(|digit| digit.is_ascii_hexdigit());
    fits.then_some(text)
        .ok_or_else(|| de::Error::custom("not hex"))
}

#[derive(Deserialize)]
#[expect(dead_code, reason = "only traced")]
struct Keys<const N: usize> {
    #[serde(deserialize_with = "hex::<_, 20>")]
    owner: String,
    #[serde(deserialize_with = "hex::<_, N>")]
    key: String,
}

fn traced<T: DeserializeOwned>() -> Schema {
    Schema::trace::<T>().unwrap()
}

#[test]
fn checked_types_have_schema_of_their_parts() {
    assert_eq!(traced::<(Symbol, Amount)>(), traced::<(String, String)>());
    assert_eq!(
        traced::<Result<(Moment, Span), Option<Amount>>>(),
        traced::<Result<((i32, u16, u8), (u8, u8)), Option<String>>>()
    );
    let lengths = traced::<(Fixed<3>, Fixed<14>, Fixed<256>)>();
    assert_eq!(lengths.to_string(), "(bytes, bytes, bytes)");
    assert_eq!(
        traced::<Keys<7>>().to_string(),
        "struct Keys { owner: str, key: str }"
    );
}

#[test]
fn decimal_refusal_names_field_and_remedy() {
    struct Decimal;
    impl<'de> Deserialize<'de> for Decimal {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            from.deserialize_any(Self)
        }
    }
    impl de::Visitor<'_> for Decimal {
        type Value = Self;
        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a number")
        }
    }
    #[derive(Deserialize)]
    #[expect(dead_code, reason = "only traced")]
    struct Quote {
        price: Option<Decimal>,
    }
    let error = Schema::trace::<(Moment, Quote)>().unwrap_err().to_string();
    assert!(
        error.contains("`Quote.price`") && error.contains("Json<Decimal>"),
        "{error}"
    );
}

#[test]
fn changed_length_keeps_fingerprint_and_is_refused() {
    fn check<A: DeserializeOwned, B: DeserializeOwned>(expected: Option<&str>) {
        let (a, b) = (traced::<A>(), traced::<B>());
        assert_eq!(a.fingerprint(), b.fingerprint());
        assert_eq!(a.difference(&b).as_deref(), expected);
        assert_eq!(Resolver::<A>::new(&b).is_err(), expected.is_some());
    }
    check::<(Fixed<20>, Vec<Fixed<16>>), (Fixed<20>, Vec<Fixed<32>>)>(Some(
        "the value is 16 bytes here and 32 bytes there",
    ));
    check::<Keys<20>, Keys<32>>(Some("`Keys.key` is 20 bytes here and 32 bytes there"));
    check::<Keys<32>, Keys<32>>(None);
    check::<Run<1, 32>, Fixed<32>>(None);
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Order<V> {
    price: u64,
    lots: u64,
    venue: V,
}

#[derive(Clone, Serialize, Deserialize)]
struct Earlier<V> {
    lots: u64,
    price: u64,
    venue: V,
}

#[test]
fn consumer_with_other_length_is_refused() {
    async fn check<T: Serialize + DeserializeOwned + Send + Sync + 'static>(
        fleet: &mosaik_tests::Fleet,
        name: &str,
    ) {
        let producer = fleet.nodes[0].streams().topic::<T>(name).produce();
        for node in &fleet.nodes {
            let consumer = node.streams().topic::<Order<Fixed<32>>>(name).consume();
            let reason = loop {
                match consumer.producers().pop().map(|channel| channel.state) {
                    Some(ChannelState::Refused(reason)) => break reason,
                    _ => fleet.world.sleep(Duration::from_millis(10)).await,
                }
                assert!(!producer.is_online());
            };
            assert!(
                reason.contains("venue` is 20 bytes here and 32 bytes"),
                "{reason}"
            );
        }
    }
    simulate(1, 2, async |fleet| {
        check::<Order<Fixed<20>>>(&fleet, "by position").await;
        check::<Earlier<Fixed<20>>>(&fleet, "by name").await;
    });
}

/// The compiler checks the type of an event only in the group's `impl` block.
fn emit_unchecked(ctx: &Ctx, number: i32) {
    ctx.emit(number);
}

macro_rules! ledger {
    ($version:ident, $len:literal, $event:ty) => {
        mod $version {
            use super::*;

            #[mosaik::group(name = "foreign ledger", event = $event)]
            #[derive(Debug, Default)]
            pub(super) struct Ledger(u64);

            #[mosaik::group]
            impl Ledger {
                #[command]
                pub(super) fn deposit(&mut self, _amount: Fixed<$len>) -> u64 {
                    self.0 += 1;
                    self.0
                }

                #[command]
                pub(super) fn announce(&mut self, ctx: &Ctx, number: i32) {
                    self.0 += 1;
                    emit_unchecked(ctx, number);
                }
            }
        }
    };
}

ledger!(narrow, 16, u32);
ledger!(wide, 32, u32);
ledger!(wide_events, 16, u64);

const WIDENED: &str = "what `deposit` takes: the value changes from 16 bytes to 32 bytes";

#[test]
#[ignore = "long"]
fn group_refuses_other_length_on_disk_member_and_client() {
    simulate(2, 3, async |fleet| {
        let ledger = narrow::Ledger::join(&fleet.nodes[0]);
        ledger.when().online().await;
        ledger.deposit(fixed()).await.unwrap();

        let client = wide::Ledger::connect(&fleet.nodes[1]);
        let error = client.deposit(fixed()).await.unwrap_err().to_string();
        assert!(error.contains("32 bytes to 16 bytes"), "{error}");

        let member = wide::Ledger::join(&fleet.nodes[2]);
        while !member.explain().to_string().contains(WIDENED) {
            fleet.world.sleep(Duration::from_millis(100)).await;
        }
        member.deposit(fixed()).await.unwrap_err();
        let node = fleet.restart(2).await;
        let member = wide::Ledger::join(&node);
        while !member.explain().to_string().contains(WIDENED) {
            fleet.world.sleep(Duration::from_millis(100)).await;
        }
        fleet.hosts[2].crash().await;

        let node = fleet.restart(0).await;
        let error = wide::Ledger::join(&node)
            .deposit(fixed())
            .await
            .unwrap_err();
        assert!(error.to_string().contains(WIDENED), "{error}");
        let node = fleet.restart(0).await;
        let ledger = narrow::Ledger::join(&node);
        ledger.when().online().await;
        assert_eq!(ledger.deposit(fixed()).await.unwrap(), 2);
    });
}

#[test]
#[ignore = "long"]
fn members_with_equal_lengths_meet_after_restart() {
    simulate(3, 3, async |fleet| {
        let members = [0, 1, 2].map(|at| narrow::Ledger::join(&fleet.nodes[at]));
        members[0].when().online().voters(3).await;
        members[0].deposit(fixed()).await.unwrap();
        let nodes = [fleet.restart(0).await, fleet.restart(1).await];
        let members = nodes.each_ref().map(narrow::Ledger::join);
        members[1].when().online().await;
        assert_eq!(members[1].deposit(fixed()).await.unwrap(), 2);
    });
}

#[test]
fn diff_refuses_other_length_and_unreadable_events() {
    simulate(1, 3, async |fleet| {
        let _clients = (
            narrow::Ledger::connect(&fleet.nodes[0]),
            wide::Ledger::connect(&fleet.nodes[1]),
            wide_events::Ledger::connect(&fleet.nodes[2]),
        );
        let saved = |at: usize| {
            ProgramSchemas::decode(&ProgramSchemas::of(&fleet.nodes[at]).encode()).unwrap()
        };
        for (next, words) in ["fits", WIDENED, "`follow` fails on old clients"]
            .iter()
            .enumerate()
        {
            let diff = saved(0).diff(&saved(next));
            assert!(diff.to_string().contains(words), "{diff}");
            assert_eq!(diff.fits(), next == 0);
        }
    });
}

#[test]
fn event_of_other_type_is_converted_or_reported() {
    simulate(1, 3, async |fleet| {
        let members = [0, 1].map(|at| narrow::Ledger::join(&fleet.nodes[at]));
        members[1].when().online().await;
        let client = narrow::Ledger::connect(&fleet.nodes[2]);
        client.announce(1).await.unwrap();
        let followed = client.follow_from(Cursor::START).recv().await.unwrap();
        assert_matches!(followed, Followed::Events { events, .. } if events == [1]);

        let is_reported = |result: &Result<(), GroupError>| matches!(result, Err(GroupError::ResultEncoding(why)) if why.contains("cannot be converted to `u32`"));
        assert!(is_reported(&client.announce(-1).await));
        // Concurrent calls share an item, and fail one by one.
        let calls = (0..100).map(async |at| (at, members[1].announce(at % 3 - 1).await));
        for (at, result) in futures::future::join_all(calls).await {
            assert!(
                if at % 3 == 0 {
                    is_reported(&result)
                } else {
                    result.is_ok()
                },
                "{result:?}"
            );
        }
        assert_eq!(members[0].deposit(fixed()).await.unwrap(), 103);
    });
}
