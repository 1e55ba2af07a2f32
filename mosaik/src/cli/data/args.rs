//! The arguments and help texts of `mosaik get`, `put`, `remove`, `call` and `follow`.

use std::time::Duration;

use clap::{Args, Subcommand};
use mosaik_base::error_text::ErrorText;
use mosaik_services::Metadata;

use crate::{
    cli::{
        args::{GroupKey, parse_duration, raised_answer_time},
        variables::Credential,
        watcher::Watcher,
    },
    network::values::read_secret,
};

const GET_EXAMPLES: &str = "\
Examples:
  mosaik get prices                          all items of a collection, one on each line
  mosaik get prices ETH                      the value of one key
  mosaik get shop.stock --watch              a field of a store, and then its changes
  mosaik get flags --watch --prefix eu/      only the keys that begin with `eu/`
  mosaik get flags --watch --after start     with cursors, from which a later watch resumes
  mosaik get shop.nightly                    the holder of a lock

Exit codes:
  0    success, or the reader closed standard output
  1    failed at run time, or the collection lacks the key
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const WRITE_EXAMPLES: &str = "\
Examples:
  mosaik put shop.stock figs 3               a key of a map, or an index of a `Vec`, and its value
  mosaik put shop.motto hello                set a cell or a counter, add to a set, or append to a `Vec`
  mosaik put shop.jobs sweep true 3          a key of a queue, its value and its priority
  mosaik remove shop.stock figs              print whether the item was there
  mosaik remove shop.motto                   empty a cell

Exit codes:
  0    success
  1    the JSON does not fit, the write failed, or its outcome is unknown
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const CALL_EXAMPLES: &str = "\
Examples:
  mosaik schema pricing                      list the methods and their types
  mosaik call pricing quote '\"ETH\"' 3        call a service
  mosaik call bank balance '\"ada\"'           ask a group
  mosaik call --write bank deposit '\"ada\"' 5 send a command

Exit codes:
  0    success, or the reader closed standard output
  1    the JSON does not fit, the method returned `Err`, the call failed, or its outcome is unknown
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const FOLLOW_EXAMPLES: &str = "\
Examples:
  mosaik follow bank                         print events as they come
  mosaik follow bank --state                 print the state, and then the events after it
  mosaik follow bank --after 1200 --count 10 ten events after a version

Exit codes:
  0    the count was reached, or the reader closed standard output
  1    failed at run time
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, Subcommand)]
pub(in crate::cli) enum Command {
    /// Print a collection as JSON
    #[command(after_help = GET_EXAMPLES)]
    Get(Get),
    /// Write one item of a collection
    #[command(after_help = WRITE_EXAMPLES)]
    Put(Put),
    /// Remove one item of a collection
    #[command(after_help = WRITE_EXAMPLES)]
    Remove(Remove),
    /// Call a method of a service, or a query or command of a group
    #[command(after_help = CALL_EXAMPLES)]
    Call(Call),
    /// Print the events of a group as JSON
    #[command(after_help = FOLLOW_EXAMPLES)]
    Follow(Follow),
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Get {
    /// Name of a collection or a store, or of a store's field after a dot
    #[arg(value_name = "STORE[.FIELD]")]
    pub(super) store: String,
    /// Key or index as JSON; a string needs no quotes
    #[arg(value_name = "KEY", allow_negative_numbers = true)]
    pub(super) item: Option<String>,
    /// Print the contents as changes, and then each further change
    #[arg(long)]
    pub(super) watch: bool,
    /// Watch only the keys of a `SortedMap` that begin with this text
    #[arg(long, value_name = "TEXT", requires = "watch", conflicts_with_all = ["item", "from", "to"])]
    pub(super) prefix: Option<String>,
    /// Watch the keys of a `SortedMap` from this one on
    #[arg(
        long,
        value_name = "KEY",
        requires = "watch",
        conflicts_with = "item",
        allow_negative_numbers = true
    )]
    pub(super) from: Option<String>,
    /// Watch the keys of a `SortedMap` before this one
    #[arg(
        long,
        value_name = "KEY",
        requires = "watch",
        conflicts_with = "item",
        allow_negative_numbers = true
    )]
    pub(super) to: Option<String>,
    /// Resume the watch after a cursor, and print a cursor with each change; begin with `start`
    #[arg(long, value_name = "CURSOR", requires = "watch")]
    pub(super) after: Option<String>,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Put {
    /// Name of a collection, or of a store and its field
    #[arg(value_name = "STORE[.FIELD]")]
    pub(super) store: String,
    /// Key or index, value and priority, as far as the collection has them; a string needs no quotes
    #[arg(value_name = "JSON", required = true, allow_negative_numbers = true)]
    pub(super) parts: Vec<String>,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Remove {
    /// Name of a collection, or of a store and its field
    #[arg(value_name = "STORE[.FIELD]")]
    pub(super) store: String,
    /// Key or index as JSON; a string needs no quotes
    #[arg(value_name = "KEY", allow_negative_numbers = true)]
    pub(super) item: Option<String>,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Call {
    /// Name of the service or the group
    #[arg(value_name = "NAME")]
    pub(super) subject: String,
    /// Name of the method; a hand-written state machine has `query` and `command`
    pub(super) method: String,
    /// One JSON value for each argument, or one object with their names
    #[arg(value_name = "JSON", allow_negative_numbers = true)]
    pub(super) arguments: Vec<String>,
    /// Send a command, which changes the group's state
    #[arg(long)]
    pub(super) write: bool,
    /// Name, id or id prefix of the node that must serve a service's call
    #[arg(long, value_name = "NODE", conflicts_with = "write")]
    pub(super) at: Option<String>,
    /// Metadata for a service's call; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = Credential(parse_metadata), conflicts_with = "write")]
    metadata: Vec<Metadata>,
    /// Metadata whose value is in a file, such as a token; may be repeated
    #[arg(long, value_name = "KEY=FILE", value_parser = Credential(read_metadata), conflicts_with = "write")]
    metadata_file: Vec<Metadata>,
    #[command(flatten)]
    pub(super) common: Common,
}

impl Call {
    pub(super) fn metadata(&self) -> anyhow::Result<Metadata> {
        let mut all = Metadata::new();
        for (key, value) in self
            .metadata
            .iter()
            .chain(&self.metadata_file)
            .flat_map(Metadata::iter)
        {
            anyhow::ensure!(
                all.get(key).is_none(),
                "the metadata `{key}` is given twice"
            );
            all.insert(key, value);
        }
        Ok(all)
    }
}

fn parse_metadata(entry: &str) -> Result<Metadata, ErrorText> {
    Ok(Metadata::from_iter([split_entry(entry)?]))
}

fn read_metadata(entry: &str) -> Result<Metadata, ErrorText> {
    let (key, file) = split_entry(entry)?;
    Ok(Metadata::from_iter([(key, read_secret(file)?)]))
}

fn split_entry(entry: &str) -> Result<(&str, &str), &'static str> {
    let parts = entry.split_once('=').filter(|(key, _)| !key.is_empty());
    parts.ok_or("expected a key and `=`")
}

#[derive(Debug, Args)]
pub(in crate::cli) struct Follow {
    /// Name of the group
    pub(super) group: String,
    /// Print the state first, and again after each gap
    #[arg(long)]
    pub(super) state: bool,
    /// Begin after this version; by default after the current version
    #[arg(long, value_name = "VERSION", conflicts_with = "state")]
    pub(super) after: Option<u64>,
    /// Stop after this number of events
    #[arg(long, value_name = "N")]
    pub(super) count: Option<u64>,
    #[command(flatten)]
    pub(super) common: Common,
}

#[derive(Debug, Args)]
pub(super) struct Common {
    /// Print each value on one line, also on a terminal
    #[arg(long)]
    pub(super) json: bool,
    /// Time to wait for a connection and for each answer [default: 10s], and for each node's status [default and minimum: 2s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) watcher: Watcher,
}

impl Common {
    /// How long to wait for a connection, and for each answer.
    pub(super) fn timeout(&self) -> Duration {
        self.timeout.unwrap_or(Duration::from_secs(10))
    }

    /// How long a survey waits for each node's status.
    pub(super) fn answer_time(&self) -> Duration {
        raised_answer_time(self.timeout)
    }
}
