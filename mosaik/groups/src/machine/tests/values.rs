//! Tests of types that serde serializes and deserializes asymmetrically.

use std::{any::type_name, assert_matches, sync::Arc, time::Duration};

use mosaik_base::{
    schema::Schema,
    wire::{self, Rules},
};
use mosaik_net::declare::SchemaSource;
use serde::{Deserialize, Serialize};

use super::{CHARTER_ID, Journal, open, request, session};
use crate::machine::{
    Applier, Ctx, Interface, Item, ItemReply, Machine, Program, QueryError, StateMachine,
    erased_state::IndependentCalls, number, state::State, write_checked,
};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Side {
    Buy,
    #[serde(skip)]
    Internal,
    Sell,
    Cancel,
}

/// Records every side that it receives as a command.
#[derive(Default)]
struct Sides(Vec<Side>);

impl StateMachine for Sides {
    type Command = Side;
    type Output = Side;
    type Query = Side;
    type Answer = Vec<Side>;
    type Snapshot = Vec<Side>;

    fn apply(&mut self, _: &Ctx, side: Side) -> Side {
        self.0.push(side.clone());
        side
    }

    fn query(&self, last: Side) -> Vec<Side> {
        [&self.0[..], &[last]].concat()
    }

    fn snapshot(&self) -> Vec<Side> {
        self.0.clone()
    }

    fn restore(sides: Vec<Side>) -> Self {
        Self(sides)
    }
}

#[test]
fn outputs_snapshots_and_answers_hold_sent_values() {
    let (program, _) = Program::of::<Sides>().unwrap();
    let rules = program.rules();
    let encode = |side: &Side| {
        let mut bytes = Vec::new();
        wire::write(side, rules, &mut bytes).map(|_| bytes)
    };
    let sides = [Side::Buy, Side::Sell, Side::Cancel];
    let mut machine = Machine::with::<Sides>(rules.clone());
    for side in &sides {
        let command = encode(side).unwrap();
        let mut output = Vec::new();
        let applied = machine.apply(&Ctx::example(), 1, &command, &mut output, &mut |_| (), None);
        applied.unwrap();
        assert_eq!(wire::decode(&output), Ok(side.clone()));
    }
    let mut snapshot = Vec::new();
    (machine.snapshot().encode)(&mut snapshot).unwrap();
    let mut restored = Machine::with::<Sides>(rules.clone());
    restored.restore(&snapshot).unwrap();
    let answer = restored.query(&encode(&Side::Cancel).unwrap()).unwrap();
    let expected = [&sides[..], &[Side::Cancel]].concat();
    assert_eq!(wire::decode(&answer), Ok(expected));
    assert!(encode(&Side::Internal).is_err());
}

/// Applies `sides` and returns the metadata, which includes the reply digests.
fn digests(rules: &Arc<Rules>, sides: &[u8]) -> State {
    let machine = Machine::with::<Sides>(rules.clone());
    let mut applier = Applier::new(machine, CHARTER_ID, None).unwrap();
    let journal = Journal::default();
    let request = |sequence| request(session(0, 0), sequence, sequence);
    let count = sides.len() as u32;
    let commands = bytes::Bytes::copy_from_slice(sides);
    let together = Item::Commands {
        request: request(0),
        count,
        commands: commands.clone(),
    };
    let independent = Item::Calls {
        request: request(1),
        count,
        commands,
    };
    for item in [open(), together, independent] {
        applier.apply(&journal.push(vec![item])).unwrap();
    }
    let mut content = Vec::new();
    (applier.freeze().unwrap().encode)(&mut content).unwrap();
    State::decode(&content).unwrap().0
}

#[test]
fn answers_are_compared_in_released_encoding() {
    let (program, _) = Program::of::<Sides>().unwrap();
    // Variant indices as the deserializer numbers them: `Buy`, `Sell`, `Buy`, `Cancel`.
    let sides = [0, 1, 0, 2];
    let ours = digests(program.rules(), &sides);
    let released = digests(&Arc::default(), &sides);
    assert_eq!(ours.digests, released.digests);
    assert_eq!(ours.sessions, released.sessions, "cached replies differ");
    let other = digests(program.rules(), &[0, 1, 0, 1]);
    assert_ne!(ours.digests, other.digests);
}

/// Applies the same batch twice and returns the replies and the metadata.
fn repeated(rules: &Arc<Rules>) -> (Vec<ItemReply>, State) {
    let machine = Machine::with::<Sides>(rules.clone());
    let mut applier = Applier::new(machine, CHARTER_ID, None).unwrap();
    let journal = Journal::default();
    let item = Item::Commands {
        request: request(session(0, 0), 0, 0),
        count: 2,
        commands: bytes::Bytes::from_static(&[1, 2]),
    };
    let record = journal.push(vec![open(), item.clone(), item]);
    let replies = applier.apply(&record).unwrap();
    let mut content = Vec::new();
    (applier.freeze().unwrap().encode)(&mut content).unwrap();
    (replies, State::decode(&content).unwrap().0)
}

#[test]
fn repeated_command_returns_the_same_answer() {
    let (program, _) = Program::of::<Sides>().unwrap();
    let (replies, ours) = repeated(program.rules());
    assert_eq!(replies[1], ItemReply::Applied(vec![1, 2].into()));
    assert_eq!(replies[2], replies[1]);
    let (_, released) = repeated(&Arc::default());
    assert_eq!(ours.digests, released.digests);
}

/// Returns a duration. The serializer skips a zero duration, but the deserializer expects it.
#[derive(Debug, Default)]
struct Timer;

#[derive(Serialize, Deserialize)]
struct Took {
    #[serde(skip_serializing_if = "Duration::is_zero")]
    time: Duration,
}

impl StateMachine for Timer {
    type Command = u64;
    type Output = Took;
    type Query = u64;
    type Answer = Took;
    type Snapshot = ();

    fn apply(&mut self, _: &Ctx, seconds: u64) -> Took {
        self.query(seconds)
    }

    fn query(&self, seconds: u64) -> Took {
        let time = Duration::from_secs(seconds);
        Took { time }
    }

    fn snapshot(&self) {}

    fn restore((): ()) -> Self {
        Self
    }
}

#[test]
fn command_with_unsendable_answer_is_applied() {
    let (program, _) = Program::of::<Timer>().unwrap();
    let mut machine = Machine::with::<Timer>(program.rules().clone());
    let mut apply = |commands: &[u8], independent: Option<&mut IndependentCalls>| {
        let count = commands.len() as u32;
        let mut output = Vec::new();
        let ctx = Ctx::example();
        let applied = machine.apply(&ctx, count, commands, &mut output, &mut |_| (), independent);
        applied.unwrap();
        let released = machine.released().map(|released| released.bytes);
        (output, released)
    };
    assert_eq!(apply(&[3], None), (vec![3, 0], None));
    // All outputs of the batch are dropped. Otherwise they would be matched to the wrong commands.
    assert_eq!(apply(&[3, 0, 5], None), (vec![], Some(vec![3, 0, 5, 0])));
    let mut independent = IndependentCalls {
        most: 3,
        ends: Vec::new(),
    };
    let (output, released) = apply(&[3, 0, 5], Some(&mut independent));
    assert_eq!(
        (output, released),
        (vec![3, 0, 5, 0], Some(vec![3, 0, 5, 0]))
    );
    assert_eq!(independent.ends, [2, 2, 4]);
    assert_matches!(machine.query(&[0]), Err(QueryError::Answer(_)));
}

#[test]
fn values_after_untraceable_type_are_read_back() {
    /// Rejects every sample, so it cannot be traced.
    #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct Code(String);

    impl TryFrom<String> for Code {
        type Error = &'static str;

        fn try_from(text: String) -> Result<Self, &'static str> {
            (text == "XNAS").then_some(Self(text)).ok_or("no exchange")
        }
    }

    let mut interface = Interface::of::<(Code, Side)>(SchemaSource::Stated("v1"));
    interface.command::<(Code, Side), (Code, Side)>("order");
    interface.fingerprint().unwrap();
    let rules = interface.rules();
    let names = ["order", type_name::<(Code, Side)>()];
    for (side, is_carried) in [
        (Side::Buy, true),
        (Side::Sell, false),
        (Side::Cancel, false),
    ] {
        let mut bytes = Vec::new();
        let order = (Code("XNAS".into()), side);
        wire::write(&order, rules, &mut bytes).unwrap();
        for name in names {
            let checked = rules.check_written(number(name), &bytes, 0, &|rules, out| {
                wire::write_erased(&order, rules, out)
            });
            assert_eq!(checked.is_ok(), is_carried, "{checked:?}");
        }
    }
    let traced = Interface::of::<Side>(SchemaSource::Traced(Schema::trace::<Side>));
    assert!(!traced.rules().reads_back());
}

#[test]
fn caller_refuses_command_that_would_be_misread() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "Raw")]
    struct Order {
        price: u64,
        size: u64,
    }
    #[derive(Deserialize)]
    struct Raw {
        size: u64,
        price: u64,
    }
    impl From<Raw> for Order {
        fn from(Raw { size, price }: Raw) -> Self {
            Self { price, size }
        }
    }
    #[derive(Default)]
    struct Orders;
    impl StateMachine for Orders {
        type Command = Order;
        type Output = ();
        type Query = ();
        type Answer = ();
        type Snapshot = ();

        fn apply(&mut self, _: &Ctx, _: Order) {}

        fn query(&self, (): ()) {}

        fn snapshot(&self) {}

        fn restore((): ()) -> Self {
            Self
        }
    }
    let (program, _) = Program::of::<Orders>().unwrap();
    let sent =
        |price, size| write_checked(&Order { price, size }, program.rules(), &mut Vec::new());
    assert!(sent(7, 7).is_ok());
    assert!(sent(5, 312_554).is_err());
}
