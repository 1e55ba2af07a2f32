//! Fetches the schema of each producer of a topic, to decode its messages.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use mosaik_base::{
    compact::VecMap,
    error_text::ErrorText,
    id::{PeerId, TopicId},
    rt::{self, Tasks, watch},
    schema::{Dialect, Fingerprint, JsonText, Schema},
    wire,
};
use mosaik_net::{
    declare::{Described, Description, Place},
    discovery::Catalog,
};
use serde_json::Value;
use tracing::{Span, debug};

use super::client::Client;

/// The maximum number of schema requests to a producer.
const TRIES: usize = 3;
/// How long a message waits for its schema.
const WAIT: Duration = Duration::from_secs(10);
/// Above this number of cached producers, departed producers are evicted.
const MAX_PRODUCERS: usize = 4096;

/// How to decode a producer's messages.
#[derive(Debug)]
pub(crate) enum Format {
    Text,
    Schema(Schema),
    /// The reason why the messages cannot be decoded.
    Unknown(String),
}

impl Format {
    pub(crate) fn to_json(&self, message: &[u8]) -> Result<JsonText, ErrorText> {
        match self {
            Self::Text => wire::decode::<&str>(message)
                .map(|text| Value::from(text).into())
                .map_err(ErrorText::of),
            Self::Schema(schema) => schema.to_json_text(message).map_err(ErrorText::of),
            Self::Unknown(reason) => Err(reason.clone().into()),
        }
    }

    /// Whether the messages are strings or bytes, which look the same on the wire.
    #[cfg(feature = "cli")]
    pub(crate) fn is_bytes(&self) -> bool {
        match self {
            Self::Text => true,
            Self::Schema(schema) => schema.is_bytes(),
            Self::Unknown(_) => false,
        }
    }
}

/// The formats of a topic's producers. Each schema is requested as soon as its producer is
/// discovered, because the producer may leave before its messages are read.
#[derive(Debug)]
pub(crate) struct Formats {
    shared: Arc<FormatCache>,
    tasks: Tasks,
}

impl Drop for Formats {
    fn drop(&mut self) {
        self.tasks.cancel();
    }
}

#[derive(Debug)]
struct FormatCache {
    client: Client,
    topic: String,
    /// The formats of `mosaik pub`, whose process may end before it can be asked.
    own: Vec<(Fingerprint, Arc<Format>)>,
    /// The fingerprint of the types that travel as JSON.
    json: Fingerprint,
    known: Mutex<VecMap<PeerId, ProducerFormat>>,
    changes: watch::Sender<()>,
}

#[derive(Debug)]
struct ProducerFormat {
    fingerprint: Option<Fingerprint>,
    /// The run of the producer's node.
    boot: u64,
    /// `None` while the request is in flight.
    format: Option<Arc<Format>>,
}

impl Formats {
    /// Starts watching the producers of `topic`.
    pub(crate) fn follow(client: &Client, topic: &str) -> Self {
        let text = Schema::trace::<String>();
        let text = text.map(|schema| (schema.fingerprint(), Arc::new(Format::Text)));
        let plain = Description::default().in_dialect(client.dialect);
        let bytes = Schema::trace::<Vec<u8>>().map(|schema| plain.apply(&Place::Datum, &schema));
        let bytes = bytes.map(|schema| (schema.fingerprint(), Arc::new(Format::Schema(schema))));
        let shared = Arc::new(FormatCache {
            client: client.clone(),
            topic: topic.to_owned(),
            // If tracing fails, the schema is requested from the producer instead.
            own: [text, bytes].into_iter().flatten().collect(),
            json: Schema::json(None).fingerprint(),
            known: Mutex::default(),
            changes: watch::Sender::new(()),
        });
        let tasks = Tasks::new(Span::none());
        tasks.spawn(follow(shared.clone(), tasks.clone()));
        Self { shared, tasks }
    }

    /// The format of a producer's messages.
    pub(crate) async fn of(&self, peer: PeerId) -> Arc<Format> {
        let mut changes = self.shared.changes.subscribe();
        let known = async {
            loop {
                changes.mark_unchanged();
                let format = self.shared.known().get(&peer).map(|k| k.format.clone());
                if let Some(Some(format)) = format {
                    return format;
                }
                if changes.changed().await.is_err() {
                    return Arc::new(Format::Unknown("the node is shut down".into()));
                }
            }
        };
        let unknown = || Format::Unknown("it left before it sent its schema".into());
        let format = rt::timeout(WAIT, known).await;
        format.unwrap_or_else(|_| Arc::new(unknown()))
    }
}

/// Requests the schema of each producer that appears in the catalog.
async fn follow(shared: Arc<FormatCache>, tasks: Tasks) {
    let topic = TopicId::from_name(&shared.topic);
    let mut snapshots = shared.client.network.discovery().watch();
    while let Some(catalog) = snapshots.next().await {
        for entry in catalog.iter() {
            let Some(info) = entry.produces(topic) else {
                continue;
            };
            let fingerprint = info.fingerprint.map(Fingerprint::from_bytes);
            if shared.begin(entry.peer(), entry.boot(), fingerprint) {
                tasks.spawn(ask(shared.clone(), entry.peer(), fingerprint));
            }
        }
        shared.forget(&catalog);
    }
}

async fn ask(shared: Arc<FormatCache>, peer: PeerId, fingerprint: Option<Fingerprint>) {
    let mut tries = 0;
    let format = loop {
        tries += 1;
        let described = shared
            .client
            .network
            .streams()
            .describe(peer, &shared.topic)
            .await;
        match described.map(|description| description.schema) {
            Ok(Some(schema)) if shared.client.dialect == Dialect::Plain => {
                break Format::Schema(schema);
            }
            Ok(Some(schema)) => break Format::Schema(shared.described(peer, &schema).await),
            Ok(None) => break Format::Unknown("it serves no schema".into()),
            Err(error) if tries == TRIES => {
                break Format::Unknown(format!("its schema cannot be fetched: {error}"));
            }
            Err(error) => debug!(peer = %peer.short(), %error, "no schema yet"),
        }
    };
    shared.set(peer, fingerprint, Arc::new(format));
}

impl FormatCache {
    /// Adds the forms of the topic's type to the schema of a producer.
    async fn described(&self, producer: PeerId, schema: &Schema) -> Schema {
        let ask = |peer: Option<PeerId>| async move {
            let network = &self.client.network;
            let asked = network.description_for_output(peer, Described::Topic, &self.topic);
            asked.await.in_dialect(self.client.dialect)
        };
        let mut description = ask(Some(producer)).await;
        // The producer's schema has numbers in place of the names of members with aliases.
        if let Some(named) = description.datum() {
            return named;
        }
        // A gateway and the CLI produce without the type, which only a consumer has then.
        if description.is_empty() {
            description = ask(None).await;
        }
        description.apply(&Place::Datum, schema)
    }

    /// Records a producer's fingerprint. Returns whether its schema must be requested.
    fn begin(&self, peer: PeerId, boot: u64, fingerprint: Option<Fingerprint>) -> bool {
        // All types that travel as JSON have one fingerprint, but each has its own outline.
        let has_own_outline =
            self.client.dialect != Dialect::Plain && fingerprint == Some(self.json);
        let mut known = self.known();
        let current = known
            .get(&peer)
            .filter(|current| !has_own_outline || current.boot == boot);
        if current.is_some_and(|current| current.fingerprint == fingerprint) {
            return false;
        }
        // Producers with the same fingerprint share a schema.
        let same = known
            .values()
            .filter(|other| other.fingerprint == fingerprint && !has_own_outline);
        let readable = |format: &&Arc<Format>| !matches!(***format, Format::Unknown(_));
        let mut same = same.filter_map(|other| other.format.as_ref());
        let own = self.own.iter().find(|(own, _)| Some(*own) == fingerprint);
        let format = match fingerprint {
            None => Some(Arc::new(Format::Unknown(
                "its type has no schema, as its declaration cannot be traced".into(),
            ))),
            Some(_) => match own {
                Some((_, format)) => Some(format.clone()),
                None => same.find(readable).cloned(),
            },
        };
        let unknown = format.is_none();
        known.insert(
            peer,
            ProducerFormat {
                fingerprint,
                boot,
                format,
            },
        );
        drop(known);
        self.changes.send_replace(());
        unknown
    }

    fn set(&self, peer: PeerId, fingerprint: Option<Fingerprint>, format: Arc<Format>) {
        if let Some(known) = self.known().get_mut(&peer)
            && known.fingerprint == fingerprint
        {
            known.format = Some(format);
        }
        self.changes.send_replace(());
    }

    fn forget(&self, catalog: &Catalog) {
        let mut known = self.known();
        if known.len() > MAX_PRODUCERS {
            known.retain(|peer, _| catalog.contains(peer));
        }
    }

    fn known(&self) -> MutexGuard<'_, VecMap<PeerId, ProducerFormat>> {
        rt::lock(&self.known)
    }
}
