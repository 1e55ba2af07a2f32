//! The attribute macros of the crate `mosaik`, which re-exports them.
//!
//! The docs here list the options. `mosaik` puts an introduction from its folder `docs` before each,
//! because only that crate can compile the examples.

mod common;
mod group;
mod path;
mod replicated;
mod service;
mod stream;

use proc_macro::TokenStream;

use common::features::{GROUPS, KEYED, SERVICES, TOPICS};

/// Declares a topic whose messages have the annotated type, with constructors such as
/// `Price::producer(&network)` and `Price::consumer(&network)`.
///
/// Place the attribute above the derives. The attribute derives `Clone`, `Serialize` and
/// `Deserialize` unless they are already derived below it. The type is registered in the binary, so
/// `mosaik::declarations()` lists it.
///
/// Derives above the attribute count too, also with `cfg_attr`, except inside a macro. For them, write
/// `serde::Serialize`, or import the name from serde in the same module.
///
/// # Options
///
/// | option | default | meaning |
/// |---|---|---|
/// | `name = "…"` or a constant | `<package name>/<type name>` | the topic's name on the wire, 1 to 256 bytes |
/// | `capacity = N` | 16384 | messages buffered for the slowest consumer, at least 1 |
/// | `capacity_bytes = N` | 4 MiB | bytes buffered for the slowest consumer, at least 1; one message always fits |
/// | `lag = …` | `block` | the policy for a full buffer: `block`, `drop_oldest` or `disconnect` |
/// | `history = N` | 0 | past messages for a new consumer, per key if a field has `#[key]` |
/// | `history_bytes = N` | 16 MiB | memory for the history of all keys |
/// | `reserve_bytes = N` | 64 MiB | memory of each share for the jobs of failing keys |
/// | `require = …` | none | a predicate on the other side's `mosaik::Entry`; if repeated, all must hold |
/// | `producer_require = …`, `consumer_require = …` | none | a predicate that only the named side applies |
/// | `stall = "…"` | no limit | how long a connected consumer may read nothing while it blocks the producer, before it is disconnected and misses messages; also the wait for a lost consumer, which is 5 s by default; a number with `ms`, `s`, `m`, `h` or `d` |
/// | `max_consumers = N` | 4096 | maximum number of consumers that a producer serves at once, at least 1 |
/// | `online_when = N` | 1 | consumers needed before a producer is online; 0 means online immediately |
/// | `ticket = …` | none | a `mosaik::tickets::TicketValidator` for a ticket that producers and consumers require of each other; if repeated, all tickets are required |
/// | `samples("ETH-USD", 8453)` | | further guesses for tracing the types that check their values |
/// | `schema = "…"` | traced | a version that identifies the type's schema, if the schema cannot be traced |
/// | `codec = json` | postcard, if the type allows it | sends each message as JSON |
/// | `derive(none)` | | adds no derives |
/// | `derive(skip(Clone, …))` | | omits the listed derives out of `Clone`, `Serialize`, `Deserialize` |
/// | `crate = path` | `::mosaik` | the path of the runtime crate |
///
/// `#[key]` on one field of a struct lets consumers select messages by that field's `Display` text.
///
/// # Durable topics
///
/// With `retain`, the messages are stored, and the handles are those of `mosaik::topics`. Such a type is not generic. Of the
/// options above, it takes `name`, `lag` (`block` or `drop_oldest`), `ticket`, `samples`, `schema`, `codec`, `derive` and `crate`.
///
/// | option | default | meaning |
/// |---|---|---|
/// | `retain = "7d"` | | the time for which messages are kept |
/// | `join = …` | required | the nodes that store the topic: `always` or `tag("…")` |
/// | `retain_bytes = "50GiB"` | 1 TiB | the most that each member keeps, at least 64 KiB |
/// | `remember = "…"` | `"2m"` | the least time for which `send_once` knows an idempotency key |
/// | `queues = ["…"]` | none | the shares that exist from the first message on, and keep their jobs until a worker starts |
/// | `bury_unreadable_after = "…"` | never | the time after which a job that no worker can read becomes a dead letter |
/// | `max_dead_letters = …`, `max_dead_letter_bytes = "…"` | 10,000 and 16 MiB | the dead letters at which a queue takes no new jobs |
/// | `max_delayed = …`, `max_delayed_bytes = "…"` | 100,000 and 64 MiB | the most delayed messages that wait at one time |
/// | `founders`, `voters`, `key`, `evict_after`, `command_timeout`, `fail_fast`, `heartbeat`, `election_timeout`, `preference` | | as in [`macro@group`] |
///
/// # Generic types
///
/// A type may have type and const parameters and a `where` clause, but no lifetimes. Each
/// instantiation is a separate topic, named after its arguments. For example, `Wrap<u64>` in the
/// package `app` is `app/Wrap<u64>`, or `wrapped<u64>` with `name = "wrapped"`. Peers agree on the
/// name if the arguments have the same paths.
///
/// An instantiation must implement `Serialize`, `DeserializeOwned`, `Send` and `Sync`. With the
/// added derives, it does so if its arguments do. Each instantiation is declared on first use.
///
/// # Encoding
///
/// Messages are encoded with [postcard], which has no field names. So `skip_serializing_if` is a compile error,
/// unless the item has `codec = json`. The serde attributes `untagged`, `tag` and `flatten` imply that option.
/// The module `mosaik::json` has the rules.
///
/// [postcard]: https://postcard.jamesmunns.com
#[proc_macro_attribute]
pub fn stream(args: TokenStream, item: TokenStream) -> TokenStream {
    let args = args.into();
    let item = item.into();
    let refusal = TOPICS.refuse_option("retain", &args, &item);
    refusal.unwrap_or_else(|| stream::stream(args, item)).into()
}

/// Declares a group. Place the attribute both on the state type and on the `impl` block with its
/// commands and queries.
///
/// # On the state
///
/// Place the attribute above the derives of a struct or an enum. The attribute derives `Clone`,
/// `Serialize` and `Deserialize` unless they are already derived below it. The group is registered
/// in the binary, so `mosaik::declarations()` lists it.
///
/// Derives above the attribute count too, also with `cfg_attr`, except inside a macro. For them, write
/// `serde::Serialize`, or import the name from serde in the same module.
///
/// The initial state is the `Default` value. The state is cloned for each snapshot, and no command
/// is applied during the clone.
///
/// | option | default | meaning |
/// |---|---|---|
/// | `name = "…"` or a constant | `<package name>/<type name>` | the group's name on the wire, 1 to 256 bytes |
/// | `join = always`, or `join = tag("…")` | none | the nodes that join when they are built; of several tags, a node needs one |
/// | `observe = always`, or `observe = tag("…")` | none | the nodes that observe when they are built, unless they join |
/// | `founders = N` | the network's, which is 1 | members that found the group together, 1 to 9; 1 is *development mode* |
/// | `voters = N` | 5 | target number of voters: odd, up to 9 |
/// | `durable = required` | `if_possible` | whether the log is on disk: `required`, `if_possible`, `volatile` |
/// | `evict_after = "…"` | `"30s"` | how long a voter must be silent before it may be replaced; by default, a volatile group with a learner waits 3 s |
/// | `recover_after = "…"` | never | how long the quorum must be lost before the remaining members found the group again |
/// | `command_timeout = "…"` | `"10s"` | how long a command or query waits for its answer |
/// | `fail_fast` | `false` | calls fail immediately while too few voters are connected |
/// | `heartbeat = "…"` | measured | the heartbeat interval of an idle leader |
/// | `election_timeout = ("…", "…")` | measured | minimum and maximum time without a leader before a follower campaigns |
/// | `quiesce_after = "…"` | `"5s"` | how long the group must be idle before it quiesces |
/// | `upgrade_after = "…"` | `"10m"` | how long all members must run newer types before the group switches to them |
/// | `ignore_stored_types` | `false` | opens stored data whose types do not fit; set it for one start only |
/// | `per = Type` | none | makes one group for each key of this type, and the functions `keyed` and `key_of`; see `mosaik::keyed`; not for stores |
/// | `retain_exports = "…"` | `"30d"` | how long a host keeps the export of a deleted key; only with `per` |
/// | `retain_exports_bytes = "…"` | `"1GiB"` | the room for those exports on each host; only with `per` |
/// | `event = Type` | none | the type that commands pass to `Ctx::emit`, and that `follow_from` returns; not for stores |
/// | `previous = Type` | none | the deployed state, which runs until the switch converts it with `From`; not for stores |
/// | `revision = 1..=2`, or `revision = 2` | `1` | the revisions of behaviour that the commands can run; see `Ctx::revision`; not for stores |
/// | `strict`, `strict = types` | | has no effect, because the checks of determinism are always on |
/// | `preference = prefer` | neutral | this member's leadership preference: `prefer` or `avoid` |
/// | `key = …` | none | the group secret, which members must prove they know: any value that converts into a `String` |
/// | `also_accept_key = …` | none | a second group secret that is accepted while the secret changes; `""` stands for no secret |
/// | `ticket = …` | none | a `mosaik::tickets::TicketValidator` for a ticket that members and clients must hold; if repeated, all tickets are required |
/// | `member_ticket = …` | none | like `ticket`, for a further ticket that only members, observers and exporting nodes must hold; clients check it of the members |
/// | `withdraw_ticket = "…"` | none | a ticket class that this deployment stops requiring; may be repeated |
/// | `samples("ETH-USD", 8453)` | | further guesses for tracing the types that check their values |
/// | `schema = "…"` | traced | a version that identifies the schema of the state, and of arguments and results that cannot be traced |
/// | `derive(none)`, `derive(skip(Clone, …))` | | omits all derives, or the listed ones |
/// | `crate = path` | `::mosaik` | the path of the runtime crate; must be given on the `impl` block too |
///
/// A duration is a number with `ms`, `s`, `m`, `h` or `d`. A flag such as `fail_fast` also takes `= true` or `= false`. See
/// `mosaik::groups::Options` for details.
///
/// A generic type can't have `join` or `observe`, and those of a `previous` type are ignored.
///
/// A `HashMap` or `HashSet` iterates in a different order on each replica, so it is a compile error in a field, and in
/// a command's arguments or result. The attribute sees only the names in these types. So `Builder::build` also searches
/// the types nested in the state, the commands and the event of each group in the binary, as far as serde reads them. If
/// it finds such a collection, it fails with the name of the field, before it touches the data directory. A generic group
/// is searched when you join or connect to it, and then each of its calls fails.
///
/// If nothing depends on the order, put `#[nondeterministic_ok]` on the field of the state, on the argument, on the
/// command for its result, or before the event's type, as in `event = #[nondeterministic_ok] Fill`. The mark changes
/// neither the schema nor the stored data. Replicas still compare the bytes of their results, so a marked result with
/// several items in a random order counts as a difference. Once a field of the state is marked, the search also skips the
/// state's fields with `#[cfg]`, `#[serde(with)]` or the like, and all fields of a state with a custom `Deserialize`.
///
/// `ctx.emit(…)` compiles only with the type of `event`. This check covers the functions of the
/// `impl` block. It skips the arguments of macros, and a function that shadows `ctx`.
///
/// # Limits of schema evolution
///
/// Until a group switches to the types of a new release, its upgraded members translate each value to and
/// from the old types. That has these limits:
///
/// - A translated value can nest 1,024 levels deep. A deeper value in the log stops the upgraded members.
/// - Each member computes a new field's default, so it must be a constant. mosaik rejects a default that
///   differs between two calls, but misses one that changes slowly, such as today's date.
/// - If you move a field past a large one, snapshots hold the large field twice until the switch.
/// - A result type with a `#[serde(skip)]` variant before other variants can change only with `previous`.
/// - `previous` needs this attribute on a type without parameters.
///
/// # On the `impl` block
///
/// A `#[command]` takes `&mut self`, an optional `&Ctx`, and then owned arguments. Every replica
/// applies the command, so it must depend on nothing else: no clock, no randomness, no file. The
/// context is recognized by name, so its type must be written as `Ctx`.
///
/// The attribute notices `SystemTime::now`, `rand::random`, `Uuid::new_v4` and the like in a command,
/// and in the functions of this block that the command calls. Each is a compile error, unless the
/// statement or the function has `#[nondeterministic_ok]`.
///
/// A `#[query]` takes `&self`, and then arguments that are owned or a plain `&T`.
///
/// Commands and queries take up to 12 arguments and return an owned value. All of these types must
/// implement `Serialize`, `DeserializeOwned` and `Send`, and are encoded with [postcard]. Other
/// methods are left unchanged.
///
/// Members identify commands and queries by name, so their order does not matter.
///
/// A `#[lead]` function is `async`, and runs on the node that leads. It takes a `mosaik::groups::Lead<Self>`,
/// and then any values of `Builder::resource`, as `&T` or as a clone. It returns nothing, or a
/// `Result<(), _>`. See `mosaik::Group::lead` for when it starts and ends.
///
/// A `#[timer]` method changes the state at a given time, and must be deterministic like a command.
/// It takes `&mut self`, an optional `&Ctx` and an optional key, which is an integer or a `String`,
/// and returns nothing. For a method `close`, a command sets the timer with
/// `Self::timers(ctx).close(key).after(duration)`. A `#[timer(every = "1s")]` has no key, and
/// starts by itself.
///
/// A state has one such block, which must use the state's real name, not an alias. The generated
/// types below must be in scope under the same path as the state.
///
/// # Outboxes and idempotency keys
///
/// These attributes go on named fields of a struct without generic parameters. `mosaik::outbox` has the types and an example.
///
/// | attribute | type | meaning |
/// |---|---|---|
/// | `#[outbox(to = Group::command)]` | `Outbox<T>` | that group applies each message exactly once, in order |
/// | the same, to a group with `per` | `KeyedOutbox<Key, T>` | each key applies its messages exactly once, in order |
/// | `#[outbox(topic)]` | `Outbox<T>` | the durable topic of `T` stores each message exactly once, in order |
/// | `#[outbox(run = function)]` | `Outbox<T>` | the leader calls an `async fn(EffectKey, T, &Resource, …) -> Result<_, _>` for each message, at least once |
/// | `#[inbox]` | `Inbox` | lets the group receive messages from any number of outboxes |
/// | `#[remember("24h")]` | `Seen<K, V>` | keeps the answer `V` for each idempotency key `K` for this time |
///
/// | option | beside | default | meaning |
/// |---|---|---|---|
/// | `limit = N` | `to`, `run`, a time | 1,000,000 | the number of messages or keys at which commands fail with `Busy` |
/// | `then = Self::method` | `run` | none | is applied exactly once, with an optional `&Ctx`, the message and the function's output |
/// | `otherwise = Self::method` | `then` | none | is applied in place of `then` to a message that is given up or skipped, with an `outbox::GivenUp` in place of the output, and optionally the last error as an `Option<String>` |
/// | the same, on a `KeyedOutbox` | `to` | none | gets each message whose key is unknown or deleted, and each skipped message; takes no error |
/// | `tries = N` | `otherwise` | no limit | the number of failed calls after which a message is given up |
/// | `give_up_after = "…"` | `otherwise` | no limit | the age of a message from which a failed call gives it up |
/// | `backoff = "…"`, `max_backoff = "…"` | `run` | `"50ms"`, `"5s"` | the pause after the first failure, which doubles up to the longest pause; with an `&outbox::NextTry`, the function can name another pause |
/// | `batch = N` | `run` | none | the function takes a `Vec<(EffectKey, T)>`; with `then`, it returns a `Vec` of outputs |
/// | `concurrency = N` | `run` | 1 | the most calls at a time |
/// | `timeout = "…"` | `run` | `"60s"` | the time after which a call is cancelled and retried |
///
/// `to` names a `#[command(inbox)]`, which takes one message and returns nothing.
///
/// The function of `run` takes up to four resources. A `&mosaik::collections::Hold` among them gives it the
/// leader's fencing `token()` and `network()`, and counts towards that limit, as `&Try` and `&NextTry` do.
/// With a `concurrency` above 1, later messages overtake one that is waiting for its retry, until about 1,000
/// messages wait.
///
/// A `#[command(once = field[key])]` does not run for an idempotency key that the `Seen` field has, and returns the first answer. That key
/// is an expression of the borrowed arguments, such as `order.id` or `(customer, request)`. If the key has run with other
/// arguments or in another command, the call fails with `GroupError::KeyReused`.
///
/// With `compare = (account, cents), mismatch = Err(…)`, a known key gets the answer `mismatch` if the command or that
/// expression differs from the first call. The field is then a `Seen<K, Compared<C, V>>`, where `C` is the type of `compare`.
///
/// Changing the expression of the key or of `compare` needs `previous`. Renaming an argument doesn't, unless
/// the key's expression uses it inside a macro such as `format!`.
///
/// # What it makes
///
/// For a state called `Bank`:
/// - `Bank::join` joins as a writer. `Bank::observe` joins as an observer, which never votes.
///   `Bank::group_builder` sets options.
/// - `BankGroup`, the handle, has an async method for each command and query, which returns a
///   `Result<_, GroupError>`. Each command with arguments also gets a `…_many` method. All methods
///   of `mosaik::Group` are available too.
/// - `BankClient`, returned by `Bank::connect`, has the same commands and queries, for a node that
///   should hold no replica.
/// - `BankLocal`, returned by `local()`, answers queries immediately from this node's state.
/// - `BankBatch`, returned by `batch()`, collects up to 12 commands for one log entry. Await the
///   batch to send it.
///
/// A command or query cannot share its name with a method that all handles have, or with another
/// command's `…_many` method.
///
/// `local()` blocks while the member undoes a command that has panicked. While the member loads a snapshot,
/// `local()` reads the previous state. Right after a start there is none, and its queries panic until
/// `when().loaded()` holds. If an undo fails because the member cannot read its snapshot, the member goes offline, and
/// they see the `Default` value until it has a state again.
///
/// [postcard]: https://postcard.jamesmunns.com
#[proc_macro_attribute]
pub fn group(args: TokenStream, item: TokenStream) -> TokenStream {
    let args = args.into();
    let item = item.into();
    let refusal = KEYED
        .refuse_option("per", &args, &item)
        .or_else(|| GROUPS.refuse_attribute(&item));
    refusal.unwrap_or_else(|| group::group(args, item)).into()
}

/// Declares a store, whose collections share one Raft log.
///
/// Place the attribute on a struct whose fields are collections from `mosaik::collections`. The
/// store is registered in the binary, so `mosaik::declarations()` lists it. The struct only
/// describes the store's layout and is never instantiated.
///
/// A collection keeps its place and its stored name for ever. A later release may append fields, and
/// mark a field:
///
/// - `#[collection(name = "orders")]` gives the stored name of a renamed field. The name is `""` for
///   the collection of a newtype, or of a builder such as `Map::builder`.
/// - `#[collection(retired)]` removes the field from the handles. A node with this release comes online
///   only if the collection is empty. After that switch, its types may become `()`, as in `Map<(), ()>`.
///
/// For retiring, a counter counts as empty at zero, and a lock when it is free.
///
/// # Options
///
/// The options are the same as for [`group`](macro@group) on a state, except for `derive` and those
/// that are marked "not for stores" there.
///
/// # What it makes
///
/// For a struct called `Exchange`:
/// - `Exchange::writer` joins as a writer, which may be chosen as a voter. `Exchange::reader` joins
///   as an observer, which never votes. `Exchange::builder` sets options.
/// - `ExchangeWriter` mirrors the struct's fields, with the same names, visibility and
///   documentation. Each field is a handle that reads and writes one collection. The `transaction`
///   method reads and writes several collections atomically. The writer dereferences to the reader.
/// - `ExchangeReader` has the same fields, but read-only. Its `view` method returns an
///   `ExchangeView`, a consistent view of all collections. The reader dereferences to
///   `mosaik::collections::Store`, which has the methods common to all stores.
/// - `ExchangeTransaction` is the argument of the closure passed to `transaction`.
/// - `Exchange::connect`, from the trait `mosaik::collections::Connect`, returns a `Client<Exchange>`. It has the same
///   fields too, but holds no replica, so each read asks a member.
///
/// For a newtype such as `struct Prices(Map<String, u64>);`, no types are generated. The store uses
/// the collection's own writer and reader, as if the name and options were passed to
/// `Map::builder`.
///
/// Other nodes can therefore open such a store by name with `Map::builder`, unless the declaration states a
/// `schema`. Don't mix the two forms on one node.
///
/// # Generic types
///
/// A struct may have type and const parameters and a `where` clause, but no lifetimes. Each
/// instantiation is a separate store, named after its arguments, as with [`stream`](macro@stream).
/// The fields must be valid collections for the arguments in use, but the struct need not declare
/// these bounds.
#[proc_macro_attribute]
pub fn replicated(args: TokenStream, item: TokenStream) -> TokenStream {
    let args = args.into();
    let item = item.into();
    let refusal = GROUPS.refuse_attribute(&item);
    refusal
        .unwrap_or_else(|| replicated::replicated(args, item))
        .into()
}

/// Declares a service: methods that other nodes call.
///
/// Put the attribute on an `impl` block or on a trait, and `#[call]` on each method to offer. A method takes
/// `&self`, optionally `caller: &Caller`, and owned serde values. It returns a serde value, a stream of them,
/// or `Result<impl Stream<Item = T>, E>`.
///
/// # Generated items
///
/// | item | purpose |
/// |---|---|
/// | `serve(self, &network)` | starts a server |
/// | `server_builder(self: Arc<Self>, &network)` | for a shared value, or options at run time |
/// | `VenueClient` | the methods, with `at`, `by_key`, `all`, `with_timeout`, `when`, `is_online` and `explain` |
/// | `VenueClient::new(&network)`, `::builder(&network)` | create a client; an `impl` block also gets `client(&network)` |
/// | `VenueAll` | the result of `all()`, whose methods ask every server |
///
/// A method of yours with the name of a client's method replaces that method. Both clients also have `with_metadata`,
/// `with_all_metadata` and `on_behalf_of`, which `services::WithMetadata` describes.
///
/// # Options of the service
///
/// | option | default | meaning |
/// |---|---|---|
/// | `name = "…"` or a constant | `<package>/<type>` | the name in the catalog |
/// | `timeout = "2s"` | 10 s | the time for a call, or for the first item of a stream |
/// | `fail_fast` | off | without a server, a call fails at once |
/// | `max_concurrent = N` | 1,024 | handlers that run at once |
/// | `max_queued = N` | 4,096 | calls that wait for a handler |
/// | `max_streams = N` | 4,096 | open answer streams |
/// | `max_bytes = N` | 512 MiB | the size of all requests that run or wait |
/// | `max_request = N` | 16 MiB | the size of one request |
/// | `max_hops = N` | 128 | the longest chain of calls from handler to handler |
/// | `handler_timeout = "30s"` | none | the time after which any handler is dropped |
/// | `grace = "5s"` | 5 s | the time that a closing server waits for its calls and streams |
/// | `server_hook = hook`, `client_hook = hook` | | a `services::Hook` around each call; may be repeated |
/// | `require`, `server_require`, `client_require` | | a predicate on the other side's `Entry`, which both sides, the server or the client apply |
/// | `samples("ETH-USD", 8453)` | | further guesses for tracing the types that check their values |
/// | `ticket = validator` | | a ticket that both sides require of each other |
/// | `crate = path` | `::mosaik` | the path of the library |
///
/// # Options of `#[call]`
///
/// | option | meaning |
/// |---|---|
/// | `idempotent` | the call may be repeated, and its handler dropped |
/// | `hedge = "20ms"` | a further server is asked after this time; needs `idempotent` |
/// | `long_poll` | calls may run into their deadline, which is no problem for the node's health |
/// | `refusable` | the method returns `Result<T, CallRefusal>`, and its caller gets `T` |
/// | `timeout = "…"`, `handler_timeout = "…"` | replace the service's options |
/// | `name = "…"` | the name on the wire, by default the method's name |
/// | `schema = "v1"` | a version for types that cannot be traced |
/// | `codec = json` | sends the requests and answers as JSON |
/// | `deny_unknown_arguments` | no effect: a server never takes a call that sets an argument which it lacks |
///
/// Arguments are matched by name, and may have `#[serde(…)]` attributes.
#[proc_macro_attribute]
pub fn service(args: TokenStream, item: TokenStream) -> TokenStream {
    let args = args.into();
    let item = item.into();
    let refusal = SERVICES.refuse_attribute(&item);
    refusal
        .unwrap_or_else(|| service::service(args, item))
        .into()
}

/// Part of the expansions of `stream` and `group`.
#[doc(hidden)]
#[proc_macro_attribute]
pub fn restore_fields(_: TokenStream, item: TokenStream) -> TokenStream {
    let item = common::fields::restore(item.into());
    item.unwrap_or_else(syn::Error::into_compile_error).into()
}
