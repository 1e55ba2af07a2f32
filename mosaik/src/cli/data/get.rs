//! `mosaik get`: prints the items of a collection, and its changes.

use std::{iter, time::Duration};

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::{
    args::Get,
    printer::Printer,
    reach::{connect, is_group, listed, with_node},
};
use crate::{
    cli::{
        output::{Reader, note},
        signal::{End, Interrupt},
    },
    collections::{
        Row, Verb,
        outline::{Kind, Outline},
        reading::{Opening, READ, Request, Response},
    },
    groups::{DynamicClient, GroupError},
    id::PeerId,
    network::Network,
    rt,
    schema::Schema,
    status::suggest,
    wire,
};

/// The pause after a page without changes, or after a failed request.
const POLL: Duration = Duration::from_millis(100);
/// A watcher fails when it falls behind this number of times without catching up.
const MAX_RESETS: u32 = 5;
/// The pause after the second reset in a row. Each further reset doubles the pause.
const RESET_PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(args: &Get, interrupt: &Interrupt) -> anyhow::Result<End> {
    let work = async |network: &Network| get(network, args).await;
    with_node(&args.common, interrupt, work).await
}

async fn get(network: &Network, args: &Get) -> anyhow::Result<()> {
    let (store, field) = split(network, &args.store)?;
    let (client, schema) = connect(network, store, &args.common).await?;
    ensure!(
        schema.is_store(),
        "`{store}` is a group, and no store; call a query, or use {}",
        suggest("follow --state {}", &[store])
    );
    client.settle().await;
    let mut getting = Getting {
        args,
        store,
        client,
        out: Printer::new(args.common.json),
        has_printed: false,
        resets: 0,
    };
    // A reading lives on one member. If the client moves to another member, the reading starts again.
    while getting.read_store(field).await? == Ended::Lost {
        ensure!(
            args.watch || !getting.has_printed,
            "the output is incomplete, because the member has changed or has waited too long; try again"
        );
        rt::sleep(POLL).await;
    }
    Ok(())
}

/// Splits a name into a store and a field. Both may contain dots, and the longest store wins.
fn split<'a>(network: &Network, name: &'a str) -> anyhow::Result<(&'a str, Option<&'a str>)> {
    let dots = name.rmatch_indices('.');
    let splits = dots.map(|(at, _)| (&name[..at], Some(&name[at + 1..])));
    let mut splits = iter::once((name, None)).chain(splits);
    let found = splits.find(|(store, _)| is_group(network, store));
    found.with_context(|| format!("no live peer takes part in a store `{name}`"))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ended {
    Complete,
    Lost,
}

struct Getting<'a> {
    args: &'a Get,
    store: &'a str,
    client: DynamicClient,
    out: Printer,
    has_printed: bool,
    /// The number of times that the watcher has fallen behind since it last caught up.
    resets: u32,
}

impl Getting<'_> {
    async fn read_store(&mut self, field: Option<&str>) -> anyhow::Result<Ended> {
        let store = self.store;
        let Response::Described(schema) = self.ask(&Request::Describe).await? else {
            bail!("the member does not describe `{store}`");
        };
        let outlines = Outline::of(&schema);
        let names = outlines.iter().map(|it| &*it.name);
        let known = listed(names.filter(|it| !it.is_empty()));
        let is_chosen = |it: &Outline| field.is_none_or(|field| field == it.name);
        let count = outlines.iter().filter(|it| is_chosen(it)).count();
        if let (Some(field), 0) = (field, count) {
            bail!("`{store}` has no field `{field}`; its fields are {known}");
        }
        ensure!(
            count == 1 || (self.args.item.is_none() && !self.args.watch),
            "name one field, as in `{store}.FIELD`; the fields are {known}"
        );
        for (index, outline) in outlines.iter().enumerate().filter(|(_, it)| is_chosen(it)) {
            let kind = outline.kind.with_context(|| {
                format!("the schema of `{store}` is stated by hand, so its data cannot be decoded")
            })?;
            let shape = Shape {
                outline,
                kind,
                is_labelled: count > 1,
            };
            let key = self.args.item.as_deref();
            let opening = Opening {
                schema: schema.id(),
                index,
                key: key.map(|key| shape.key(key, self.args.watch)).transpose()?,
                watches: self.args.watch,
            };
            if self.read(&shape, opening).await? == Ended::Lost {
                return Ok(Ended::Lost);
            }
        }
        Ok(Ended::Complete)
    }

    async fn read(&mut self, shape: &Shape<'_>, opening: Opening) -> anyhow::Result<Ended> {
        let (mut request, mut is_empty) = (Request::Open(opening), true);
        for page in 1.. {
            let Response::Page {
                rows,
                reading,
                is_full,
            } = self.ask(&request).await?
            else {
                return Ok(Ended::Lost);
            };
            for row in &rows {
                if row.verb == Verb::Reset && !is_empty {
                    self.resets += 1;
                    if let Some(pause) = pause_after(self.resets)? {
                        if self.out.flush()? == Reader::Gone {
                            return Ok(Ended::Complete);
                        }
                        // The listing would be stale after the pause, so a new reading follows.
                        rt::sleep(pause).await;
                        return Ok(Ended::Lost);
                    }
                }
                let line = match row.verb {
                    _ if self.args.watch => Some(shape.change(row)?),
                    Verb::Set => Some(shape.item(row, self.args.item.is_some())?),
                    Verb::Listed if is_empty => shape.absent(self.args.item.as_deref())?,
                    _ => None,
                };
                if let Some(line) = line {
                    self.out.print(&shape.labelled(line))?;
                    (self.has_printed, is_empty) = (true, false);
                }
            }
            let (Reader::There, Some(reading)) = (self.out.flush()?, reading) else {
                break;
            };
            request = Request::Next { reading, page };
            if !is_full {
                self.resets = 0;
                if rows.is_empty() {
                    rt::sleep(POLL).await;
                }
            }
        }
        Ok(Ended::Complete)
    }

    /// Sends a request. A watcher waits while the store is unavailable.
    async fn ask(&self, request: &Request) -> anyhow::Result<Response> {
        let (request, mut is_noted) = (wire::encode(request)?, false);
        loop {
            match self.client.query(Some(READ), &request).await {
                Ok(response) => match wire::decode(&response)? {
                    Response::Failed(why) => bail!("the member reports: {why}"),
                    response => return Ok(response),
                },
                Err(GroupError::Unsupported(old)) => bail!(
                    "{} runs a version of mosaik that does not serve `get`; update it, or use {}",
                    old.peer.short(),
                    suggest("group export {} FILE", &[self.store])
                ),
                Err(error) if self.args.watch && error.is_transient() => {
                    if !std::mem::replace(&mut is_noted, true) {
                        note("the store is not available; waiting for it");
                    }
                    rt::sleep(POLL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// The pause after a number of resets in a row. One reset is normal, and needs no pause.
fn pause_after(resets: u32) -> anyhow::Result<Option<Duration>> {
    ensure!(
        resets < MAX_RESETS,
        "the collection changes faster than it is read, and the watcher fell behind {MAX_RESETS} times in a row; watch one key, or leave out `--watch`"
    );
    Ok(resets.checked_sub(2).map(|n| RESET_PAUSE * (1 << n)))
}

/// Converts the rows of one collection to JSON.
struct Shape<'a> {
    outline: &'a Outline,
    kind: Kind,
    /// Whether each line names its field, because several fields are printed.
    is_labelled: bool,
}

impl Shape<'_> {
    fn key(&self, word: &str, watches: bool) -> anyhow::Result<Bytes> {
        let encoded = match (&self.outline.key, self.kind) {
            (Some(schema), _) => schema.encode_word("key", word),
            (None, Kind::Vec) if watches => bail!("elements move, so watch the whole `Vec`"),
            (None, Kind::Vec) => Schema::trace::<u64>()?.encode_word("index", word),
            (None, kind) => bail!("a `{kind:?}` has no keys"),
        };
        encoded.map(Bytes::from).map_err(|why| anyhow!(why))
    }

    /// The line for an item. If the operator has given the key, the line leaves it out.
    fn item(&self, row: &Row, is_keyed: bool) -> anyhow::Result<Value> {
        let mut parts = self.parts(row)?;
        let only = match self.kind {
            Kind::Set if is_keyed => return Ok(true.into()),
            Kind::Set => "key",
            Kind::Map | Kind::SortedMap if is_keyed => "value",
            Kind::Map | Kind::SortedMap | Kind::PriorityQueue => return Ok(parts.into()),
            Kind::Vec | Kind::Cell | Kind::Once | Kind::Counter | Kind::Lock => "value",
        };
        Ok(parts.remove(only).unwrap_or_default())
    }

    /// The line for a reading without items.
    fn absent(&self, key: Option<&str>) -> anyhow::Result<Option<Value>> {
        match (self.kind, key) {
            (Kind::Set, Some(_)) => Ok(Some(false.into())),
            (_, Some(key)) => bail!("the collection has no item `{key}`"),
            (Kind::Cell | Kind::Once | Kind::Lock, None) => Ok(Some(Value::Null)),
            (_, None) => Ok(None),
        }
    }

    fn change(&self, row: &Row) -> anyhow::Result<Value> {
        let mut parts = self.parts(row)?;
        let verb = format!("{:?}", row.verb).to_lowercase();
        parts.insert("change".into(), verb.into());
        Ok(parts.into())
    }

    fn labelled(&self, line: Value) -> Value {
        match self.is_labelled {
            true => json!({ "field": self.outline.name, "item": line }),
            false => line,
        }
    }

    fn parts(&self, row: &Row) -> anyhow::Result<Map<String, Value>> {
        let mut parts = Map::new();
        if matches!(row.verb, Verb::Reset | Verb::Listed | Verb::Cleared) {
            return Ok(parts);
        }
        let index = |bytes| wire::decode::<u64>(bytes).map(Value::from);
        if let Some(key) = &self.outline.key {
            parts.insert("key".into(), key.to_large_json(&row.key)?);
        } else if self.kind == Kind::Vec {
            parts.insert("index".into(), index(&row.key)?);
        }
        if row.verb == Verb::Swapped {
            parts.insert("with".into(), index(&row.value)?);
        }
        if matches!(row.verb, Verb::Set | Verb::Inserted) {
            parts.extend(self.value(&row.value)?.map(|it| ("value".into(), it)));
            if let Some(priority) = &self.outline.priority {
                parts.insert("priority".into(), priority.to_large_json(&row.priority)?);
            }
        }
        Ok(parts)
    }

    fn value(&self, bytes: &[u8]) -> anyhow::Result<Option<Value>> {
        Ok(match (&self.outline.value, self.kind) {
            (Some(schema), _) => Some(schema.to_large_json(bytes)?),
            (None, Kind::Counter) => Some(Schema::trace::<i128>()?.to_large_json(bytes)?),
            (None, Kind::Lock) => {
                let (holder, token): (PeerId, u64) = wire::decode(bytes)?;
                Some(json!({ "holder": holder.to_string(), "token": token }))
            }
            (None, _) => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_resets_pause_longer_and_then_fail() {
        let pauses = [1, 2, 3, 4].map(|n| pause_after(n).unwrap().map(|it| it.as_secs()));
        assert_eq!(pauses, [None, Some(1), Some(2), Some(4)]);
        assert!(pause_after(5).is_err());
    }
}
