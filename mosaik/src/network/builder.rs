//! Node configuration and startup.

use std::{
    collections::BTreeSet,
    io,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures::future::BoxFuture;
use mosaik_base::{
    id::{NetworkId, ParseAddrError, PeerAddr, SecretKey, SecretText},
    rt::{self, Tasks},
    status::MAX_ZONE,
};
#[cfg(feature = "tdx")]
use mosaik_net::tickets::tdx::{Attester, TdxError};
#[cfg(any(test, feature = "sim"))]
use mosaik_net::transport::memory::Fabric;
use mosaik_net::{
    declare::{self, ConflictError},
    discovery::{self, Discovery, EntryError},
    mesh::Mesh,
    tickets::AccessTicket,
    transport::{
        Alpn, BindError, CarrierConfig, Config, Endpoint, Identity, Pool, Reach, parse_authorities,
        parse_relay, tcp::TcpCarrier,
    },
};
use mosaik_streams::Streams;
use tracing::{info, info_span, warn};

#[cfg(feature = "tdx")]
use super::attestation::{self, Renewal};
use super::{
    Bootstrap, Network,
    bootstrap::Start,
    datadir::DataDir,
    env,
    handle::NodeParts,
    local_network,
    run::EarlySignals,
    sockets,
    values::{is_placeholder, plain},
    variables::data_dir_origin,
};
#[cfg(feature = "groups")]
use crate::groups;
use crate::{
    insight::{self, Insight, Readiness, Sources},
    layers::{Groups, Services},
};

/// The longest name of a node, in bytes.
pub(super) const MAX_NAME: usize = 256;

/// Which `MOSAIK_*` variables a node reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variables {
    /// Those that protect the network and its data, where the program leaves the option unset.
    Protecting,
    /// All variables, which replace the program's options.
    All,
    Ignored,
}

/// Configures and starts a node. Created by [`Network::builder`].
#[derive(Clone, Debug)]
#[must_use = "call `build` to start the node"]
pub struct Builder {
    pub(super) network: NetworkId,
    pub(super) name: Option<String>,
    pub(super) zone: Option<String>,
    spread: bool,
    pub(super) variables: Variables,
    pub(super) is_public: bool,
    /// Whether the program has said that it wants no other machines.
    is_one_machine: bool,
    /// The probable mistakes in the variables, which the node reports as risks.
    pub(crate) doubts: Vec<insight::Doubt>,
    catches_signals: Option<bool>,
    pub(super) awaits_restore: bool,
    /// Whether the node belongs to a command of the shell.
    pub(crate) is_command: bool,
    conditions: Vec<String>,
    #[cfg(feature = "groups")]
    resources: groups::Resources,
    task_grace: Duration,
    event_memory: usize,
    tail_memory: usize,
    pub(super) http: Option<SocketAddr>,
    pub(super) key: Option<SecretKey>,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) bootstrap: Vec<Bootstrap>,
    /// Whether all bootstrap peers come from the simulator's `Host::builder`.
    pub(crate) lists_simulated_hosts: bool,
    pub(super) tags: Vec<String>,
    pub(super) access_tickets: Vec<AccessTicket>,
    #[cfg(feature = "tdx")]
    attester: Option<Attester>,
    pub(super) shared_secret: Option<SecretText>,
    pub(super) also_accepted: Vec<SecretText>,
    pub(super) operator_secret: Option<SecretText>,
    pub(super) offline: bool,
    pub(super) bind: Vec<SocketAddr>,
    tcp: bool,
    tcp_port: u16,
    pub(super) relays: Option<Vec<String>>,
    relay_authorities: Vec<Vec<u8>>,
    /// The URL may hold a password.
    relay_proxy: Option<SecretText>,
    pub(super) external: BTreeSet<SocketAddr>,
    local_rendezvous: bool,
    rendezvous_dir: Option<PathBuf>,
    #[cfg(feature = "dht")]
    pub(super) dht: Option<bool>,
    #[cfg(feature = "dht")]
    pub(super) dht_bootstrap: Option<Vec<String>>,
    #[cfg(feature = "lan")]
    pub(super) lan: Option<bool>,
    founders: usize,
    pub(super) founded_by: Option<Vec<String>>,
    heal_damaged_logs: bool,
}

impl Builder {
    pub(super) fn new(network: NetworkId) -> Self {
        Self {
            network,
            name: None,
            zone: None,
            spread: false,
            // The library's own tests must not depend on the caller's environment.
            variables: match cfg!(test) {
                true => Variables::Ignored,
                false => Variables::Protecting,
            },
            is_public: false,
            is_one_machine: false,
            doubts: Vec::new(),
            catches_signals: None,
            awaits_restore: false,
            is_command: false,
            conditions: Vec::new(),
            http: None,
            key: None,
            #[cfg(feature = "groups")]
            resources: groups::Resources::default(),
            task_grace: Duration::from_secs(25),
            event_memory: 256 << 20,
            tail_memory: 128 << 20,
            data_dir: None,
            bootstrap: Vec::new(),
            lists_simulated_hosts: false,
            tags: Vec::new(),
            access_tickets: Vec::new(),
            #[cfg(feature = "tdx")]
            attester: None,
            shared_secret: None,
            also_accepted: Vec::new(),
            operator_secret: None,
            offline: false,
            bind: Vec::new(),
            tcp: true,
            tcp_port: 0,
            relays: None,
            relay_authorities: Vec::new(),
            relay_proxy: None,
            external: BTreeSet::new(),
            local_rendezvous: true,
            rendezvous_dir: None,
            #[cfg(feature = "dht")]
            dht: None,
            #[cfg(feature = "dht")]
            dht_bootstrap: None,
            #[cfg(feature = "lan")]
            lan: None,
            founders: 1,
            founded_by: None,
            heal_damaged_logs: true,
        }
    }

    /// Sets the name by which statuses and the `mosaik` command call this node, of 1 to 256 bytes. Default: the program
    /// and the host, as `gateway@host-3`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Lets environment variables replace the builder's values, regardless of call order.
    ///
    /// Without this call, only the variables that protect the network and its data count, and only where the program
    /// leaves the option unset: the shared secrets, the operator's secret, `MOSAIK_PUBLIC`, `MOSAIK_OFFLINE` and
    /// `MOSAIK_DATA_DIR`. Any other variable of this list then causes a warning, and so does one that differs from the
    /// program's own value. If the program sets a shared secret, no variable adds a second one.
    ///
    /// - As the `mosaik` command reads them: `MOSAIK_NETWORK`, `MOSAIK_BOOTSTRAP`, `MOSAIK_PUBLIC`, `MOSAIK_OFFLINE`,
    ///   `MOSAIK_NO_DHT`, `MOSAIK_NO_LAN`, `MOSAIK_DHT_BOOTSTRAP`, `MOSAIK_SHARED_SECRET`,
    ///   `MOSAIK_ALSO_ACCEPT_SECRET`, `MOSAIK_OPERATOR_SECRET`, `MOSAIK_SECRET_KEY` and `MOSAIK_ACCESS_TICKET`.
    ///   With the suffix `_FILE`, each of the last five names a file that holds the value.
    /// - Single values: `MOSAIK_NAME`, `MOSAIK_ZONE`, `MOSAIK_DATA_DIR`, `MOSAIK_HTTP` and `MOSAIK_AWAIT_RESTORE`.
    /// - Lists with commas: `MOSAIK_TAGS`, `MOSAIK_FOUNDED_BY`, `MOSAIK_BIND` and `MOSAIK_RELAYS`.
    ///
    /// Quotes, blanks and line ends around a value are ignored, except in the network's name and in a shared secret. There
    /// they cause a warning, and a risk in [`Network::health`]. An unknown `MOSAIK_*` variable causes a warning too.
    /// White space around a secret in a file is always ignored.
    ///
    /// `MOSAIK_DATA_DIR` keeps its quotes and blanks if a folder of exactly that name already holds a node's data.
    /// `MOSAIK_RELAYS` or `MOSAIK_DHT_BOOTSTRAP` with only quotes means no relay, or no DHT. A shared secret that
    /// consists only of quotes and blanks is a bad value.
    ///
    /// A bad value makes [`build`](Self::build) fail with [`BuildError::Variable`], for example an empty secret, a
    /// placeholder such as `${SECRET}`, or a `MOSAIK_PUBLIC` that is neither yes nor no. So does a misspelled name such as
    /// `MOSAIK_SECRET`, if it leaves a secret or the data directory unset. A simulated node reads no variable.
    ///
    /// In process 1 of a container, this call also turns on [`catch_signals`](Self::catch_signals).
    pub fn env(mut self) -> Self {
        self.variables = Variables::All;
        self
    }

    /// Ignores all `MOSAIK_*` variables, including the shared secret and the data directory. Default: see
    /// [`env`](Self::env).
    ///
    /// Use this in tests, and in a process with several nodes, which cannot share one `MOSAIK_DATA_DIR`. Of this call
    /// and `env`, the later one counts.
    pub fn no_env(mut self) -> Self {
        self.variables = Variables::Ignored;
        self
    }

    /// Opens a network that has only a name to anybody who knows or guesses that name. Default: off, so such a node
    /// stays on its machine.
    ///
    /// The node then announces itself in the DHT and on the LAN, and strangers can read and replace its state. To
    /// connect only your own machines, give them a [`shared_secret`](Self::shared_secret) or a
    /// [random id](NetworkId::random) instead. With either of those, this call has no effect.
    ///
    /// The variable `MOSAIK_PUBLIC=1` does the same.
    pub fn public(mut self) -> Self {
        self.is_public = true;
        self
    }

    /// Says that one machine is meant, which silences the hint on how to add machines. Default: a node with only a
    /// network name gives that hint once at its start, and in each `explain()` that waits for a peer.
    ///
    /// The option restricts nothing, so a shared secret still lets other machines join.
    #[doc(alias("localhost", "loopback"))]
    pub fn one_machine(mut self) -> Self {
        self.is_one_machine = true;
        self
    }

    /// Notes SIGTERM and Ctrl-C from [`build`](Self::build) on. Default: on only with [`env`](Self::env) in process 1,
    /// for which the kernel drops a signal that has no handler.
    ///
    /// The two signals then no longer kill the process. After a signal, the node is never ready again, and
    /// [`Network::run`] shuts it down at once. Until that call, the node keeps working. A simulated node gets no signals.
    /// If your startup code can take long, run that code beside `network.run()` in a `select!`.
    pub fn catch_signals(mut self, on: bool) -> Self {
        self.catches_signals = Some(on);
        self
    }

    /// Keeps empty groups and stores out of service until a backup is restored. Default: off.
    ///
    /// A group that has applied no command and no import takes imports, but is not online. It fires no timer and starts no
    /// task. Its commands and queries wait, and time out with [`AwaitsRestore`](groups::Unavailable::AwaitsRestore).
    ///
    /// `mosaik restore` and [`Groups::lift_await_restore`] lift the mode. The data directory records the lift,
    /// and new nodes learn of it from their peers, so this option can stay set. Once all writers have stopped, in-memory
    /// groups have lost their state, so they wait again.
    pub fn await_restore(mut self) -> Self {
        self.awaits_restore = true;
        self
    }

    /// Names the nodes that may fail together with this node, such as a rack or an availability zone, in 1 to 256 bytes.
    /// Default: none.
    ///
    /// A zone implies [`spread`](Self::spread), and groups then also spread their voters over the zones.
    ///
    /// A group's leader first gives all zones equally many voters, as far as their writers allow, and counts a node
    /// without a zone as a zone of its own. Where that leaves a choice, it takes the writer with the higher
    /// preference. A hash of the group and the peer breaks ties, so different groups choose different nodes.
    #[doc(alias("rack awareness", "failure domain"))]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Whether groups spread their voters and leads over the nodes, even without a [`zone`](Self::zone). Default: no.
    ///
    /// A group spreads only if all its writers ask for that. Moves wait until the members have been caught up for a
    /// minute. A preference or an explicit transfer decides the lead first.
    ///
    /// A voter that has to give up its place becomes a learner and keeps its log, unless the group would have more
    /// than `voters + 2` learners. The leader never loses its vote, so a group with `voters = 1` stays where it is.
    /// A node transfers the leadership of one group at a time.
    pub fn spread(mut self, on: bool) -> Self {
        self.spread = on;
        self
    }

    /// Starts the node as not ready, until the program says that the named condition holds. See
    /// [`Readiness`](crate::insight::Readiness).
    pub fn ready_after(mut self, condition: impl Into<String>) -> Self {
        self.conditions.push(condition.into());
        self
    }

    /// Serves `/live`, `/ready`, `/metrics`, `/status` and `/explain` on this address. Default: no server.
    ///
    /// The server is read-only, and has neither encryption nor authentication. It shows names, addresses and counters,
    /// but no message, key or token. With port 0, [`Network::http_addr`] tells the port.
    ///
    /// So that a probe doesn't succeed before your code has joined its groups, a node with this server is not ready
    /// until it has a first handle, or 10 seconds have passed.
    ///
    /// **Requires the `http` feature.**
    #[cfg(feature = "http")]
    pub fn http(mut self, addr: SocketAddr) -> Self {
        self.http = Some(addr);
        self
    }

    /// Sets the secret key that identifies this peer. Default: the key in the data directory, or
    /// else a new random key.
    #[doc(alias = "identity")]
    pub fn secret_key(mut self, key: SecretKey) -> Self {
        self.key = Some(key);
        self
    }

    /// Sets the directory that persists the secret key, bound ports, last known peers and group
    /// logs across restarts. Default: `MOSAIK_DATA_DIR`, or else none, so all state is in memory.
    ///
    /// A directory belongs to one network, and only one process can use it at a time.
    #[doc(alias = "persistence")]
    pub fn data_dir(mut self, dir: impl AsRef<Path>) -> Self {
        self.data_dir = Some(dir.as_ref().to_path_buf());
        self
    }

    /// Adds bootstrap peers: ids, addresses, tickets (`mosaik1…`), `id@ip:port`, or a host name and
    /// port such as `node-0.mosaik:4000`.
    ///
    /// Host names are resolved repeatedly. The node asks each host for its peer id over TCP, on the
    /// given port. To answer, a host must call [`bind`](Self::bind) and have a host name among its
    /// own bootstrap peers.
    ///
    /// A node that has bootstrap peers founds no group until one of them, or any peer with an established group, has
    /// admitted it once since its start. The node itself doesn't count, so a list with only its own address is no list.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run(builder: mosaik::Builder) -> anyhow::Result<()> {
    /// let builder = builder
    ///     .bind("0.0.0.0:4000".parse()?)
    ///     .bootstrap(["node-0.example:4000", "node-1.example:4000"]);
    /// # Ok(()) }
    /// ```
    #[doc(alias = "seed nodes")]
    pub fn bootstrap<B: Into<Bootstrap>>(mut self, peers: impl IntoIterator<Item = B>) -> Self {
        self.bootstrap.extend(peers.into_iter().map(Into::into));
        self.lists_simulated_hosts = false;
        self
    }

    /// Adds tags that describe this peer's role.
    pub fn tags<T: Into<String>>(mut self, tags: impl IntoIterator<Item = T>) -> Self {
        self.tags.extend(tags.into_iter().map(Into::into));
        self
    }

    /// Adds a value, such as a database pool, that `#[lead]` functions take as an argument of type `T` or `&T`. A
    /// later value of the same type replaces this one.
    ///
    /// If a group that this node is declared to `join` lacks a resource, [`build`](Self::build) fails. A member that
    /// the program joins later is refused instead.
    #[cfg(feature = "groups")]
    pub fn resource<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.resources.insert(value);
        self
    }

    /// Sets how long [`shutdown`](Network::shutdown) waits for running jobs, for the open [steps](groups::TaskControl::step)
    /// of tasks, and for a lock task that blocks its thread. The default is 25 seconds.
    ///
    /// Meanwhile the node keeps the lead, and renews the lock's lease. Afterwards it logs an error and cancels the task.
    /// If the task still works, its lease lapses. An unfinished job goes back to its share, and uses up no try.
    ///
    /// The last snapshots of durable members get the rest of this time.
    pub fn task_grace(mut self, limit: Duration) -> Self {
        self.task_grace = limit;
        self
    }

    /// Sets the memory for the past events of all groups and keys on this node, in bytes. The default is 256 MiB.
    ///
    /// One group keeps at most 128 MiB. If the memory is used up, the groups with the most events lose their oldest events.
    /// An event follower that still needs those events gets a reset.
    pub fn event_memory(mut self, bytes: usize) -> Self {
        self.event_memory = bytes;
        self
    }

    /// Sets the memory for the newest messages of all durable topics on this node, in bytes. The default is 128 MiB.
    ///
    /// A topic keeps its messages in memory until they fill a segment of about 8 MiB. If the memory is used up, the topics with the most
    /// such messages move them to the disk. The messages of the last two seconds stay in memory, and so do 32 bytes of each batch.
    pub fn tail_memory(mut self, bytes: usize) -> Self {
        self.tail_memory = bytes;
        self
    }

    /// Adds a ticket that this peer carries from startup, for topics and groups that require one.
    /// Use [`Discovery::add_ticket`](crate::Discovery::add_ticket) to add tickets later. See
    /// [`tickets`](crate::tickets).
    pub fn access_ticket(mut self, ticket: AccessTicket) -> Self {
        self.access_tickets.push(ticket);
        self
    }

    /// Makes this node carry and renew an [attested ticket](crate::tickets::tdx). Default: none.
    ///
    /// [`build`](Self::build) fails without a first quote, or with a data directory that is not declared
    /// [sealed](Attester::sealed_disk). A key given to [`secret_key`](Self::secret_key) must never exist outside the guest.
    ///
    /// The host can set its guest's variables, so [`env`](Self::env) takes only addresses and labels: `MOSAIK_BOOTSTRAP`,
    /// `MOSAIK_DHT_BOOTSTRAP`, `MOSAIK_BIND`, `MOSAIK_RELAYS`, `MOSAIK_HTTP`, `MOSAIK_NAME`, `MOSAIK_ZONE` and
    /// `MOSAIK_TAGS`. Any other variable of a node makes `build` fail, even without `env`, unless you call
    /// [`no_env`](Self::no_env).
    ///
    /// **Requires the `tdx` feature.**
    #[cfg(feature = "tdx")]
    pub fn attest(mut self, attester: Attester) -> Self {
        self.attester = Some(attester);
        self
    }

    /// Sets a secret that peers must prove they know before they can connect. Default:
    /// `MOSAIK_SHARED_SECRET`, or else none.
    ///
    /// A secret takes a network with a name from one machine to many, and changes neither its id nor its data.
    ///
    /// Every byte of the secret counts, including the newline that often ends a secret from a file. The
    /// node warns you about such a newline.
    ///
    /// An empty secret makes [`build`](Self::build) fail, so that an unset environment variable
    /// cannot open the network.
    #[doc(alias("authentication", "psk"))]
    pub fn shared_secret(mut self, secret: impl Into<String>) -> Self {
        self.shared_secret = Some(SecretText(secret.into()));
        self
    }

    /// Adds a secret that peers may use instead of the [`shared_secret`](Self::shared_secret).
    /// Default: `MOSAIK_ALSO_ACCEPT_SECRET` if the program sets no shared secret, or else none.
    ///
    /// Use this to rotate the secret of a running network, with three rounds of rolling restarts:
    ///
    /// 1. `.shared_secret(old).also_accept_secret(new)`
    /// 2. `.shared_secret(new).also_accept_secret(old)`
    /// 3. `.shared_secret(new)`
    ///
    /// Start a round only after every node has completed the previous round. Nodes that are one
    /// round apart find and accept each other.
    pub fn also_accept_secret(mut self, secret: impl Into<String>) -> Self {
        self.also_accepted.push(SecretText(secret.into()));
        self
    }

    /// Sets the operator's credential. Default: `MOSAIK_OPERATOR_SECRET`, or else none, so a group's key also allows steering,
    /// replacing and exporting that group.
    ///
    /// This node then refuses such requests, and drains, unless the peer proves that it knows the secret. The node also proves
    /// the secret in its own requests. The secret itself is never sent.
    ///
    /// A node without this secret accepts a drain from a peer without any credential, but then gives up only its
    /// votes in groups that have neither a key nor a ticket, including those that it joins later, and stays ready.
    /// It becomes unready if the peer proves the key or ticket of its groups. If it is a member of no such group,
    /// the key of any group that it calls will do. Undoing a drain that has made the node unready takes a
    /// credential too.
    ///
    /// Give the same long random text to all members and to the operators, and not to clients. An empty secret makes
    /// [`build`](Self::build) fail.
    pub fn operator_secret(mut self, secret: impl Into<String>) -> Self {
        self.operator_secret = Some(SecretText(secret.into()));
        self
    }

    /// Disables all services outside the local networks: relays, DNS address lookup, the DHT and
    /// router port mapping.
    ///
    /// By default these services are used when reachable, and the node never waits for them. An
    /// option that explicitly enables a service takes precedence, regardless of call order.
    ///
    /// Multicast DNS is off too, unless you turn it on with `lan(true)`. Processes of one user on
    /// one machine still [find each other](Self::local_rendezvous), while nodes on different
    /// machines need [`bootstrap`](Self::bootstrap) peers. This option opens nothing: a node with
    /// only a network name still stays on its machine.
    pub fn offline(mut self) -> Self {
        self.offline = true;
        self
    }

    /// Adds a socket address to bind. Port 0 selects a free port. Default: any port on all
    /// interfaces, or on `127.0.0.1` if the network has only a name.
    ///
    /// A node takes one address for each IP version. `0.0.0.0` covers IPv4 only. To use IPv6 as well, also bind `[::]`.
    ///
    /// If a bootstrap peer is given by host name, the node also binds the same TCP port, provided
    /// that it is free. Other nodes of the network query the peer id there when they
    /// [`bootstrap`](Self::bootstrap) by host name.
    pub fn bind(mut self, addr: SocketAddr) -> Self {
        self.bind.push(addr);
        self
    }

    /// Whether busy streams, services and groups move from QUIC to TCP with TLS 1.3, if the peers reach each other
    /// directly. Default: yes.
    ///
    /// If TCP is blocked or fails, a stream continues over QUIC. If TCP stops silently, the stream
    /// first pauses for up to a second. TCP is faster on a good network. QUIC recovers sooner from a
    /// lost packet.
    pub fn tcp(mut self, on: bool) -> Self {
        self.tcp = on;
        self
    }

    /// Sets the port on which this node accepts [`tcp`](Self::tcp), for a firewall rule.
    /// Default: 0, which selects a free port for each stream.
    ///
    /// The node listens only while it expects a peer. If the port is in use, streams stay on
    /// QUIC. Bootstrap by host name uses the port of [`bind`](Self::bind), so choose another port.
    ///
    /// Between a group and its clients, a node with a fixed port sends only over QUIC.
    pub fn tcp_port(mut self, port: u16) -> Self {
        self.tcp_port = port;
        self
    }

    /// Adds URLs of [iroh relays](https://docs.rs/iroh-relay) to use instead of the public relays,
    /// such as `https://relay.example`. An empty list disables relays.
    ///
    /// With [`offline`](Self::offline), only these relays are used. Otherwise a peer that uses a
    /// different relay is dialed through its own relay.
    ///
    /// A relay helps two nodes behind NATs establish a direct connection, and forwards their
    /// encrypted packets until then. The iroh project runs the public relays. They are meant for
    /// development: they are rate-limited and come with no guarantees.
    ///
    /// To detect failures, a node pings each relay that it uses over a second connection with a random public key,
    /// so expect unknown keys in the relay's log. If a relay denies the node's own key, the node moves to another
    /// relay, and tries the first again only if no other works.
    ///
    /// An invalid relay URL makes [`build`](Self::build) fail.
    #[doc(alias = "nat traversal")]
    pub fn relays<T: ToString>(mut self, urls: impl IntoIterator<Item = T>) -> Self {
        let urls = urls.into_iter().map(|url| url.to_string());
        self.relays.get_or_insert_default().extend(urls);
        self
    }

    /// Trusts the certificates in `pem` as authorities that sign the certificates of relays. Default: only the
    /// public authorities, and those of the operating system for the relays that were given.
    ///
    /// Text without a valid certificate makes [`build`](Self::build) fail.
    pub fn relay_authority(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.relay_authorities.push(pem.as_ref().to_vec());
        self
    }

    /// Reaches relays through an HTTP proxy, such as `http://user:password@proxy.example:3128`. Default: no proxy,
    /// whatever the environment says. The target `iroh_relay` logs the URL, with its password, at the level DEBUG.
    ///
    /// An invalid URL makes [`build`](Self::build) fail.
    pub fn relay_proxy(mut self, url: impl ToString) -> Self {
        self.relay_proxy = Some(SecretText(url.to_string()));
        self
    }

    /// Adds an address that reaches this node but belongs to no local interface. Examples are a
    /// container's published port, an elastic IP, or a port forwarded by a router.
    ///
    /// The node advertises this address in addition to the addresses it discovers. Port 0, or an
    /// unspecified, multicast or broadcast address, makes [`build`](Self::build) fail.
    pub fn external_addr(mut self, addr: SocketAddr) -> Self {
        self.external.insert(addr);
        self
    }

    /// Whether processes of one user on one machine find each other through a directory, without any
    /// network traffic. Default: yes.
    pub fn local_rendezvous(mut self, on: bool) -> Self {
        self.local_rendezvous = on;
        self
    }

    /// Sets the directory through which processes on this machine find each other.
    ///
    /// Default: both `/run/user/<user>/mosaik` (while the user is logged in) and `mosaik-<user>` in
    /// the temporary directory. If `$XDG_RUNTIME_DIR` is set to anything but `/run/user/<user>`,
    /// the default is only `$XDG_RUNTIME_DIR/mosaik`.
    pub fn rendezvous_dir(mut self, dir: impl AsRef<Path>) -> Self {
        self.rendezvous_dir = Some(dir.as_ref().to_path_buf());
        self
    }

    /// Whether nodes find each other through the Mainline DHT of BitTorrent, wherever they are. Default: yes, unless
    /// [`offline`](Self::offline) is called or the network has only a name.
    ///
    /// Published records are encrypted, so outsiders see neither the network id nor its peers.
    ///
    /// **Requires the `dht` feature,** which is on by default.
    #[cfg(feature = "dht")]
    pub fn dht(mut self, on: bool) -> Self {
        self.dht = Some(on);
        self
    }

    /// Adds bootstrap nodes (`host:port`) of a private DHT, to use instead of the public nodes.
    /// This enables the DHT even with [`offline`](Self::offline), unless `dht(false)` is called.
    ///
    /// In a DHT of fewer than 500 nodes, each of them sees most requests, and libtorrent soon bans an
    /// address that sends many. So mosaik sends slowly enough for six nodes to share one IP address,
    /// and a lookup takes about 30 seconds for each secret that the node accepts.
    ///
    /// **Requires the `dht` feature,** which is on by default.
    #[cfg(feature = "dht")]
    pub fn dht_bootstrap<T: ToString>(mut self, nodes: impl IntoIterator<Item = T>) -> Self {
        let nodes = nodes.into_iter().map(|node| node.to_string());
        self.dht_bootstrap.get_or_insert_default().extend(nodes);
        self
    }

    /// Whether nodes on the same local network find each other by multicast DNS. Default: yes,
    /// unless [`offline`](Self::offline) is called, only loopback addresses are bound, or the network has only a name.
    ///
    /// Announcements are encrypted. Outsiders on the LAN see that a node exists, but not its
    /// network or peer id.
    ///
    /// The network has to pass multicast, but needs no router or default route, and an interface may
    /// come up after the node has started. IPv6 works, except for link-local addresses.
    ///
    /// **Requires the `lan` feature,** which is on by default.
    #[doc(alias = "mdns")]
    #[cfg(feature = "lan")]
    pub fn lan(mut self, on: bool) -> Self {
        self.lan = Some(on);
        self
    }

    /// Sets the number of founding members for groups that do not specify their own.
    ///
    /// Default: 1 (*development mode*), where a single node founds a group after searching for
    /// other members for up to 5 seconds. Use 3 in production, so that acknowledged writes survive
    /// the failure of any one machine.
    pub fn founders(mut self, founders: usize) -> Self {
        self.founders = founders;
        self
    }

    /// Lets only nodes with one of these [names](Self::name) found a group. Default: any writer may be a founder.
    ///
    /// Give all nodes the same list. If it names fewer than `2 × founders` nodes, no partition can found a group
    /// twice, unless those nodes lose their disks. With an empty list, the node only joins groups that exist.
    #[doc(alias = "split brain")]
    pub fn founded_by(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.founded_by = Some(names.into_iter().map(Into::into).collect());
        self
    }

    /// Sets whether a node with damaged logs moves them aside and rejoins its groups as a new member.
    /// Default: true.
    ///
    /// The node does so only once the other voters of one of its groups have a leader. From then on it
    /// founds no durable group until [`allow_founding`](crate::groups::Groups::allow_founding) is
    /// called. If false, the node's durable groups stay closed and report the damaged file.
    pub fn heal_damaged_logs(mut self, on: bool) -> Self {
        self.heal_damaged_logs = on;
        self
    }

    /// Starts the node, without waiting for any other machine.
    ///
    /// The node opens each group and store whose option `join` or `observe` matches its [tags](Self::tags).
    ///
    /// A node with a [random id](NetworkId::random) or a [shared secret](Self::shared_secret) finds its peers on any
    /// machine. A node with only a name stays on this machine, unless it is [`public`](Self::public).
    ///
    /// `Ok` means that the node has bound its sockets and is looking for peers. It may not have
    /// found any yet, so await `when().online()` on the handles that you need. Keep the
    /// [`Network`], because dropping its last clone stops the node.
    ///
    /// # Errors
    ///
    /// Fails if an option is invalid, two declarations in this binary conflict, or a socket or file
    /// is unavailable. It also fails if a node that stays on this machine is given an option that
    /// needs another. The error names the cause and the remedy.
    ///
    /// # Cancel safety
    ///
    /// If you drop the future, a node that has already started stops again. Files that it has
    /// created in the data directory stay.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn run() -> anyhow::Result<()> {
    /// let network = mosaik::Network::builder("my-app")
    ///     .shared_secret(std::env::var("MOSAIK_SHARED_SECRET")?)
    ///     .data_dir("/var/lib/my-app")
    ///     .founders(3)
    ///     .build()
    ///     .await?;
    /// # Ok(()) }
    /// ```
    pub async fn build(self) -> Result<Network, BuildError> {
        self.boxed().await
    }

    /// Boxes the future, so that the node is compiled here instead of in every crate that awaits
    /// it.
    fn boxed(self) -> BoxFuture<'static, Result<Network, BuildError>> {
        Box::pin(self.bind_and_start())
    }

    async fn bind_and_start(mut self) -> Result<Network, BuildError> {
        // The hosts of a simulated world would all get the same values.
        #[cfg(any(test, feature = "sim"))]
        if Fabric::ambient().is_some() {
            self.variables = Variables::Ignored;
            self.catches_signals = Some(false);
            // No stranger can reach a simulated host, so it needs no credential.
            self.is_public = true;
        }
        if self.variables != Variables::Ignored {
            env::apply(&mut self, &Vec::from_iter(std::env::vars_os()))?;
        }
        declare::check_declarations()?;
        #[cfg(feature = "groups")]
        super::joining::check_order()?;
        let signals = self
            .wants_signals(std::process::id())
            .then(EarlySignals::new);
        let signals = signals
            .transpose()
            .map_err(|error| BuildError::Signals(error.to_string()))?;
        let bootstrap = self.peers()?;
        self.check_texts()?;
        #[cfg(feature = "tdx")]
        attestation::check_disk(self.attester.as_ref(), self.data_dir.is_some())?;
        if self.is_local() {
            self.confine()?;
        }
        let reach = self.reach()?;
        #[cfg(feature = "http")]
        let listener = listen(self.http).await?;
        let data_dir = match &self.data_dir {
            Some(dir) => Some(DataDir::open(dir, self.network).await?),
            None => None,
        };
        if let Some(dir) = &data_dir
            && self.is_local()
        {
            local_network::confine_remembered(dir.path()).await?;
        }
        let key = self.key(data_dir.as_ref()).await?;
        let identity = Identity::new(key, self.network, self.shared_secret.as_deref())
            .also_accepting(&self.also_accepted);
        let peer = identity.peer();
        #[cfg(feature = "tdx")]
        let renewal = Renewal::begin(
            self.attester.take(),
            (self.network, peer),
            &mut self.access_tickets,
        )
        .await?;
        if let Some(other) = unbound(&self.bind) {
            info!("{other}");
        }
        let span = info_span!("mosaik", network = %self.network.short(), peer = %peer.short());
        let entered = span.clone();
        let carrier = self.carrier(reach);
        // Hosts of a simulated world share no directory.
        let simulated = !matches!(carrier, CarrierConfig::Iroh { .. });
        let endpoint = bind(Arc::new(identity), carrier, data_dir.as_ref());
        let endpoint = tracing::Instrument::instrument(endpoint, entered).await?;
        let tasks = Tasks::new(span.clone());
        let tags = self.tags.clone();
        if self.hints_at_machines() && !self.is_command {
            span.in_scope(|| rt::show::warning(discovery::LOCAL_HINT));
        }
        let parts =
            span.in_scope(|| self.start(endpoint, bootstrap, data_dir, simulated, tasks))?;
        #[cfg(feature = "http")]
        let parts = parts.serving(listener);
        #[cfg(feature = "tdx")]
        if let Some(renewal) = renewal {
            parts.tasks.spawn(renewal.run(parts.insight.clone()));
        }
        let network = span.in_scope(|| Network::start(parts, simulated));
        if let Some(signals) = signals {
            signals.hand_to(&network).await;
        }
        cfg_select! {
            feature = "groups" => {
                insight::Deleter::start(network.insight()).await;
                network.with_members(&tags).await
            }
            _ => Ok(network),
        }
    }

    pub(super) fn is_attested(&self) -> bool {
        cfg_select! {
            feature = "tdx" => self.attester.is_some(),
            _ => false,
        }
    }

    pub(crate) fn has_secret(&self) -> bool {
        self.shared_secret.is_some()
    }

    /// Whether the node tells its user how to add machines.
    fn hints_at_machines(&self) -> bool {
        self.is_local() && !self.is_one_machine
    }

    fn wants_signals(&self, process: u32) -> bool {
        self.catches_signals
            .unwrap_or(self.variables == Variables::All && process == 1)
    }

    fn check_texts(&self) -> Result<(), BuildError> {
        let is_missing = |secret: &str| plain(secret).is_empty() || is_placeholder(secret);
        if self
            .operator_secret
            .as_ref()
            .is_some_and(|secret| is_missing(&secret.0))
        {
            return Err(BuildError::EmptyOperatorSecret);
        }
        for secret in self.shared_secret.iter().chain(&self.also_accepted) {
            if is_missing(secret) {
                return Err(BuildError::EmptySecret);
            }
            if secret.ends_with(['\n', '\r']) {
                warn!(
                    "a shared secret ends with a line end, which is part of the secret; trim it if it comes from a file"
                );
            }
        }
        if self
            .name
            .as_ref()
            .is_some_and(|name| name.is_empty() || name.len() > MAX_NAME)
        {
            return Err(BuildError::Name);
        }
        if self
            .founded_by
            .iter()
            .flatten()
            .any(|name| name.is_empty() || name.len() > MAX_NAME)
        {
            return Err(BuildError::FoundedBy);
        }
        match &self.zone {
            Some(zone) if zone.is_empty() || zone.len() > MAX_ZONE => Err(BuildError::Zone),
            _ => Ok(()),
        }
    }

    /// Starts all subsystems on a bound endpoint.
    fn start(
        self,
        endpoint: Endpoint,
        bootstrap: Vec<PeerAddr>,
        data_dir: Option<DataDir>,
        simulated: bool,
        tasks: Tasks,
    ) -> Result<NodeParts, BuildError> {
        let pool = |alpn| Pool::new(endpoint.clone(), alpn, tasks.clone());
        let (discovery_pool, discovery_connections) = pool(Alpn::Discovery);
        let (status_pool, status_connections) = pool(Alpn::Status);
        #[cfg(feature = "groups")]
        let groups_config = self.groups_config(&bootstrap, data_dir.as_ref(), simulated);
        let discovery = Discovery::start(
            self.discovery_config(bootstrap, data_dir.as_ref(), simulated),
            endpoint.clone(),
            (discovery_pool.clone(), discovery_connections),
            tasks.clone(),
        )?;
        let status_mesh = Mesh::new(status_pool.clone(), discovery.clone(), tasks.clone());
        let tcp = TcpCarrier::new(&endpoint, self.tcp.then_some(self.tcp_port));

        // Without a pool, the node refuses the connections of a subsystem whose feature is off.
        let mut pools = vec![discovery_pool];
        let mut open = |alpn| {
            let (pool, connections) = pool(alpn);
            let mesh = status_mesh.with_pool(&pool);
            pools.push(pool);
            (mesh, connections)
        };
        let (streams_mesh, streams_connections) = open(Alpn::Streams);
        #[cfg(feature = "groups")]
        let (groups_mesh, groups_connections) = open(Alpn::Groups);
        let services = cfg_select! {
            feature = "services" => {{
                let (mesh, connections) = open(Alpn::Services);
                Services::start(mesh, connections, tcp.clone())
            }}
            _ => Services,
        };
        let streams = Streams::start(streams_mesh, streams_connections, tcp.clone());
        #[cfg(feature = "groups")]
        let (groups, keys) = {
            let placement = insight::KeyPlacement::new(status_mesh.clone());
            let keys = placement.ledger.clone();
            let groups = Groups::start(
                groups_config,
                groups_mesh,
                groups_connections,
                tcp,
                placement,
            );
            if self.spread || self.zone.is_some() {
                groups.peer_table().spreading().enable(self.zone.as_deref());
            }
            (groups, keys)
        };
        #[cfg(not(feature = "groups"))]
        let groups = Groups {
            task_grace: self.task_grace,
        };
        let readiness = Readiness::new(status_mesh.loading.ignored.clone());
        self.conditions
            .iter()
            .for_each(|condition| readiness.set(condition, false));
        let insight = Insight::new(Sources {
            network: self.network,
            doubts: self.doubts,
            name: self.name,
            zone: self.zone,
            is_probed: self.http.is_some(),
            data_dir: data_dir.as_ref().map(|dir| dir.path().to_path_buf()),
            readiness,
            endpoint: endpoint.clone(),
            pools: pools.clone(),
            mesh: status_mesh,
            streams: streams.clone(),
            #[cfg(feature = "groups")]
            groups: groups.clone(),
            #[cfg(feature = "groups")]
            keys,
            services: services.clone(),
        });
        insight::start(&insight, status_connections, simulated);
        pools.push(status_pool);
        Ok(NodeParts {
            endpoint,
            pools: pools.into(),
            discovery,
            streams,
            groups,
            services,
            insight,
            #[cfg(feature = "http")]
            http: None,
            tasks,
            data_dir,
        })
    }

    #[cfg(feature = "groups")]
    fn groups_config(
        &self,
        bootstrap: &[PeerAddr],
        data_dir: Option<&DataDir>,
        simulated: bool,
    ) -> groups::Config {
        groups::Config {
            resources: self.resources.clone(),
            task_grace: self.task_grace,
            event_memory: self.event_memory,
            tail_memory: self.tail_memory,
            founders: self.founders,
            names: groups::Names {
                own: self
                    .name
                    .clone()
                    .unwrap_or_else(insight::default_name)
                    .into(),
                founded_by: self.founded_by.as_deref().map(Into::into),
            },
            heal: self.heal_damaged_logs,
            operator_secret: self
                .operator_secret
                .as_deref()
                .map(|secret| groups::OperatorSecret(secret.into())),
            restore: groups::RestoreConfig {
                is_awaited: self.awaits_restore,
                record: data_dir.map(|dir| dir.restore.clone()).unwrap_or_default(),
                data_dir: data_dir.map(|dir| dir.path().to_path_buf()),
            },
            dir: data_dir.map(DataDir::groups),
            bootstrap: bootstrap.iter().map(|addr| addr.peer).collect(),
            rendezvous: !simulated,
        }
    }

    fn discovery_config(
        &self,
        bootstrap: Vec<PeerAddr>,
        data_dir: Option<&DataDir>,
        simulated: bool,
    ) -> discovery::Config {
        discovery::Config {
            bootstrap,
            lists_simulated_hosts: self.lists_simulated_hosts,
            hosts: (!simulated).then(|| self.hosts()),
            name: match &self.name {
                Some(name) => Some(name.clone()),
                // A simulation must not depend on the real host.
                None if simulated => None,
                None => Some(insight::default_name()),
            },
            default_name: insight::default_name(),
            is_command: self.is_command,
            hints_at_machines: self.hints_at_machines(),
            tags: self.tags.clone(),
            tickets: self.access_tickets.clone(),
            local_rendezvous: self.local_rendezvous && !simulated,
            rendezvous_dir: self.rendezvous_dir.clone(),
            #[cfg(feature = "dht")]
            dht: self.dht_config().filter(|_| !simulated),
            data_dir: data_dir.map(|dir| dir.path().to_path_buf()),
            #[cfg(feature = "lan")]
            lan: self.lan_keys().filter(|_| !simulated),
        }
    }

    /// The bootstrap peers that were given with a peer id.
    fn peers(&self) -> Result<Vec<PeerAddr>, ParseAddrError> {
        let given = self.bootstrap.iter().map(|bootstrap| bootstrap.0.clone());
        let peers = given.filter_map(|start| match start {
            Ok(Start::Peer(addr)) => Some(Ok(addr)),
            Ok(Start::Host(_)) => None,
            Err(error) => Some(Err(error)),
        });
        peers.collect()
    }

    /// Configures bootstrap by host name. A node answers peer id queries only if it uses host names
    /// itself, because another program may need the TCP port.
    fn hosts(&self) -> discovery::hosts::Config {
        let names = self.bootstrap.iter().filter_map(|start| match &start.0 {
            Ok(Start::Host(name)) => Some(name.clone()),
            _ => None,
        });
        let names: Vec<_> = names.collect();
        let key = |secret| discovery::hosts::Key::new(self.network, secret);
        let also_answered = self.also_accepted.iter().map(|secret| key(Some(secret)));
        discovery::hosts::Config {
            key: key(self.shared_secret.as_deref()),
            also_answered: also_answered.collect(),
            answers: !self.bind.is_empty() && !names.is_empty(),
            names,
        }
    }

    async fn key(&self, data_dir: Option<&DataDir>) -> Result<SecretKey, BuildError> {
        match (&self.key, data_dir) {
            (Some(key), _) => Ok(key.clone()),
            (None, Some(dir)) => dir.key().await,
            (None, None) => Ok(SecretKey::from_bytes(rt::random_bytes())),
        }
    }

    /// Returns `None` if the DHT is disabled.
    #[cfg(feature = "dht")]
    fn dht_config(&self) -> Option<discovery::dht::Config> {
        let is_on = self
            .dht
            .unwrap_or(self.is_open() || self.dht_bootstrap.is_some());
        let keys = |secret| discovery::dht::Keys::new(self.network, secret);
        let also_read = self.also_accepted.iter().map(|secret| keys(Some(secret)));
        is_on.then(|| discovery::dht::Config {
            keys: keys(self.shared_secret.as_deref()),
            also_read: also_read.collect(),
            bootstrap: self.dht_bootstrap.clone(),
        })
    }

    /// Whether DHT and LAN discovery default to on. False if offline or bound only to loopback.
    #[cfg(any(feature = "dht", feature = "lan"))]
    fn is_open(&self) -> bool {
        let is_bound = |addr: &SocketAddr| !addr.ip().is_loopback();
        let is_reached = self.bind.is_empty() || self.bind.iter().any(is_bound);
        !self.offline && is_reached
    }

    /// The encryption keys for LAN announcements, or `None` if LAN discovery is disabled.
    #[cfg(feature = "lan")]
    fn lan_keys(&self) -> Option<discovery::lan::Keys> {
        let is_on = self.lan.unwrap_or(self.is_open());
        let key = |secret| discovery::lan::Key::new(self.network, secret);
        let also_opened = self.also_accepted.iter().map(|secret| key(Some(secret)));
        is_on.then(|| discovery::lan::Keys {
            own: key(self.shared_secret.as_deref()),
            also_opened: also_opened.collect(),
        })
    }

    /// How the node is reached from outside its local network.
    fn reach(&self) -> Result<Reach, BuildError> {
        let read = |url: &String| parse_relay(url).ok_or_else(|| BuildError::Relay(url.clone()));
        let relays = self.relays.as_ref();
        let relays = relays.map(|urls| urls.iter().map(read).collect::<Result<_, _>>());
        if let Some(addr) = self.external.iter().find(|addr| !is_dialable(addr)) {
            return Err(BuildError::ExternalAddr(*addr));
        }
        let authorities = self
            .relay_authorities
            .iter()
            .map(|pem| parse_authorities(pem));
        let authorities: Result<Vec<_>, _> = authorities.collect();
        let proxy = |url: &str| parse_relay(url).ok_or(BuildError::RelayProxy);
        Ok(Reach {
            authorities: authorities
                .map_err(|why| BuildError::RelayAuthority(why.into()))?
                .concat(),
            proxy: self.relay_proxy.as_deref().map(proxy).transpose()?,
            outside: !self.offline,
            relays: relays.transpose()?,
            external: self.external.clone(),
        })
    }

    fn carrier(&self, reach: Reach) -> CarrierConfig {
        #[cfg(any(test, feature = "sim"))]
        if let Some(fabric) = Fabric::ambient() {
            let port = self.bind.first().map_or(0, SocketAddr::port);
            return CarrierConfig::Memory { fabric, port };
        }
        CarrierConfig::Iroh {
            bind: self.bind.clone(),
            reach,
        }
    }
}

/// Binds the socket of the HTTP server, and returns it with its address.
#[cfg(feature = "http")]
async fn listen(
    addr: Option<SocketAddr>,
) -> Result<Option<(tokio::net::TcpListener, SocketAddr)>, BuildError> {
    let Some(addr) = addr else {
        return Ok(None);
    };
    let bound = tokio::net::TcpListener::bind(addr).await;
    let bound = bound.and_then(|listener| listener.local_addr().map(|addr| Some((listener, addr))));
    bound.map_err(|error| BuildError::Http {
        addr,
        reason: error.to_string(),
    })
}

/// Binds an endpoint, preferring the ports of the node's previous run.
async fn bind(
    identity: Arc<Identity>,
    carrier: CarrierConfig,
    data_dir: Option<&DataDir>,
) -> Result<Endpoint, BindError> {
    let bind = |carrier| {
        let identity = identity.clone();
        Endpoint::bind(Config { identity, carrier })
    };
    let (wanted, reach, dir) = match (carrier, data_dir) {
        (CarrierConfig::Iroh { bind, reach }, Some(dir)) => (bind, reach, dir),
        (carrier, _) => return bind(carrier).await,
    };
    let mut choices = sockets::choices(&wanted, &dir.sockets().await).into_iter();
    let endpoint = loop {
        let sockets = choices.next().unwrap_or_default();
        let bound = bind(CarrierConfig::Iroh {
            bind: sockets,
            reach: reach.clone(),
        });
        match bound.await {
            Err(error) if choices.len() > 0 => {
                tracing::debug!(%error, "the previous run's ports are unavailable");
            }
            bound => break bound?,
        }
    };
    // Do not save explicitly configured ports. If the user removes the option, another program may
    // need the port.
    let is_ours = wanted.iter().all(|addr| addr.port() == 0);
    let kept = if is_ours {
        endpoint.sockets()
    } else {
        Vec::new()
    };
    dir.save_sockets(kept).await;
    Ok(endpoint)
}

/// Whether the address can be dialed: a unicast IP with a non-zero port.
fn is_dialable(addr: &SocketAddr) -> bool {
    let ip = addr.ip();
    let is_many = ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST;
    addr.port() != 0 && !is_many
}

/// Returns a note if the wildcard address of one IP version is bound and the other version is
/// not bound at all.
fn unbound(bind: &[SocketAddr]) -> Option<String> {
    let any = bind.iter().find(|addr| addr.ip().is_unspecified())?;
    let is_same = |addr: &SocketAddr| addr.is_ipv4() == any.is_ipv4();
    let (other, version) = match any {
        SocketAddr::V4(_) => ("[::]", "IPv6"),
        SocketAddr::V6(_) => ("0.0.0.0", "IPv4"),
    };
    let port = any.port();
    let text = format!("{any} omits {version}: bind {other}:{port} too, unless that is intended");
    bind.iter().all(is_same).then_some(text)
}

/// Why a node could not be started.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// Two declarations conflict. The message names both source locations.
    #[error(transparent)]
    Declarations(#[from] ConflictError),
    /// This node cannot open a group or store that it is declared to `join` or `observe`. Or a group of this binary holds
    /// a `HashMap` or `HashSet`, whose order differs between replicas; the data directory is then untouched.
    #[error("cannot open `{group}`: {reason}")]
    Join {
        /// The name of the group or store.
        group: String,
        /// The cause, such as a missing resource.
        reason: String,
    },
    /// A bootstrap peer could not be parsed.
    #[error("bad bootstrap peer: {0}")]
    Bootstrap(#[from] ParseAddrError),
    /// The network has only a name, so the node stays on its machine, but an option or the data directory needs another
    /// machine. Give all nodes a [shared secret](Builder::shared_secret) or a [random id](NetworkId::random), or call
    /// [`Builder::public`].
    #[error(
        "{cause}, but a network with only a name stays on one machine; to add machines, run \
         `export MOSAIK_SHARED_SECRET=$(openssl rand -hex 32)` and start all nodes with that value (or give it to \
         `shared_secret`), or use a random network id; to admit anybody who knows the name, set `MOSAIK_PUBLIC=1` or call `public()`"
    )]
    LocalNetwork {
        /// What needs another machine.
        cause: String,
    },
    /// The shared secret is blank, or a placeholder such as `${SECRET}`. Provide a secret, or do not call `shared_secret`.
    #[error("the shared secret is empty or a placeholder; give one, or leave `shared_secret` out")]
    EmptySecret,
    /// The operator's secret is blank, or a placeholder.
    #[error(
        "the operator's secret is empty or a placeholder; give one, or leave `operator_secret` out"
    )]
    EmptyOperatorSecret,
    /// A relay URL is invalid. Use `https://`, or `http://` for a relay without a certificate.
    #[error("`{0}` is not the URL of a relay: give one such as `https://relay.example`")]
    Relay(String),
    /// The authority of relays cannot be read. Holds the reason.
    #[error("the relay authority cannot be read: {0}; give the text of a certificate in PEM")]
    RelayAuthority(String),
    /// The URL of the proxy is invalid. The message leaves the URL out, because it may hold a password.
    #[error("the URL of the proxy is invalid: give one such as `http://proxy.example:3128`")]
    RelayProxy,
    /// The external address cannot be dialed. Use the IP address and port at which peers reach the
    /// node.
    #[error(
        "`{0}` is not an external address: give the IP address and port at which others reach the node"
    )]
    ExternalAddr(SocketAddr),
    /// The data directory cannot be used; check its owner, mode and free space.
    #[error("cannot use {path}: {reason}")]
    DataDir {
        /// The file or directory.
        path: PathBuf,
        /// The kind of I/O error.
        kind: io::ErrorKind,
        /// The operating system's error message.
        reason: String,
    },
    /// Another node, in this or another process, is using the data directory. Stop that node, or
    /// give each node its own directory. All nodes of a process take `MOSAIK_DATA_DIR`, unless they
    /// set a directory or call [`Builder::no_env`].
    #[error("{path} is in use by another node; stop it, or give each a data directory of its own{origin}", origin = data_dir_origin(.path))]
    DataDirInUse {
        /// The directory.
        path: PathBuf,
    },
    /// The data directory was made by a node of another network. Give that network's id, or another directory.
    #[error("{path} belongs to another network; give that network's id, or another data directory{origin}", origin = data_dir_origin(.path))]
    DataDirOfAnotherNetwork {
        /// The directory.
        path: PathBuf,
    },
    /// The node cannot [attest](Builder::attest) its key. **Requires the `tdx` feature.**
    #[cfg(feature = "tdx")]
    #[error(transparent)]
    Attestation(#[from] TdxError),
    /// No socket could be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// This peer's catalog entry exceeds a limit, for example by having too many tags.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// The node's name is empty or too long.
    #[error("the node's name must have 1 to {MAX_NAME} bytes; give another, or leave `name` out")]
    Name,
    /// A name in [`founded_by`](Builder::founded_by) is empty or too long.
    #[error("each name in `founded_by` must have 1 to {MAX_NAME} bytes")]
    FoundedBy,
    /// The node's zone is empty or too long.
    #[error("the zone must have 1 to {MAX_ZONE} bytes; give another, or leave `zone` out")]
    Zone,
    /// The operating system refuses a handler for SIGTERM or Ctrl-C.
    #[error("cannot listen for signals: {0}; `catch_signals(false)` starts the node without")]
    Signals(String),
    /// A [variable](Builder::env) has a bad value, is misspelled, or is one that an attested node must not take from its
    /// host. The error never holds the value.
    #[error("the variable {variable} cannot be used: {reason}")]
    Variable {
        /// The variable's name.
        variable: &'static str,
        /// The cause, or the remedy.
        reason: String,
    },
    /// The address of the HTTP server cannot be bound.
    #[error("cannot serve HTTP on {addr}: {reason}; give another address")]
    Http {
        /// The address.
        addr: SocketAddr,
        /// The operating system's error message.
        reason: String,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "dht")]
    #[test]
    fn offline_disables_dht_unless_requested() {
        let nodes = |builder: Builder| builder.dht_config().map(|dht| dht.bootstrap);
        let builder = || Builder::new("n".into());
        assert_eq!(nodes(builder()), Some(None), "the public nodes");
        assert_eq!(nodes(builder().dht(false)), None);
        assert_eq!(nodes(builder().offline()), None);
        assert_eq!(nodes(builder().bind(([127, 0, 0, 1], 0).into())), None);
        assert_eq!(nodes(builder().dht(true).offline()), Some(None));
        assert_eq!(nodes(builder().offline().dht(true)), Some(None));
        let own = Some(Some(vec!["a:1".to_owned(), "b:2".to_owned()]));
        let add = |builder: Builder| builder.dht_bootstrap(["a:1"]).dht_bootstrap(["b:2"]);
        assert_eq!(nodes(add(builder())), own);
        assert_eq!(nodes(add(builder()).offline()), own);
        assert_eq!(nodes(add(builder().offline())), own);
        assert_eq!(nodes(add(builder()).dht(false)), None);
        // An accidentally empty list must not fall back to the public nodes.
        let empty = builder().dht_bootstrap(Vec::<String>::new());
        assert_eq!(nodes(empty), Some(Some(Vec::new())));
    }

    #[cfg(feature = "lan")]
    #[test]
    fn offline_disables_lan_unless_requested() {
        let is_on = |builder: Builder| builder.lan_keys().is_some();
        let builder = || Builder::new("n".into());
        let at = |addr: &str| builder().bind(addr.parse().unwrap());
        assert!(is_on(builder()) && is_on(at("0.0.0.0:0")));
        assert!(!is_on(builder().lan(false)) && !is_on(at("127.0.0.1:0")));
        assert!(!is_on(builder().offline()));
        assert!(is_on(builder().offline().lan(true)));
        assert!(is_on(builder().lan(true).offline()));
    }

    #[test]
    fn env_catches_signals_only_in_process_one() {
        let wants = |builder: Builder| [1, 2].map(|process| builder.wants_signals(process));
        let builder = || Builder::new("n".into());
        assert_eq!(wants(builder()), [false, false]);
        assert_eq!(wants(builder().env()), [true, false]);
        assert_eq!(wants(builder().catch_signals(true)), [true, true]);
        assert_eq!(wants(builder().catch_signals(false).env()), [false, false]);
    }

    #[test]
    fn offline_keeps_explicit_relays() {
        let relays = |builder: Builder| {
            let reach = builder.reach().unwrap();
            let urls = |relays: Vec<_>| relays.iter().map(ToString::to_string).collect::<Vec<_>>();
            (reach.outside, reach.relays.map(urls))
        };
        let builder = || Builder::new("n".into());
        assert_eq!(relays(builder()), (true, None), "the public ones");
        assert_eq!(relays(builder().offline()), (false, None));
        let one = "https://one.example/";
        let two = "https://two.example/";
        let own: Option<Vec<String>> = Some(vec![one.into(), two.into()]);
        let add = |builder: Builder| builder.relays([one]).relays([two]);
        assert_eq!(relays(add(builder())), (true, own.clone()));
        assert_eq!(relays(add(builder()).offline()), (false, own.clone()));
        assert_eq!(relays(add(builder().offline())), (false, own));
        // An accidentally empty list must not fall back to the public relays.
        let none = builder().relays(Vec::<String>::new());
        assert_eq!(relays(none), (true, Some(Vec::new())));
    }

    #[tokio::test]
    async fn invalid_relay_or_address_fails_with_hint() {
        let check = async |builder: Builder, named: &str| {
            let built = builder.shared_secret("s").offline().build();
            let error = built.await.unwrap_err().to_string();
            assert!(error.contains(named) && error.contains("give"), "{error}");
        };
        let builder = || Builder::new("n".into());
        for url in ["relay.example", "ftp://relay.example", ""] {
            check(
                builder().relays(["https://fine.example", url]),
                &format!("`{url}`"),
            )
            .await;
        }
        check(builder().relay_proxy("proxy.example:3128"), "proxy").await;
        check(builder().relay_authority("ca.pem"), "no certificate").await;
        let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        check(builder().relay_authority(damaged), "authority").await;
        for addr in [
            "0.0.0.0:4000",
            "203.0.113.7:0",
            "[::]:4000",
            "224.0.0.1:1",
            "255.255.255.255:1",
        ] {
            check(builder().external_addr(addr.parse().unwrap()), addr).await;
        }
    }

    #[tokio::test]
    async fn second_address_of_one_ip_version_is_refused() {
        let [first, second] = [1, 2].map(|host| SocketAddr::from(([127, 0, 0, host], 0)));
        let built = Builder::new("n".into())
            .offline()
            .bind(first)
            .bind(second)
            .build();
        let error = built.await.unwrap_err().to_string();
        assert!(error.contains("one address for each IP version"), "{error}");
    }

    #[test]
    fn single_stack_wildcard_is_noted() {
        let check = |bind: &[&str], expected: Option<&str>| {
            let bind: Vec<_> = bind.iter().map(|addr| addr.parse().unwrap()).collect();
            let text = unbound(&bind);
            assert_eq!(text.is_some(), expected.is_some(), "{text:?}");
            assert!(expected.is_none_or(|named| text.unwrap().contains(named)));
        };
        check(&["0.0.0.0:4000"], Some("bind [::]:4000"));
        check(&["[::]:4000"], Some("bind 0.0.0.0:4000"));
        check(&["0.0.0.0:4000", "127.0.0.1:1"], Some("IPv6"));
        check(&["0.0.0.0:4000", "[::]:4000"], None);
        check(&["0.0.0.0:4000", "[::1]:4000"], None);
        check(&["127.0.0.1:4000"], None);
        check(&[], None);
    }
}
