//! Tests that a replica shows an entry only with the outcome that the leader's draft has sealed.

use std::{
    any::Any,
    cell::RefCell,
    sync::{Arc, mpsc},
    time::Duration,
};

use futures::FutureExt as _;
use mosaik_base::rt::{COSTLY_COPY, lock};
use mosaik_net::declare::SchemaSource;

use super::{versions::calls, *};
use crate::{
    machine::{
        Application, AskError, Draft, DraftError, Here, Interface, Judge, Reply, Unencodable,
        Unknown,
        layer::{Content, Decoded, Layer, LazyCommands},
        number,
        unsealed::{Panic, Place},
    },
    proto::seal::{Aspect, Behind, Build, Cause, Point, Seal, SealedBy},
    schema::Settings,
};

const OLD: u8 = 0;
const NEW: u8 = 1;

/// Adds to the sum, and returns it.
const ADD: u64 = number("add");
/// Returns a result that depends on the build.
const QUOTE: u64 = number("quote");
/// Sends a message that depends on the build.
const PAY: u64 = number("pay");
/// Adds an amount that depends on the build, and returns nothing.
const CHARGE: u64 = number("charge");
/// Adds to the sum, and then panics in the old build.
const FRAGILE: u64 = number("fragile");
/// Stores the given number of rows.
const GROW: u64 = number("grow");
/// Calls `BETWEEN_ITEMS` while it is decoded, when no command holds the state's lock.
const PAUSE: u64 = number("pause");

thread_local! {
    static BETWEEN_ITEMS: RefCell<Option<Box<dyn FnOnce()>>> = const { RefCell::new(None) };
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Till<const BUILD: u8> {
    sum: u64,
    rows: Vec<u64>,
}

impl<const BUILD: u8> Application for Till<BUILD> {
    /// The number of a method, and its argument.
    type Operation = (u64, u64);
    type Image = Self;

    fn interface() -> Interface {
        Interface::of::<Self>(SchemaSource::Stated("1"))
    }

    fn layer_of_state() -> Option<&'static dyn Layer> {
        Some(&Outboxes)
    }

    fn decode(bytes: &[u8]) -> Result<((u64, u64), &[u8]), Unknown> {
        let (method, rest) = Unknown::number(bytes)?;
        let (argument, rest) = Unknown::arguments::<u64>(rest)?;
        if method == PAUSE
            && let Some(hook) = BETWEEN_ITEMS.take()
        {
            hook();
        }
        Ok(((method, argument), rest))
    }

    fn run(&mut self, ctx: &Ctx, call: (u64, u64), reply: &mut Reply) -> Result<(), Unencodable> {
        let (method, amount) = call;
        let by_build = amount + u64::from(BUILD);
        match method {
            ADD => {
                self.sum += amount;
                return reply.put(&self.sum);
            }
            QUOTE => return reply.put(&by_build),
            PAY => ctx.note_sent(("bills", 1), &by_build, &String::new),
            CHARGE => self.sum += by_build,
            FRAGILE => {
                self.sum += amount;
                assert_ne!(BUILD, OLD, "broken on purpose");
            }
            GROW => self.rows.extend(0..amount),
            _ => {}
        }
        reply.put(&0_u64)
    }

    fn ask(here: &Here<'_, Self>, _: &[u8], reply: &mut Reply) -> Result<(), AskError> {
        let answer = here.look(|state| state.sum)?;
        Ok(reply.put(&answer)?)
    }

    fn image(&self) -> Self {
        self.clone()
    }

    fn from_image(image: Self) -> Self {
        image
    }
}

/// A layer that adds nothing. Only a state with a layer has its messages digested.
struct Outboxes;

impl Layer for Outboxes {
    fn declare(&self, _: &mut Interface) {}

    fn decode<'a>(&'static self, _: &'a [u8]) -> Option<Decoded<'a>> {
        None
    }

    fn ask(&self, _: &dyn Any, _: &[u8], _: &mut Reply) -> Option<Result<(), AskError>> {
        None
    }

    fn begin(&self, _: &mut dyn Any, _: &Ctx) {}

    fn end(&self, _: &mut dyn Any, _: &Ctx) {}

    fn imported(&self, _: &mut dyn Any, _: &Settings, _: [u8; 16]) {}

    fn lacks_room(&self, _: &dyn Any, _: &Settings, _: u32, _: LazyCommands<'_>, _: u64) -> bool {
        false
    }

    fn contents(&self, _: &dyn Any) -> Vec<Content> {
        Vec::new()
    }

    fn tasks(&'static self) -> Box<dyn Any> {
        Box::new(())
    }
}

/// A replica of one build, which checks seals.
struct Member<const BUILD: u8> {
    applier: Applier,
    local: Local<Till<BUILD>>,
    store: SnapshotStore,
}

impl<const BUILD: u8> Member<BUILD> {
    fn new() -> Self {
        let machine = Machine::plain::<Till<BUILD>>();
        let local = machine.local().typed();
        let mut applier = Applier::new(machine, CHARTER_ID, None).unwrap();
        applier.set_judge(Judge::Seal(sealer(BUILD).build));
        Self {
            applier,
            local,
            store: SnapshotStore::memory(group(), CHARTER_ID),
        }
    }

    /// Applies the entries that this member lacks, up to the first error. Returns the result of the last.
    fn follow(&mut self, journal: &Journal) -> replay::Applied {
        let mut replies = Vec::new();
        for record in journal.all() {
            if record.id.index >= self.applier.next() {
                let applied = replay::apply(&mut self.applier, &record, &self.store, journal);
                replies = applied.now_or_never().unwrap().unwrap()?;
                self.applier.settle();
            }
        }
        Ok(replies)
    }

    /// Seals and applies an entry as a leader does. Returns the draft's replies, which the replica must repeat.
    fn lead(&mut self, journal: &Journal, items: Vec<Item>) -> Vec<ItemReply> {
        let entry = encoded_entry(items);
        let index = self.applier.next();
        let id = LogId { term: 1, index };
        let before = self.sum();
        let mut failures = Vec::new();
        let (outcome, replies) = loop {
            let mut draft = Draft::of(&self.applier).unwrap();
            match draft.run(id, &entry, &failures) {
                Ok(ran) => break ran,
                Err(DraftError::Failed(failure)) => failures.push(failure),
                Err(DraftError::Fatal(fatal)) => panic!("{fatal}"),
            }
        };
        assert_eq!(self.sum(), before, "a reader has seen the draft");
        let seal = Seal {
            by: sealer(BUILD),
            failures,
            outcome: Some(outcome),
            mark: None,
            fired: Vec::new(),
        };
        let format = ENTRY_FORMAT;
        let payload = Entry::sealed(&entry, &seal).unwrap();
        journal.push_record(Kind::Commands { format }, payload);
        assert_eq!(self.follow(journal).as_ref(), Ok(&replies));
        replies
    }

    /// Returns a leader with its log, whose entry 0 opens a session and makes the sum 5.
    fn leader() -> (Self, Journal) {
        let mut leader = Self::new();
        let journal = Journal::default();
        leader.lead(&journal, first_items());
        (leader, journal)
    }

    fn sum(&self) -> u64 {
        self.local.read(|till| till.sum).unwrap()
    }

    /// Checks that the member shows entry 0, and no part of entry 1.
    #[track_caller]
    fn assert_at_first_entry(&self, journal: &Journal) {
        let mut sound = Self::new();
        sound.applier.apply(&journal.all()[0]).unwrap();
        assert_eq!(self.applier.state(), sound.applier.state());
        assert_eq!(self.sum(), 5);
    }
}

fn first_items() -> Vec<Item> {
    vec![open(), calls(0, &[("add", 5)])]
}

/// The items of an entry that adds 1 to the sum, and then calls `method`.
fn add_and(method: &str) -> Vec<Item> {
    vec![calls(1, &[("add", 1)]), calls(2, &[(method, 10)])]
}

fn sealer(build: u8) -> SealedBy {
    SealedBy {
        peer: PEER,
        build: Build([build; 8]),
    }
}

fn returned(number: u64) -> ItemReply {
    ItemReply::Applied(wire::encode(&number).unwrap().into())
}

fn is_fragile_panic(message: &str) -> bool {
    message.contains("broken on purpose")
}

#[test]
fn seal_on_equivalent_build_matches() {
    let (mut leader, journal) = Member::<OLD>::leader();
    let replies = leader.lead(&journal, add_and("add"));
    assert_eq!(replies, [returned(6), returned(16)]);
    let outcome = leader.applier.outcome();
    assert!(outcome.state.is_some() && outcome.messages.is_some());

    let mut follower = Member::<NEW>::new();
    assert_eq!(follower.follow(&journal), Ok(replies));
    assert_eq!(follower.applier.outcome(), outcome);
    assert_eq!(follower.sum(), 16);
    assert!(!follower.applier.recorder().has_mark_wish());
}

#[test]
fn sealed_failure_is_skipped_by_build_that_would_succeed() {
    let (mut leader, journal) = Member::<OLD>::leader();
    let items = vec![
        calls(1, &[("add", 100), ("fragile", 100)]),
        calls(2, &[("add", 1)]),
        calls(3, &[("fragile", 100)]),
    ];
    let replies = leader.lead(&journal, items);
    let failed_at = |reply: &ItemReply| match reply {
        ItemReply::Panicked { command, message } => is_fragile_panic(message).then_some(*command),
        _ => None,
    };
    assert!(replies.iter().map(failed_at).eq([Some(1), None, Some(0)]));
    assert_eq!(replies[1], returned(6));

    // A repair ignores the digests of a seal, but not its failures.
    for judge in [Judge::Seal(sealer(NEW).build), Judge::Own] {
        let mut follower = Member::<NEW>::new();
        follower.applier.set_judge(judge);
        assert_eq!(follower.follow(&journal).as_ref(), Ok(&replies));
        assert_eq!(follower.sum(), 6);
        assert_eq!(follower.applier.first_difference(), None);
    }
}

#[test]
fn other_outcome_leaves_replica_at_entry_before() {
    for (method, aspect) in [
        ("quote", Aspect::Results),
        ("pay", Aspect::Messages),
        ("charge", Aspect::State),
    ] {
        let (mut leader, journal) = Member::<OLD>::leader();
        leader.lead(&journal, add_and(method));
        let expected = Behind {
            index: 1,
            cause: Cause::Differs(aspect),
            sealer: Some(sealer(OLD)),
        };
        let mut follower = Member::<NEW>::new();
        // The second attempt rolls back to a checkpoint instead of replaying the log.
        for _ in 0..2 {
            assert_eq!(follower.follow(&journal), Err(expected.clone()));
            follower.assert_at_first_entry(&journal);
        }

        let mut repaired = Member::<NEW>::new();
        repaired.applier.set_judge(Judge::Own);
        repaired.follow(&journal).unwrap();
        assert_eq!(repaired.applier.first_difference(), Some(1), "{method}");
    }
}

#[test]
fn panic_that_seal_lacks_leaves_replica_at_entry_before() {
    let (mut leader, journal) = Member::<NEW>::leader();
    leader.lead(&journal, add_and("fragile"));
    let mut follower = Member::<OLD>::new();
    let behind = follower.follow(&journal).unwrap_err();
    assert_eq!((behind.index, behind.sealer), (1, Some(sealer(NEW))));
    assert!(matches!(&behind.cause, Cause::Panicked(message) if is_fragile_panic(message)));
    follower.assert_at_first_entry(&journal);
}

#[test]
fn large_state_of_other_build_wants_mark_or_copy() {
    let (mut leader, journal) = Member::<OLD>::leader();
    leader.lead(&journal, vec![calls(1, &[("grow", 10_000)])]);
    assert_eq!(leader.applier.outcome().state, None);
    assert!(!leader.applier.recorder().has_mark_wish());

    let mut trusting = Member::<NEW>::new();
    trusting.follow(&journal).unwrap();
    assert!(trusting.applier.recorder().has_mark_wish());

    let mut warned = Member::<NEW>::new();
    let machine = warned.applier.machine();
    machine.note_failed_build(sealer(OLD).build);
    let behind = warned.follow(&journal).unwrap_err();
    assert_eq!((behind.index, behind.cause), (1, Cause::OtherBuild));
    warned.assert_at_first_entry(&journal);
}

#[test]
fn reader_between_items_sees_no_part_of_unchecked_entry() {
    /// How long the entry waits for a reader that must stay blocked.
    const CHANCE: Duration = Duration::from_millis(200);

    for (method, expected) in [("add", 16), ("charge", 5), ("fragile", 5)] {
        let (mut leader, journal) = Member::<NEW>::leader();
        let items = vec![
            calls(1, &[("add", 1)]),
            calls(2, &[("pause", 0), (method, 10)]),
        ];
        leader.lead(&journal, items);

        let mut follower = Member::<OLD>::new();
        let local = follower.local.clone();
        let (begin, begun) = mpsc::channel();
        let (end, ended) = mpsc::channel::<()>();
        BETWEEN_ITEMS.set(Some(Box::new(move || {
            begin.send(()).unwrap();
            let waited = ended.recv_timeout(CHANCE);
            assert_eq!(waited, Err(mpsc::RecvTimeoutError::Timeout));
        })));
        let seen = std::thread::scope(|scope| {
            let reader = scope.spawn(move || {
                let _end = end;
                begun.recv().unwrap();
                local.read(|till| till.sum)
            });
            assert_eq!(follower.follow(&journal).is_ok(), method == "add");
            reader.join().unwrap()
        });
        assert_eq!(seen, Some(expected), "{method}");
    }
}

#[test]
fn draft_of_state_with_mutex_shares_nothing() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Shared {
        totals: Vec<Arc<Mutex<u64>>>,
    }

    impl StateMachine for Shared {
        type Command = Command;
        type Output = u64;
        type Query = ();
        type Answer = ();
        type Snapshot = Self;

        fn apply(&mut self, _: &Ctx, _: Command) -> u64 {
            self.totals.resize_with(1, Arc::default);
            let mut total = lock(&self.totals[0]);
            *total += 1;
            *total
        }

        fn query(&self, (): ()) {}

        fn snapshot(&self) -> Self {
            self.clone()
        }

        fn restore(snapshot: Self) -> Self {
            snapshot
        }
    }

    let machine = Machine::plain::<Shared>();
    let local = machine.local().typed::<Shared>();
    let mut replica = Applier::new(machine, CHARTER_ID, None).unwrap();
    let count = |sequence| batch(sequence, &[Command::Now]);
    let first = Journal::default().push(vec![open(), count(0)]);
    replica.apply(&first).unwrap();

    let mut draft = Draft::of(&replica).unwrap();
    let id = LogId { term: 1, index: 1 };
    let (_, replies) = draft.run(id, &encoded_entry(vec![count(1)]), &[]).unwrap();
    assert_eq!(replies, [returned(2)]);
    assert_eq!(local.read(|shared| *lock(&shared.totals[0])), Some(1));
}

/// A log of a version before the seals, whose entry 1 adds 1 and then calls `method`.
fn unsealed_log(method: &str) -> Journal {
    let journal = Journal::default();
    journal.push_in(UNSEALED_FORMAT, first_items());
    journal.push_in(UNSEALED_FORMAT, add_and(method));
    journal
}

/// The record of a panic in the second item of an entry.
fn stored_panic(index: u64, is_settled: bool) -> Panic {
    Panic {
        place: Place {
            index,
            item: 1,
            command: 0,
        },
        text: "stored".into(),
        is_settled,
    }
}

#[test]
fn settled_panic_of_old_entry_stands_in_each_build() {
    fn check<const BUILD: u8>() {
        let mut member = Member::<BUILD>::new();
        member.applier.recall_panics(&[stored_panic(1, true)]);
        assert_eq!(member.applier.unrepeatable(), None);
        let replies = member.follow(&unsealed_log("fragile"));
        assert_eq!(replies, Ok(vec![returned(6), panicked(0, "stored")]));
        assert_eq!(member.sum(), 6);
        // A new member has no such record, so it needs a snapshot.
        assert_eq!(member.applier.unrepeatable(), Some(1));
    }
    check::<OLD>();
    check::<NEW>();
}

#[test]
fn unsettled_panic_of_old_entry_leaves_replica_behind() {
    let journal = unsealed_log("fragile");
    let expected = Behind {
        index: 1,
        cause: Cause::PanickedUnsealed("stored".into()),
        sealer: None,
    };
    let mut member = Member::<NEW>::new();
    member.applier.recall_panics(&[stored_panic(1, false)]);
    assert_eq!(member.follow(&journal), Err(expected));
    member.assert_at_first_entry(&journal);
}

#[test]
fn second_unsettled_panic_after_copy_counts() {
    let journal = unsealed_log("fragile");
    let mut member = Member::<NEW>::new();
    member.applier.apply(&journal.all()[0]).unwrap();
    let panics = [stored_panic(0, false), stored_panic(1, false)];
    member.applier.recall_panics(&panics);
    assert_eq!(member.follow(&journal).unwrap_err().index, 1);
}

#[test]
fn unrecorded_panic_of_old_entry_leaves_replica_behind() {
    let journal = unsealed_log("fragile");
    let mut member = Member::<OLD>::new();
    let behind = member.follow(&journal).unwrap_err();
    assert_eq!((behind.index, behind.sealer), (1, None));
    assert!(matches!(&behind.cause, Cause::PanickedUnsealed(message) if is_fragile_panic(message)));
    member.assert_at_first_entry(&journal);
}

#[test]
fn stored_digest_of_results_is_checked_by_replay() {
    fn replayed<const BUILD: u8>(journal: &Journal, stored: Point) -> Option<Behind> {
        let mut member = Member::<BUILD>::new();
        member.applier.expect_results(&[stored]);
        member.follow(journal).err()
    }
    let journal = unsealed_log("quote");
    let mut earlier = Member::<OLD>::new();
    earlier.follow(&journal).unwrap();
    let stored = earlier.applier.recorder().point().unwrap();

    assert_eq!(replayed::<OLD>(&journal, stored), None);
    let behind = replayed::<NEW>(&journal, stored).unwrap();
    assert_eq!((behind.index, behind.cause), (1, Cause::WrongState));
}

#[test]
fn digest_at_newest_mark_is_checked_by_replay() {
    let (mut leader, journal) = Member::<OLD>::leader();
    leader.lead(&journal, vec![calls(1, &[("grow", 10_000), ("charge", 1)])]);
    let marked = leader.applier.machine().freeze().digest().unwrap();

    let mut same = Member::<OLD>::new();
    same.applier.expect_state(1, marked);
    same.follow(&journal).unwrap();
    let mut edited = Member::<NEW>::new();
    edited.applier.expect_state(1, marked);
    let behind = edited.follow(&journal).unwrap_err();
    assert_eq!((behind.index, behind.cause), (1, Cause::WrongState));
}

#[tokio::test]
async fn costly_state_is_digested_in_place_with_the_same_result() {
    let (mut leader, journal) = Member::<OLD>::leader();
    leader.lead(&journal, vec![calls(1, &[("grow", 1_000_000)])]);
    let recorder = leader.applier.recorder().clone();
    let machine = &*leader.applier.machine();
    let of_clone = recorder.capture(1, machine).unwrap();
    let digest = recorder.digest(&of_clone).await.unwrap();

    for _ in 0..2 {
        #[expect(clippy::disallowed_methods, reason = "the sleep plays a slow clone")]
        recorder.charge(|| std::thread::sleep(COSTLY_COPY.max(of_clone.state.cost)));
    }
    let slow_clone = recorder.copy_budget().last;
    let in_place = recorder.capture(1, machine).unwrap();
    assert_eq!(recorder.digest(&in_place).await, Some(digest));
    // A further clone would have replaced this time.
    assert_eq!(recorder.copy_budget().last, slow_clone);
}
