//! Encodes the messages of one type, and decodes those of any stored layout into that type.

use std::{any::Any, sync::Arc};

use mosaik_base::{
    compact::VecMap,
    error_text::{ErrorText, error_text},
    rt,
    schema::{
        FullSchema, Plan, Readable, Schema, Transcoder,
        leaf::{self, Outline},
    },
    wire,
};
use mosaik_net::declare::{KeyOf, MessageEncoder, TopicDecl};
use mosaik_streams::Key;
use serde::{Serialize, de::DeserializeOwned};

use crate::{groups::GroupExplanation, topics::state::block::Layout};

const OTHER_CODEC: &str =
    "a topic cannot change between postcard and JSON, so the changed type needs a new name";
const UNTYPED: &str =
    "the type has changed, and only a program with the new type can send its first message";

type Resolve = fn(&Schema, &Schema) -> Result<Plan, ErrorText>;

/// The default belongs to a refused handle.
#[derive(Clone, Default)]
pub(crate) struct Codec {
    pub(crate) layout: Layout,
    encoder: Arc<MessageEncoder>,
    /// `None` for a handle without a type.
    own: Option<(Arc<FullSchema>, Resolve)>,
    /// For a handle without a type, the declared type that its layout stands for.
    declared: Option<Arc<FullSchema>>,
    /// The way to read each known layout.
    readings: VecMap<u64, Result<Reading, ErrorText>>,
}

/// How the own type reads the messages of one layout.
#[derive(Clone)]
enum Reading {
    /// The layout is that of the own type.
    Direct,
    Planned(Arc<Plan>),
    /// The layout is JSON without an outline, so each message is checked against this outline of the own type.
    Checked(Arc<Outline>),
}

impl Codec {
    pub(crate) fn of<T: Serialize + DeserializeOwned + 'static>(
        declaration: &TopicDecl,
    ) -> Result<Self, ErrorText> {
        let refused = |error| {
            format!(
                "`{}` at {}: {error}",
                declaration.type_name, declaration.location
            )
        };
        let schema = declaration
            .schema_of::<T>("a durable topic")
            .map_err(refused)?;
        let encoder = MessageEncoder::of_message::<T>(Some(&schema)).map_err(refused)?;
        let key = &declaration.options.key;
        let outlined = schema.clone().with_rewrite(leaf::rewrite::<T>);
        let layout = Layout::new(&outlined, key.is_some())?;
        let mut readings = VecMap::new();
        readings.insert(layout.id(), Ok(Reading::Direct));
        Ok(Self {
            layout,
            own: Some((
                Arc::new(FullSchema::of::<T>(&schema, encoder.rules())),
                // Whether a field was renamed depends on the topic's newest layout too.
                |own, written| own.resolve_readable(Readable::of::<T>(), written),
            )),
            declared: None,
            encoder: encoder.with_key(key.clone()),
            readings,
        })
    }

    /// A codec for messages that are encoded already. Only with `declared` can it send the first message of a changed type.
    pub(crate) fn untyped(layout: Layout, declared: Option<Arc<FullSchema>>) -> Self {
        Self {
            layout,
            declared,
            ..Self::default()
        }
    }

    pub(crate) fn encode<T: Serialize + 'static>(
        &self,
        message: &T,
    ) -> Result<(Option<Key>, Vec<u8>), ErrorText> {
        let mut payload = Vec::new();
        let key = self
            .encoder
            .write(message, &mut payload)
            .and_then(|()| self.encoder.key(message, Key::EMPTY));
        Ok((key.map_err(ErrorText::of)?, payload))
    }

    /// Returns the schema by which the requests of idempotency keys are [digested](Schema::content_digest).
    pub(crate) fn schema(&self) -> Schema {
        // Only a refused handle has no layout, and it sends nothing.
        let decoded = self.layout.decode();
        decoded.map_or_else(|_| Schema::stated("", ""), |full| full.schema)
    }

    /// Checks that the own type reads the messages of a layout.
    ///
    /// The type may lack or change variants, because no message need have them. If a message does, a consumer gets
    /// an error for it. Returns those variants.
    pub(super) fn check_reads(&self, written: &Layout) -> Result<Vec<String>, ErrorText> {
        let own = match &self.declared {
            Some(declared) if written.schema != self.layout.schema => declared,
            _ => match (self.plan(written)?, &self.own) {
                (Some(_), Some((own, _))) => own,
                _ => return Ok(Vec::new()),
            },
        };
        let written = Transcoder::without_changed_variants(written.decode()?, own);
        let transcoder = Transcoder::new(&Arc::new(written), own)?;
        transcoder.check_common_variants()?;
        Ok(transcoder.changes().lost_variants.clone())
    }

    /// Fails if the own type seems to have renamed a field of a layout without an alias.
    ///
    /// Only the layout of the topic's newest message settles that. An older layout also fails if one release has removed a
    /// field, and a later release has added another.
    pub(super) fn check_renames(&self, written: &Layout) -> Result<(), ErrorText> {
        if written.schema == self.layout.schema {
            return Ok(());
        }
        if let Some((written, own)) = written.outline().zip(self.layout.outline()) {
            return written.check_renames(&own);
        }
        let own = self.own.as_ref().map(|(own, _)| own);
        if let Some(own) = own.or(self.declared.as_ref())
            && let Ok(written) = written.decode()
            && let written = Transcoder::without_changed_variants(written, own)
            && let Ok(plan) = own.schema.plan_of_peer(&written.schema)
        {
            return plan.check_renames();
        }
        Ok(())
    }

    /// Plans how to read these layouts. The last one must be that of the topic's newest message.
    pub(crate) fn learn(&mut self, layouts: &[Layout]) {
        let Some(newest) = layouts.last() else {
            return;
        };
        let has_renamed = self.check_renames(newest).is_err();
        for layout in layouts {
            if self.knows(layout.id()) {
                continue;
            }
            let mut reading = self.reading_of(layout);
            if has_renamed && reading.is_ok() {
                reading = self.check_renames(layout).and(reading);
            }
            self.readings.insert(layout.id(), reading);
        }
    }

    fn reading_of(&self, written: &Layout) -> Result<Reading, ErrorText> {
        let Some(plan) = self.plan(written)? else {
            return Ok(Reading::Direct);
        };
        Ok(match (written.outline(), self.layout.outline()) {
            (None, Some(own)) => Reading::Checked(Arc::new(own)),
            _ => Reading::Planned(plan),
        })
    }

    /// Returns a codec that also decodes this layout.
    pub(crate) fn reading(&self, layout: &Layout) -> Result<Self, ErrorText> {
        let mut codec = self.clone();
        codec.learn(std::slice::from_ref(layout));
        match codec.readings.get(&layout.id()) {
            Some(Err(why)) => Err(why.clone()),
            _ => Ok(codec),
        }
    }

    /// See [`Schema::check_exact`].
    pub(crate) fn check_exact(&self, payload: &[u8]) -> Result<(), ErrorText> {
        self.encoder.check_exact(payload)
    }

    /// See [`Schema::explain_rejection`].
    pub(crate) fn explain_rejection(
        &self,
        written: &Layout,
        payload: &[u8],
        error: ErrorText,
    ) -> ErrorText {
        match (&self.own, written.decode()) {
            (Some((own, _)), Ok(written)) => {
                own.schema
                    .explain_rejection(&written.schema, payload, error)
            }
            _ => error,
        }
    }

    pub(crate) fn key(&self) -> Option<&KeyOf> {
        self.encoder.key_of()
    }

    pub(crate) fn key_of(&self, message: &dyn Any) -> Option<Key> {
        self.encoder.key(message, Key::EMPTY).ok().flatten()
    }

    /// Adds the codec to the explanation of the topic's group.
    pub(crate) fn explain(&self, mut group: GroupExplanation) -> GroupExplanation {
        group.note = self.note();
        group
    }

    pub(crate) fn note(&self) -> Option<&'static str> {
        self.encoder.is_json().then_some(leaf::EXPLAINED)
    }

    pub(crate) fn knows(&self, layout: u64) -> bool {
        self.readings.contains_key(&layout)
    }

    pub(crate) fn decode<T: DeserializeOwned>(
        &self,
        layout: u64,
        payload: &[u8],
    ) -> Result<T, ErrorText> {
        let reading = self
            .readings
            .get(&layout)
            .ok_or("its schema is not known")?
            .as_ref()?;
        let decoded = rt::caught(|| match reading {
            Reading::Checked(own) if let Err(why) = leaf::check_renames_in(payload, own) => {
                Err(why)
            }
            _ if self.encoder.is_json() => leaf::read_message(payload),
            Reading::Planned(plan) => plan.decode_message(payload),
            _ => wire::decode(payload).map_err(ErrorText::of),
        });
        decoded.map_err(|_| "the type's `Deserialize` has panicked")?
    }

    fn plan(&self, written: &Layout) -> Result<Option<Arc<Plan>>, ErrorText> {
        if written.schema == self.layout.schema {
            return Ok(None);
        }
        let written = written.decode()?;
        let is_json = written.schema.is_json();
        let has_other_codec = self
            .layout
            .decode()
            .is_ok_and(|own| own.schema.is_json() != is_json);
        let (own, resolve) = self.own.as_ref().ok_or(if has_other_codec {
            OTHER_CODEC
        } else {
            UNTYPED
        })?;
        let plan = resolve(&own.schema, &written.schema).or_else(|why| {
            let rest = Transcoder::without_changed_variants(written, own);
            resolve(&own.schema, &rest.schema).map_err(|_| match has_other_codec {
                true => error_text!("{why}; {OTHER_CODEC}"),
                false => why,
            })
        })?;
        Ok(Some(Arc::new(plan)))
    }
}

#[cfg(test)]
mod tests {
    use std::any::{TypeId, type_name};

    use mosaik_net::declare::{self, Location, SchemaSource, TopicOptions, traced};
    use serde::Deserialize;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    struct Order {
        note: Option<u8>,
        #[serde(alias = "parts", default)]
        lines: Vec<Order>,
        // A `Value` makes the whole message travel as JSON.
        extra: Value,
    }

    /// Reads a message of a layout that has no outline, as the versions before 0.2.0 have stored it.
    fn read_without_outline(message: &Value) -> Result<Order, ErrorText> {
        let mut codec = Codec::of::<Order>(&TopicDecl {
            name: "orders",
            type_name: type_name::<Order>(),
            type_id: TypeId::of::<Order>(),
            location: Location { file: "", line: 1 },
            schema: SchemaSource::Traced(|| declare::Codec::Automatic.traced(traced::<Order>)),
            options: TopicOptions::DEFAULT,
        })?;
        let bare = FullSchema::bare(&codec.schema());
        let old = Layout {
            schema: wire::encode(&bare).unwrap().into(),
            has_key: false,
        };
        // The upgraded producer has already sent a message, so the newest layout shows no rename.
        codec.learn(&[old.clone(), codec.layout.clone()]);
        codec.decode(old.id(), &wire::encode(&message.to_string()).unwrap())
    }

    #[test]
    fn json_without_outline_is_refused_after_a_rename() {
        let renamed = json!({ "memo": 7, "lines": [], "extra": 0 });
        let nested = json!({ "note": 1, "parts": [renamed], "extra": 0 });
        let empty = json!({ "memo": null, "extra": 0 });
        for message in [renamed, nested, empty] {
            let error = read_without_outline(&message).unwrap_err();
            let names = "`Order.memo` is written, but `Order.note` is read in its place";
            assert!(error.contains(names), "{error}");
        }
    }

    #[test]
    fn json_without_outline_may_lack_a_field_or_have_one_more() {
        let added = json!({ "extra": { "memo": 7 } });
        let removed = json!({ "memo": 7, "note": 1, "parts": [], "extra": 0 });
        for (message, note) in [(added, None), (removed, Some(1))] {
            assert_eq!(read_without_outline(&message).unwrap().note, note);
        }
    }
}
