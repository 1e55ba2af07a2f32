//! Command-line arguments and help texts.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use clap::{
    Arg, ArgAction, Args, Parser, Subcommand,
    builder::{PossibleValuesParser, TypedValueParser as _, UnknownArgumentValueParser},
};
use clap_complete::Shell;
use mosaik_base::{error_text::ErrorText, id::SecretKey};
use mosaik_net::tickets::AccessTicket;
use mosaik_streams as streams;

pub(super) use super::secrets::GroupKey;
use super::{
    backup, data, delete,
    encoding::Encoding,
    keyed,
    networks::{DEFAULT_NETWORK, Served},
    outbox,
    reach::Reach,
    recording,
    secrets::{OperatorSecret, SharedSecret},
    status, steer, topic, ui, units,
    variables::{Credential, VariableOnly, literal, parse_switch},
};
use crate::{
    insight::Doubt,
    network::{
        Start,
        values::{PeerList, parse_access_ticket, parse_secret_key, plain, read_secret},
    },
};

/// How long a node may take to give its status before it counts as silent, unless `--timeout` is given.
const ANSWER_TIME: Duration = Duration::from_secs(2);

const ABOUT: &str = "\
Publishes to, reads from and inspects a mosaik network.

Processes of one user on one machine find each other by themselves, and a network with only a name stays there.
To span machines, set MOSAIK_SHARED_SECRET, or put the random id from `mosaik beacon --new` into MOSAIK_NETWORK.
Without the internet, also give one peer to start from: `mosaik beacon` prints its ticket, `--bootstrap` takes it.";

const EXAMPLES: &str = "\
Examples, each in a terminal of its own:
  mosaik sub logs
  mosaik pub logs < /var/log/syslog
  mosaik peers

Exit codes:
  0    success
  1    failed at run time
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const PUB_EXAMPLES: &str = "\
Examples:
  mosaik pub logs < /var/log/syslog          publish a file, line by line
  tail -f app.log | mosaik pub logs          publish as lines come
  mosaik pub --consumers 2 logs < big.log    wait for two consumers; both get every line
  mosaik pub --encoding latin-1 logs < old.log
                                             publish text that is not UTF-8
  mosaik pub prices < prices.jsonl           publish lines of JSON to consumers that have a type
  mosaik pub --durable trades < trades.jsonl store lines of JSON in a durable topic

Exit codes:
  0    every line reached the requested number of consumers, or was stored by a durable topic
  1    some line did not, or could not be read; standard error names the lines
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const SUB_EXAMPLES: &str = "\
Examples:
  mosaik sub logs                            print lines as they come
  mosaik sub logs | grep --line-buffered ERROR
  mosaik sub --json oracle.price             decode a topic by its producer's schema
  mosaik sub --count 10 logs                 stop after ten messages
  mosaik sub --key ETH --history 1 ticks     the last message of one key, and all later ones
  mosaik sub --state ticks.json ticks        continue after a restart
  mosaik sub --since 2h --to-end trades      the last two hours of a durable topic
  mosaik sub --name audit trades             let a durable topic keep the position

Exit codes:
  0    the count or the end was reached, or the reader closed standard output
  1    failed at run time
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const BEACON_EXAMPLES: &str = "\
Other machines reach a beacon only with `--new`, a random id in MOSAIK_NETWORK, MOSAIK_SHARED_SECRET or `--public`.

Examples:
  mosaik beacon                              print a ticket, and serve until stopped
  mosaik beacon --new                        serve a network with a random id, and print how to join it
  mosaik beacon --bind 0.0.0.0:4000 --bind [::]:4000 --data-dir /var/lib/mosaik
                                             the same ticket after every start
  mosaik beacon --network one --network two  serve two networks
  mosaik sub logs --bootstrap mosaik1…       use it from another machine

Exit codes:
  0    stopped by Ctrl-C or SIGTERM
  1    failed at run time
  2    invalid arguments";

const PEERS_EXAMPLES: &str = "\
Examples:
  mosaik peers                               list the live peers
  mosaik peers --json | jq -r .peer          only the ids
  mosaik peers --watch                       print changes until stopped
  mosaik peers --wait 10s --bootstrap mosaik1…

Exit codes:
  0    success, also when no peer is found
  1    failed at run time
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[cfg(feature = "dht")]
const DHT_EXAMPLES: &str = "\
Give the network's secret in MOSAIK_SHARED_SECRET, its random id in MOSAIK_NETWORK, or `--public`.

Examples:
  mosaik dht --network my-app                list the peers that others find in the DHT
  mosaik dht --network my-app --dht-bootstrap 10.0.0.7:6881
                                             the same in a DHT of your own

Exit codes:
  0    success, also when nothing is published
  1    the DHT does not answer
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const GROUPS_EXAMPLES: &str = "\
Examples:
  mosaik groups                              list the groups, and how each is doing
  mosaik groups --json | jq -r 'select(.online | not) | .group'
                                             the names of the groups that are not online

Exit codes:
  0    success, also when there is no group
  1    failed at run time
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const GROUP_EXAMPLES: &str = "\
Examples:
  mosaik group show orders                   print the report of each member
  mosaik group wait orders --timeout 1m      wait until its members have caught up, and show how far they are
  mosaik group transfer orders               move its lead to another voter
  mosaik group remove orders 5c3f            retire a voter
  mosaik group recover orders --at 5c3f…     restart it from that member's replica, after its quorum was lost
  mosaik group end orders --charter 6a28…    of two charters, end this one
  mosaik group resume orders --charter 6a28… resume a charter that has ended
  mosaik group export orders orders.export   write its state to a file
  mosaik group import orders orders.export   load that state into a newly founded group
  mosaik group pause orders                  make its timers, leader tasks and outboxes wait
  mosaik group log orders                    print who has called which command, and when
  mosaik group timers orders --limit 20      list the timers that fire next
  mosaik group upgrade orders                switch to the new types that all members run

Exit codes:
  0    success
  1    failed at run time; standard error says why
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const SCHEMA_EXAMPLES: &str = "\
Examples:
  mosaik schema orders                       print the types of a group or a topic
  mosaik schema diff old.schemas new.schemas check a deployment

Exit codes:
  0    success
  1    failed at run time, or the programs do not fit
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  source <(mosaik completions bash)          in ~/.bashrc
  source <(mosaik completions zsh)           in ~/.zshrc, after `compinit`
  mosaik completions fish | source           in ~/.config/fish/config.fish

Exit codes:
  0    success
  1    failed at run time
  2    invalid arguments";

/// The command line.
#[derive(Debug, Parser)]
#[command(name = "mosaik", version, about = ABOUT, after_help = EXAMPLES)]
#[command(arg = removed_readable())]
pub(super) struct Cli {
    #[command(subcommand)]
    pub(super) command: Command,
}

/// Rejects `--readable` with an error that says why, because scripts may still pass it.
fn removed_readable() -> Arg {
    let tip = "values are readable by default now, so remove this option";
    Arg::new("readable")
        .long("readable")
        .action(ArgAction::SetTrue)
        .value_parser(UnknownArgumentValueParser::suggest(tip))
        .global(true)
        .hide(true)
}

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Publish standard input, each line as one message of type `String`, or as JSON to a durable topic
    #[command(name = "pub", after_help = PUB_EXAMPLES)]
    Publish(Publish),
    /// Print the messages of a topic, one a line
    #[command(name = "sub", after_help = SUB_EXAMPLES)]
    Subscribe(Subscribe),
    /// Run a bootstrap peer for any application of a network
    #[command(after_help = BEACON_EXAMPLES)]
    Beacon(Beacon),
    /// List the peers of a network: addresses, tags, topics, round-trip times
    #[command(after_help = PEERS_EXAMPLES)]
    Peers(Peers),
    /// Show what is published for a network in the DHT, through which its nodes find each other
    #[cfg(feature = "dht")]
    #[command(after_help = DHT_EXAMPLES)]
    Dht(Dht),
    /// List the groups of a network, and how each is doing
    #[command(after_help = GROUPS_EXAMPLES)]
    Groups(Groups),
    /// Manage one group
    #[command(subcommand, after_help = GROUP_EXAMPLES)]
    Group(Group),
    /// Print the types of a topic, group, store or service, or compare two programs
    #[command(after_help = SCHEMA_EXAMPLES)]
    Schema(Schema),
    #[command(flatten)]
    Status(status::Command),
    #[command(flatten)]
    Ui(ui::Command),
    #[command(flatten)]
    Data(data::Command),
    #[command(flatten)]
    Steer(steer::Command),
    /// Erase a group, store, durable topic or keyed group that no program runs any more
    #[command(after_help = delete::EXAMPLES)]
    Delete(delete::Command),
    #[command(flatten)]
    Backup(backup::Command),
    /// List the outboxes of groups, and mend one that is stuck
    #[command(subcommand, after_help = outbox::EXAMPLES)]
    Outbox(outbox::Command),
    /// Inspect durable topics, and manage their limits, consumers, dead letters and files
    #[command(subcommand, after_help = topic::EXAMPLES)]
    Topic(topic::Command),
    /// List, create, delete, move and balance the keys of a keyed group
    #[command(subcommand, after_help = keyed::EXAMPLES)]
    Keyed(keyed::Command),
    /// Print the script that completes this command in a shell
    #[command(after_help = COMPLETIONS_EXAMPLES)]
    Completions(Completions),
}

#[derive(Debug, Subcommand)]
pub(super) enum Group {
    /// Print the full report of each member of a group
    #[command(after_help = GROUP_EXAMPLES)]
    Show(Show),
    /// Wait until all members of a group have caught up, and show how far each is
    #[command(after_help = GROUP_EXAMPLES)]
    Wait(Wait),
    /// Found the group again from the latest surviving log, after the quorum was lost
    #[command(after_help = GROUP_EXAMPLES)]
    Recover(Recover),
    /// End one of several charters of a group
    #[command(after_help = GROUP_EXAMPLES)]
    End(End),
    /// Resume a charter that has ended
    #[command(after_help = GROUP_EXAMPLES)]
    Resume(Resume),
    /// Write the state of a group to a file, as a member has it
    #[command(after_help = GROUP_EXAMPLES)]
    Export(Export),
    /// Import a group's state from a file that `export` wrote
    #[command(after_help = GROUP_EXAMPLES)]
    Import(Import),
    /// Switch a group to the newer types of its members, or hold that switch back
    #[command(after_help = GROUP_EXAMPLES)]
    Upgrade(Upgrade),
    /// Compare the states of all members of a group, and fail if they differ
    #[command(after_help = GROUP_EXAMPLES)]
    Verify(Verify),
    /// Copy the state of one member to all other members, if no member can reproduce an entry
    #[command(after_help = GROUP_EXAMPLES)]
    Repair(Repair),
    /// Take deleted and expired data off the disks of all members now, and shrink their files
    #[command(after_help = GROUP_EXAMPLES)]
    Compact(Compact),
    /// Make the timers, leader tasks and outboxes of a group wait; its commands and queries still run
    #[command(after_help = GROUP_EXAMPLES)]
    Pause(Pause),
    /// Let the timers, leader tasks and outboxes of a paused group continue
    #[command(after_help = GROUP_EXAMPLES)]
    Unpause(Pause),
    /// List the pending timers of a group, in the order in which they fire
    #[command(after_help = GROUP_EXAMPLES)]
    Timers(Timers),
    #[command(flatten)]
    Recording(recording::Command),
    #[command(flatten)]
    Steer(steer::GroupCommand),
}

#[derive(Debug, Args)]
pub(super) struct Publish {
    /// Name of the topic, up to 256 bytes without control characters
    #[arg(value_parser = parse_topic)]
    pub(super) topic: String,
    /// Consumers to wait for at the start, and that every line must arrive at
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = parse_count)]
    pub(super) consumers: usize,
    /// How long to wait for the first consumers, such as `30s`; no limit by default
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(super) wait: Option<Duration>,
    /// How long to hold lines that no consumer takes, once publishing has begun, before giving up
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_duration)]
    pub(super) timeout: Duration,
    /// Encoding of the lines, unless a byte-order mark says which it is
    #[arg(
        long,
        value_name = "NAME",
        default_value = "utf-8",
        value_parser = PossibleValuesParser::new(Encoding::NAMES).map(|name| Encoding::named(&name))
    )]
    pub(super) encoding: Encoding,
    /// Publish each line as a message of type `Vec<u8>`, whatever its bytes are
    #[arg(long, conflicts_with = "encoding")]
    pub(super) bytes: bool,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
    #[command(flatten)]
    pub(super) durable: topic::publish::Storing,
}

#[derive(Debug, Args)]
pub(super) struct Subscribe {
    /// Name of the topic, up to 256 bytes without control characters
    #[arg(value_parser = parse_topic)]
    pub(super) topic: String,
    /// Print every message as JSON, strings too
    #[arg(long)]
    pub(super) json: bool,
    /// Print messages that are bytes as they are, not as JSON
    #[arg(long, conflicts_with = "json")]
    pub(super) bytes: bool,
    /// Exit after N messages
    #[arg(long, value_name = "N")]
    pub(super) count: Option<u64>,
    /// Print at most N past messages of each producer and key; all of the topic's history unless given
    #[arg(long, value_name = "N")]
    pub(super) history: Option<usize>,
    /// Print only the messages with this key; may be repeated
    #[arg(long = "key", value_name = "KEY")]
    pub(super) keys: Vec<String>,
    /// Read passively: producers do not count this consumer, so it makes none of them start to send
    #[arg(long)]
    pub(super) passive: bool,
    /// File that keeps the position, so that the next run continues where this one stops
    #[arg(long, value_name = "FILE")]
    pub(super) state: Option<PathBuf>,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
    #[command(flatten)]
    pub(super) durable: topic::subscribe::Reading,
}

#[derive(Debug, Args)]
pub(super) struct Beacon {
    #[command(flatten)]
    pub(super) served: Served,
    #[arg(skip)]
    pub(super) doubts: Vec<Doubt>,
    /// Directory that keeps the secret key, and with it the id, across restarts
    #[arg(long, value_name = "DIR")]
    pub(super) data_dir: Option<PathBuf>,
    /// Do not say how to add machines to a network that has only a name
    #[arg(long)]
    pub(super) one_machine: bool,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Peers {
    /// How long to search, such as `2s`; by default until nothing changes for a second, at most 5 s
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with = "watch")]
    pub(super) wait: Option<Duration>,
    /// Print one JSON object a line
    #[arg(long)]
    pub(super) json: bool,
    /// Keep running and print every change
    #[arg(long)]
    pub(super) watch: bool,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[cfg(feature = "dht")]
#[derive(Debug, Args)]
pub(super) struct Dht {
    /// Print one JSON object a line
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) shared_secret: SharedSecret,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) nodes: DhtNodes,
    /// The network has only a name, and is open to anybody who knows it
    #[arg(long, env = "MOSAIK_PUBLIC", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) public: bool,
    /// Do not use the public DHT
    #[arg(long, env = "MOSAIK_OFFLINE", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) offline: bool,
    /// Same as `--offline`
    #[arg(long, env = "MOSAIK_NO_DHT", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) no_dht: bool,
    /// Log to standard error, `-vv` for more; without it RUST_LOG decides, else warnings only
    #[arg(short, long, action = ArgAction::Count)]
    pub(super) verbose: u8,
}

#[cfg(feature = "dht")]
#[derive(Debug, Args)]
pub(super) struct DhtNodes {
    /// Node of a DHT of your own to start from, as `host:port`, in place of the public ones; may be repeated, or
    /// separated by commas
    #[arg(long, value_name = "ADDR", env = "MOSAIK_DHT_BOOTSTRAP")]
    dht_bootstrap: Vec<String>,
}

#[cfg(feature = "dht")]
impl DhtNodes {
    pub(super) fn given(&self) -> Option<Vec<String>> {
        let nodes = self.dht_bootstrap.iter();
        let nodes = nodes.flat_map(|text| crate::network::values::list(text));
        // Empty quotes must not turn a private DHT into the public one.
        let is_given =
            (self.dht_bootstrap.concat()).contains(|c: char| c != ',' && !c.is_whitespace());
        is_given.then(|| nodes.map(ToOwned::to_owned).collect())
    }
}

#[derive(Debug, Args)]
pub(super) struct Groups {
    /// How long to search, such as `2s`; by default until nothing changes for a second, at most 5 s
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(super) wait: Option<Duration>,
    /// Print one JSON object a line
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Show {
    /// Name of the group
    pub(super) group: String,
    /// Print a JSON object
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Wait {
    /// Name of the group; a keyed group stands for its directory and all keys
    pub(super) group: String,
    /// How long the command may take before it fails, such as `1m`; no limit by default
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    pub(super) timeout: Option<Duration>,
    /// Print a JSON object once all have caught up
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Timers {
    /// Name of the group
    pub(super) group: String,
    /// List only the timers of this method
    pub(super) method: Option<String>,
    /// List only the first N timers
    #[arg(long, value_name = "N")]
    pub(super) limit: Option<usize>,
    /// Print one JSON object for each timer
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Verify {
    /// Name of the group or store; a keyed group stands for its directory and all keys
    pub(super) group: String,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Compact {
    /// Name of the group or store, or `topic:NAME`; a keyed group stands for its directory and all keys
    pub(super) group: String,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Pause {
    /// Name of the group, or `topic:NAME`; a keyed group stands for its directory and all keys that exist
    pub(super) group: String,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Repair {
    /// Name of the group or store
    pub(super) group: String,
    /// Name or id of the member whose state is right, as `mosaik group verify` prints it
    #[arg(long, value_name = "PEER")]
    pub(super) from: String,
    /// Accept a state that does not fit the finished effects, and run all effects in its outboxes
    #[arg(long)]
    pub(super) run_effects: bool,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) survey: SurveyOptions,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Recover {
    /// Name of the group
    pub(super) group: String,
    /// Name or id of the surviving member to ask, as `mosaik group show` prints it
    #[arg(long, value_name = "PEER")]
    pub(super) at: String,
    #[command(flatten)]
    pub(super) key: GroupKey,
    /// Confirm the recovery, which loses the commands that no running member has. A majority that is
    /// only unreachable keeps running: you must then end one of the two clusters, and lose its writes
    #[arg(long)]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) survey: SurveyOptions,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct End {
    /// Name of the group
    pub(super) group: String,
    /// Id or id prefix of the charter to end, as `mosaik groups` prints it
    #[arg(long, value_name = "ID", value_parser = parse_charter)]
    pub(super) charter: String,
    #[command(flatten)]
    pub(super) key: GroupKey,
    /// Confirm: a charter without a quorum is erased from the members that answer
    #[arg(long)]
    pub(super) yes: bool,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Resume {
    /// Name of the group
    pub(super) group: String,
    /// Id or id prefix of the charter to resume, as `mosaik groups` prints it
    #[arg(long, value_name = "ID", value_parser = parse_charter)]
    pub(super) charter: String,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Export {
    /// Name of the group
    pub(super) group: String,
    /// File to write; an existing file is replaced once the export is complete
    pub(super) file: PathBuf,
    /// Name or id of the member to export from; by default the most up-to-date member that a majority
    /// recognizes
    #[arg(long, value_name = "PEER")]
    pub(super) at: Option<String>,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) survey: SurveyOptions,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Import {
    /// Name of the group; must match the name in the file
    pub(super) group: String,
    /// File that `mosaik group export` wrote
    pub(super) file: PathBuf,
    /// Name or id of the member to send the state to; by default any online member, waiting up to 30 s
    /// for one
    #[arg(long, value_name = "PEER")]
    pub(super) at: Option<String>,
    /// Import even if the group has already accepted commands; its current state is saved, and then discarded
    #[arg(long)]
    pub(super) replace: bool,
    #[command(flatten)]
    pub(super) saving: super::replace::Saving,
    /// Pause the group with the import, so that no timer, leader task or outbox runs before `mosaik group unpause`
    #[arg(long)]
    pub(super) paused: bool,
    /// Print a JSON object
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) survey: SurveyOptions,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
pub(super) struct Upgrade {
    /// Name of the group or store; a keyed group stands for all keys
    pub(super) group: String,
    /// Hold the switch back, so that the older program can still return
    #[arg(long)]
    pub(super) hold: bool,
    /// End a hold; the group then switches automatically
    #[arg(long, conflicts_with = "hold")]
    pub(super) release: bool,
    #[command(flatten)]
    pub(super) key: GroupKey,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub(super) struct Schema {
    #[command(subcommand)]
    pub(super) action: Option<SchemaAction>,
    /// Name of a topic, group or store
    #[arg(required = true)]
    pub(super) subject: Option<String>,
    /// Also list the methods of a group, with the names of their arguments
    #[arg(long)]
    pub(super) arguments: bool,
    #[command(flatten)]
    pub(super) network: NetworkName,
    #[command(flatten)]
    pub(super) node: Node,
}

#[derive(Debug, Subcommand)]
pub(super) enum SchemaAction {
    /// Say whether a program can replace the deployed program node by node
    #[command(after_help = SCHEMA_EXAMPLES)]
    Diff {
        /// File with the `ProgramSchemas` of the deployed program
        deployed: PathBuf,
        /// File with the `ProgramSchemas` of the next program
        next: PathBuf,
        /// A declared name, `service.method` or unused `group.command` that the next program drops on purpose; may be repeated
        #[arg(long, value_name = "NAME")]
        dropping: Vec<String>,
        /// A field or type that accepts other values on purpose, a new variant in a service's types, or a struct that
        /// replaces an optional field; may be repeated
        #[arg(long, value_name = "LEAF")]
        accepting: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(super) struct Completions {
    /// Shell to print the script for
    pub(super) shell: Shell,
}

#[derive(Debug, Args)]
pub(super) struct NetworkName {
    /// Name or id of the network. A random id admits whoever reads it, so give that in the variable
    #[arg(
        long = "network",
        value_name = "NAME",
        env = "MOSAIK_NETWORK",
        hide_env_values = true,
        default_value = DEFAULT_NETWORK
    )]
    pub(super) name: String,
}

/// The `--timeout` of a command that has no other use for that option than its survey of the nodes.
#[derive(Debug, Args)]
pub(super) struct SurveyOptions {
    /// How long to wait for each node's status, such as `5s` [default: 2s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

impl SurveyOptions {
    pub(super) fn answer_time(&self) -> Duration {
        self.timeout.unwrap_or(ANSWER_TIME)
    }
}

/// The time for each node's status in a command whose `--timeout` also limits other waits.
///
/// Scripts give such a command a tiny timeout in order to fail at once, for example on a missing group. That must not
/// silence the healthy nodes, whose statuses hold names and the reports of outboxes. So the option only raises this time.
pub(super) fn raised_answer_time(timeout: Option<Duration>) -> Duration {
    timeout.map_or(ANSWER_TIME, |timeout| timeout.max(ANSWER_TIME))
}

/// Options of every command that runs a node.
#[derive(Debug, Args)]
pub(super) struct Node {
    /// Peers to start from: tickets (`mosaik1…`), `id@ip:port`, ids, or hosts as `name:port`; may be repeated, or separated
    /// by commas
    #[arg(long, value_name = "PEER", env = "MOSAIK_BOOTSTRAP")]
    bootstrap: Vec<PeerList>,
    /// Open a network that has only a name to anybody who knows that name; without it, such a network stays on this machine
    #[arg(long, env = "MOSAIK_PUBLIC", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) public: bool,
    /// Use nothing outside the local networks: no relay, no DNS, no DHT
    #[arg(long, env = "MOSAIK_OFFLINE", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) offline: bool,
    /// Do not search or announce in the DHT
    #[cfg(feature = "dht")]
    #[arg(long, env = "MOSAIK_NO_DHT", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) no_dht: bool,
    #[cfg(feature = "dht")]
    #[command(flatten)]
    pub(super) dht: DhtNodes,
    /// Do not search or announce on the local network by multicast
    #[cfg(feature = "lan")]
    #[arg(long, env = "MOSAIK_NO_LAN", action = ArgAction::SetTrue, value_parser = parse_switch)]
    pub(super) no_lan: bool,
    /// Socket address to bind, such as `0.0.0.0:4000`; may be repeated: `[::]:4000` is the same for IPv6. Unless given, any port
    /// on all interfaces, or on loopback if the network stays on this machine.
    /// With several networks, each takes the port after that of the one before
    #[arg(long, value_name = "ADDR")]
    pub(super) bind: Vec<SocketAddr>,
    #[command(flatten)]
    pub(super) reach: Reach,
    /// Tag to carry; may be repeated
    #[arg(long = "tag", value_name = "TAG")]
    pub(super) tags: Vec<String>,
    #[command(flatten)]
    pub(super) shared_secret: SharedSecret,
    #[arg(long = "also-accept-secret", hide = true, allow_hyphen_values = true, env = "MOSAIK_ALSO_ACCEPT_SECRET", value_parser = VariableOnly(literal))]
    pub(super) also_accepted: Option<String>,
    /// File with another accepted secret, for use while the shared secret is rotated; may be repeated; or set
    /// `MOSAIK_ALSO_ACCEPT_SECRET`
    #[arg(long = "also-accept-secret-file", value_name = "FILE", env = "MOSAIK_ALSO_ACCEPT_SECRET_FILE", hide_env_values = true, value_parser = Credential(read_secret))]
    pub(super) also_accepted_files: Vec<String>,
    #[command(flatten)]
    pub(super) operator_secret: OperatorSecret,
    #[arg(long, hide = true, allow_hyphen_values = true, env = "MOSAIK_SECRET_KEY", value_parser = VariableOnly(parse_secret_key))]
    pub(super) secret_key: Option<SecretKey>,
    /// File with the secret key of this node, 64 hexadecimal digits, so that it has the same id each time; or set
    /// `MOSAIK_SECRET_KEY`. A fresh key unless given
    #[arg(long, value_name = "FILE", env = "MOSAIK_SECRET_KEY_FILE", hide_env_values = true, value_parser = Credential::<SecretKey>(|path| parse_secret_key(&read_secret(path)?)))]
    pub(super) secret_key_file: Option<SecretKey>,
    #[arg(long, hide = true, allow_hyphen_values = true, env = "MOSAIK_ACCESS_TICKET", value_parser = VariableOnly::<AccessTicket>(|text| parse_access_ticket(plain(text))))]
    pub(super) access_ticket: Option<AccessTicket>,
    /// File with an access ticket, for groups that ask for one: a JSON Web Token, or `CLASS=TICKET`; may be repeated; or set
    /// `MOSAIK_ACCESS_TICKET`
    #[arg(long = "access-ticket-file", value_name = "FILE", env = "MOSAIK_ACCESS_TICKET_FILE", hide_env_values = true, value_parser = Credential::<AccessTicket>(|path| parse_access_ticket(&read_secret(path)?)))]
    pub(super) access_ticket_files: Vec<AccessTicket>,
    /// Log to standard error, `-vv` for more; without it RUST_LOG decides, else warnings only
    #[arg(short, long, action = ArgAction::Count)]
    pub(super) verbose: u8,
}

impl Node {
    pub(super) fn bootstrap(&self) -> impl Iterator<Item = &Start> {
        self.bootstrap.iter().flat_map(|list| &list.0)
    }
}

impl Command {
    pub(super) fn verbosity(&self) -> u8 {
        match self {
            Self::Publish(args) => args.node.verbose,
            Self::Subscribe(args) => args.node.verbose,
            Self::Beacon(args) => args.node.verbose,
            Self::Peers(args) => args.node.verbose,
            #[cfg(feature = "dht")]
            Self::Dht(args) => args.verbose,
            Self::Groups(args) => args.node.verbose,
            Self::Group(Group::Show(args)) => args.node.verbose,
            Self::Group(Group::Wait(args)) => args.node.verbose,
            Self::Group(Group::End(args)) => args.node.verbose,
            Self::Group(Group::Resume(args)) => args.node.verbose,
            Self::Group(Group::Recover(args)) => args.node.verbose,
            Self::Group(Group::Export(args)) => args.node.verbose,
            Self::Group(Group::Import(args)) => args.node.verbose,
            Self::Group(Group::Upgrade(args)) => args.node.verbose,
            Self::Group(Group::Compact(args)) => args.node.verbose,
            Self::Group(Group::Verify(args)) => args.node.verbose,
            Self::Group(Group::Pause(args) | Group::Unpause(args)) => args.node.verbose,
            Self::Group(Group::Timers(args)) => args.node.verbose,
            Self::Group(Group::Repair(args)) => args.node.verbose,
            Self::Schema(args) => args.node.verbose,
            Self::Status(command) => command.verbosity(),
            Self::Ui(command) => command.verbosity(),
            Self::Data(command) => command.verbosity(),
            Self::Steer(command) => command.verbosity(),
            Self::Delete(command) => command.verbosity(),
            Self::Outbox(command) => command.verbosity(),
            Self::Keyed(command) => command.verbosity(),
            Self::Topic(command) => command.verbosity(),
            Self::Backup(command) => command.verbosity(),
            Self::Group(Group::Recording(command)) => command.verbosity(),
            Self::Group(Group::Steer(command)) => command.verbosity(),
            Self::Completions(_) => 0,
        }
    }
}

fn parse_topic(text: &str) -> Result<String, ErrorText> {
    streams::check_name(text)?;
    Ok(text.into())
}

/// Parses a charter id or a prefix of one.
pub(super) fn parse_charter(text: &str) -> Result<String, ErrorText> {
    let digits = text.bytes().all(|digit| digit.is_ascii_hexdigit());
    match digits && (4..=32).contains(&text.len()) {
        true => Ok(text.into()),
        false => Err("give 4 to 32 hexadecimal digits".into()),
    }
}

pub(super) fn parse_count(text: &str) -> Result<usize, ErrorText> {
    match text.parse() {
        Ok(0) | Err(_) => Err("give a number, at least 1".into()),
        Ok(count) => Ok(count),
    }
}

/// Parses a time to wait, such as `1.5s`, `250ms` or `2m`. A number without a unit counts seconds.
pub(super) fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let has_unit = text.ends_with(|c: char| c.is_ascii_alphabetic());
    let duration = if has_unit {
        units::duration(text)
    } else {
        units::duration(&format!("{text}s"))
    };
    duration.ok_or("give a time as `500ms`, `2s`, `1m` or `1h`")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn invalid_topic_names_are_rejected() {
        let long = "x".repeat(257);
        for topic in ["", "a\nb", &long] {
            for command in ["pub", "sub"] {
                let error = Cli::try_parse_from(["mosaik", command, topic]).unwrap_err();
                assert_eq!(error.exit_code(), 2, "{error}");
                assert!(error.to_string().contains("the topic's name"), "{error}");
            }
        }
        Cli::try_parse_from(["mosaik", "pub", &long[..256]]).unwrap();
    }

    #[test]
    fn bytes_conflicts_with_encoding_and_json() {
        let parse = |args: &[&str]| Cli::try_parse_from([&["mosaik"], args].concat());
        for wrong in [
            &["pub", "logs", "--bytes", "--encoding", "utf-8"][..],
            &["pub", "logs", "--encoding", "ebcdic"],
            &["sub", "logs", "--bytes", "--json"],
        ] {
            assert_eq!(parse(wrong).unwrap_err().exit_code(), 2, "{wrong:?}");
        }
        let encoding = |args: &[&str]| match parse(args).unwrap().command {
            Command::Publish(publish) => publish.encoding,
            other => panic!("{other:?}"),
        };
        assert_eq!(encoding(&["pub", "logs", "--bytes"]), Encoding::Utf8);
        let named = |name| encoding(&["pub", "logs", "--encoding", name]);
        let all = [Encoding::Utf8, Encoding::Utf16, Encoding::Latin1];
        assert_eq!(Encoding::NAMES.map(named), all);
    }

    #[test]
    fn durations_have_units() {
        let millis = |text| parse_duration(text).map(|time| time.as_millis());
        assert_eq!(millis("250ms"), Ok(250));
        assert_eq!(millis("1.5s"), Ok(1500));
        assert_eq!(millis("2"), Ok(2000));
        assert_eq!(millis("2m"), Ok(120_000));
        assert_eq!(millis("0.5"), Ok(500));
        assert_eq!(millis("1d"), Ok(86_400_000));
        for bad in ["", "s", "-1s", "1 day", "NaN"] {
            assert!(millis(bad).is_err(), "{bad:?}");
        }
    }
}
