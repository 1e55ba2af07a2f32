//! Finds the names that the rules mean, and describes the routes of each.

use std::collections::BTreeSet;

use mosaik::dynamic::{Collection, CollectionKind as Kind, DurablePublisher};
use serde_json::{Value, json};

use super::builder::{Builder, Operation, array, escaped, make_optional, object, text};
use crate::{
    conditions::IF_NONE_MATCH,
    gateway::{Callers, Gateway},
    handles::{Handles, OpenGroup, of_key},
    problem::{Code, Problem},
    request::{DEFAULT_PAGE, LEASE, MAX_PAGE, TTL},
    rules::{EVENTS, KEYS, ONLY_FIELD, Right, Rule, Rules},
};

type Described = Result<(), Problem>;

/// Fails if a rule names nothing that is online, because a client from a partial document would lack methods unnoticed.
pub(crate) async fn document(gateway: &Gateway, rules: &Rules) -> Result<Value, Problem> {
    let mut walk = Walk {
        handles: &gateway.handles,
        rules,
        unmatched: rules.iter().collect(),
        builder: Builder::new(),
    };
    for name in BTreeSet::from_iter(rules.iter().flat_map(Rule::names)) {
        Box::pin(walk.describe(name)).await?;
    }
    if let Some(rule) = walk.unmatched.first() {
        let why = format!("no live peer has `{}`", rule.as_str());
        return Err(Code::Unavailable.because(why));
    }
    let has_tokens = matches!(gateway.callers, Callers::WithTokens(_));
    Ok(walk.builder.finish(has_tokens))
}

struct Walk<'a> {
    handles: &'a Handles,
    rules: &'a Rules,
    /// The rules that have covered nothing so far.
    unmatched: Vec<&'a Rule>,
    builder: Builder,
}

impl Walk<'_> {
    /// One name can stand for things of several kinds.
    async fn describe(&mut self, name: &str) -> Described {
        let handles = self.handles;
        if handles.has_group(name) {
            match handles.group(name, None).await {
                Ok(group) => self.group(name, &group, false)?,
                Err(problem) if problem.code == Code::NotFound => self.store(name).await?,
                Err(problem) => return Err(problem),
            }
        }
        if handles.is_keyed(name) {
            self.keyed_group(name).await?;
        }
        if handles.has_service(name) {
            self.service(name).await?;
        }
        if handles.is_durable(name) {
            self.durable_topic(name).await?;
        } else if handles.is_volatile(name) && self.allows(Right::Read, name, "") {
            let message = handles.client(name).datum_type(name).await;
            let message = self
                .builder
                .output(name, &message.map_err(Problem::of_opening)?)?;
            let operation = Operation::new(name, EVENTS, "Subscribes to the new messages.")
                .parameter("query", "key", array(text()))
                .events(object([("value", message)]));
            let path = format!("/v1/topics/{}/events", escaped(name));
            self.builder.add("get", &path, operation);
        }
        Ok(())
    }

    /// Also notes that the part exists.
    fn allows(&mut self, right: Right, name: &str, part: &str) -> bool {
        self.unmatched.retain(|rule| !rule.covers(name, part));
        self.rules.allow(right, name, part)
    }

    fn group(&mut self, name: &str, open: &OpenGroup, is_keyed: bool) -> Described {
        let key = if is_keyed { "/keys/{key}" } else { "" };
        let path = format!("/v1/groups/{}{key}", escaped(name));
        let new = |action: &str, summary| match Operation::new(name, action, summary) {
            operation if is_keyed => operation.parameter("path", "key", text()),
            operation => operation,
        };
        let event = open.group.event_type();
        for method in &open.methods {
            let (right, summary) = match method.is_command {
                true => (Right::Write, "Applies a command."),
                false => (Right::Read, "Runs a linearizable query."),
            };
            if !self.allows(right, name, &method.name) {
                continue;
            }
            let mut operation = new(&method.name, summary);
            let mut arguments = self.builder.input(name, &method.takes)?;
            if let Some(once) = &method.once {
                make_optional(&mut arguments, once);
                operation = operation.idempotency_key();
            }
            let value = self.builder.unwrapped(&mut operation, &method.returns)?;
            operation = operation.body(arguments).answer(value);
            if event.is_some() && !method.is_command {
                operation = operation.cursor();
            }
            let path = format!("{path}/call/{}", escaped(&method.name));
            self.builder.add("post", &path, operation);
        }
        if let Some(event) = event
            && self.allows(Right::Read, name, EVENTS)
        {
            let operation = new(EVENTS, "Follows the events.")
                .parameter("query", "after", text())
                .events(array(self.builder.output(name, &event)?));
            self.builder
                .add("get", &format!("{path}/events"), operation);
        }
        Ok(())
    }

    async fn keyed_group(&mut self, name: &str) -> Described {
        let path = format!("/v1/groups/{}/keys", escaped(name));
        if self.allows(Right::Read, name, KEYS) {
            let operation = Operation::new(name, "list_keys", "Lists the keys.");
            self.builder
                .add("get", &path, operation.answer(array(text())));
        }
        if self.allows(Right::Write, name, KEYS) {
            let operation = Operation::new(name, "create_key", "Creates a key, unless it exists.")
                .parameter("path", "key", text())
                .answer(null());
            self.builder
                .add("put", &format!("{path}/{{key}}"), operation);
        }
        let listed = self.handles.directory(name).await?.list().await;
        let mut keys = listed.map_err(of_key)?.into_iter();
        let is_online = |key: &str| self.handles.has_group(&format!("{name}/{key}"));
        let Some(info) = keys.find(|info| info.exists && is_online(&info.key)) else {
            let why = format!("only a key of `{name}` has its types, so create a key first");
            return Err(Code::Unavailable.because(why));
        };
        let group = self.handles.group(name, Some(&info.key)).await?;
        self.group(name, &group, true)
    }

    async fn service(&mut self, name: &str) -> Described {
        let methods = self.handles.client(name).methods(name).await;
        let mut methods = methods.map_err(Problem::of_opening)?;
        methods.sort_by(|one, other| one.name().cmp(other.name()));
        for method in methods {
            if !self.allows(Right::Write, name, method.name()) {
                continue;
            }
            let arguments = self.builder.input(name, &method.takes())?;
            let mut operation = Operation::new(name, method.name(), "Calls a service.");
            if method.is_idempotent() {
                operation = operation.idempotency_key();
            }
            let value = self.builder.unwrapped(&mut operation, &method.returns())?;
            let operation = match method.is_stream() {
                true => operation.events(value),
                false => operation.answer(value),
            };
            let service = escaped(name);
            let method = escaped(method.name());
            let path = format!("/v1/services/{service}/call/{method}");
            self.builder.add("post", &path, operation.body(arguments));
        }
        Ok(())
    }

    async fn store(&mut self, name: &str) -> Described {
        let store = self.handles.store(name).await?;
        let fields = store.fields().await?;
        if fields
            .iter()
            .any(|field| self.rules.allow(Right::Write, name, field))
        {
            self.leases(name);
        }
        for field in fields {
            let may_read = self.allows(Right::Read, name, &field);
            let may_write = self.allows(Right::Write, name, &field);
            if !may_read && !may_write {
                continue;
            }
            let collection = store.collection(Some(&field)).await?;
            let routes = Routes::of(name, &field);
            if may_read {
                self.reads(&routes, &collection)?;
            }
            if may_write {
                self.writes(&routes, &collection)?;
            }
        }
        Ok(())
    }

    fn leases(&mut self, store: &str) {
        let path = format!("/v1/leases/{}", escaped(store));
        let lease = object([("id", text()), ("ttl_ms", json!({ "type": "integer" }))]);
        let summary =
            "Grants a lease, which ends unless it is renewed within each `ttl`, of at most `1h`.";
        let grant = Operation::new(store, "grant_lease", summary).required_query(TTL, ttl());
        self.builder.add("post", &path, grant.answer(lease.clone()));

        let path = format!("{path}/{{lease}}");
        let of_lease = |action: &str, summary: &str| {
            Operation::new(store, action, summary).parameter("path", LEASE, text())
        };
        let renew = of_lease(
            "renew_lease",
            "Renews a lease. Fails with `lease_ended` if it is too late.",
        );
        self.builder.add("post", &path, renew.answer(lease));
        let revoke = of_lease("revoke_lease", "Ends a lease, and removes its items.");
        self.builder.add("delete", &path, revoke.answer(null()));
    }

    fn reads(&mut self, routes: &Routes<'_>, collection: &Collection) -> Described {
        let mut parts = Vec::new();
        for (member, ty) in [
            (
                "key",
                collection
                    .key
                    .as_ref()
                    .filter(|_| collection.kind != Kind::Vec),
            ),
            ("value", collection.value.as_ref()),
            ("priority", collection.priority.as_ref()),
        ] {
            if let Some(ty) = ty {
                parts.push((member, self.builder.output(routes.store, ty)?));
            }
        }
        if collection.kind == Kind::Lock {
            parts.push(("value", object([("holder", text()), ("token", text())])));
        }
        let row = object(parts);
        let part = |member: &str| row["properties"][member].clone();
        let (whole, item) = match collection.kind {
            Kind::Map | Kind::SortedMap => (array(row.clone()), Some(part("value"))),
            Kind::PriorityQueue => (array(row.clone()), Some(row.clone())),
            Kind::Set => (array(part("key")), Some(boolean())),
            Kind::Vec => (array(part("value")), Some(part("value"))),
            Kind::Counter => (part("value"), None),
            _ => (
                json!({ "anyOf": [part("value"), { "type": "null" }] }),
                None,
            ),
        };
        if item.is_some() {
            self.pages(routes, collection.kind, whole.clone());
        }
        let mut read = routes
            .operation("get", "Reads the collection at one moment.")
            .answer(whole);
        if collection.kind == Kind::Cell {
            read = read.etag();
        }
        self.builder.add("get", &routes.path, read);
        if let Some(item) = item {
            let mut read = routes.item("get_item", "Reads one item.").answer(item);
            if matches!(collection.kind, Kind::Map | Kind::SortedMap) {
                read = read.etag();
            }
            self.builder.add("get", &routes.item_path(), read);
        }
        let mut change =
            json!({ "type": "object", "required": ["change"], "properties": row["properties"] });
        change["properties"]["change"] = text();
        self.watch(routes, collection.kind, change);
        Ok(())
    }

    fn watch(&mut self, routes: &Routes<'_>, kind: Kind, change: Value) {
        let summary = "Lists the selected items and then each change to them, or resumes after the id of an event.";
        let selectors: &[&str] = match kind {
            Kind::SortedMap => &["key", "prefix", "from", "to"],
            Kind::Map | Kind::Set | Kind::PriorityQueue => &["key"],
            _ => &[],
        };
        let mut watch = routes
            .operation(EVENTS, summary)
            .parameter("query", "after", text());
        for name in selectors {
            watch = watch.parameter("query", name, text());
        }
        let path = format!("{}/events", routes.path);
        self.builder.add("get", &path, watch.events(change));
    }

    fn pages(&mut self, routes: &Routes<'_>, kind: Kind, items: Value) {
        let mut page = object([("items", items), ("more", boolean()), ("next", text())]);
        make_optional(&mut page, "next");
        let mut read = routes
            .operation("page", "Reads the items after a cursor.")
            .parameter("query", "after", text())
            .parameter("query", "limit", limit());
        if matches!(kind, Kind::SortedMap | Kind::Vec) {
            read = read
                .parameter("query", "from", text())
                .parameter("query", "to", text());
        }
        let path = format!("{}/items", routes.path);
        self.builder.add("get", &path, read.answer(page));
    }

    fn writes(&mut self, routes: &Routes<'_>, collection: &Collection) -> Described {
        const REMOVES: &str = "Removes the value, and says whether it was there.";
        let (path, mut put, mut delete) = match collection.kind {
            Kind::Cell => (
                routes.path.clone(),
                routes.operation("put", "Sets the value."),
                routes.operation("delete", REMOVES),
            ),
            Kind::Map | Kind::SortedMap | Kind::Set => (
                routes.item_path(),
                routes.item("put_item", "Inserts or replaces one item."),
                routes.item("delete_item", REMOVES),
            ),
            _ => return Ok(()),
        };
        if let Some(value) = &collection.value {
            put = put.body(self.builder.input(routes.store, value)?);
            // Each value has a version, whereas the elements of a set have none.
            put = put.conditions();
            delete = delete.conditions();
        }
        if collection.kind != Kind::Cell {
            let description = "The `id` of a lease, with which the item vanishes. \
                               With `If-None-Match: *`, an item that exists is left alone.";
            let lease = json!({ "type": "string", "description": description });
            put = put.parameter("query", LEASE, lease);
        }
        match collection.kind {
            Kind::Map | Kind::SortedMap => put = put.parameter("query", TTL, ttl()),
            Kind::Set => put = put.parameter("header", IF_NONE_MATCH, text()),
            _ => {}
        }
        self.builder.add("put", &path, put.answer(null()));
        self.builder.add("delete", &path, delete.answer(boolean()));
        Ok(())
    }

    async fn durable_topic(&mut self, name: &str) -> Described {
        let path = format!("/v1/topics/{}", escaped(name));
        if self.allows(Right::Write, name, "") {
            let message = self.handles.publisher(name).await?.datum_type();
            let message = self.builder.input(name, &message)?;
            let mut messages = array(message.clone());
            messages["maxItems"] = DurablePublisher::MAX_BATCH.into();
            let batch = Operation::new(name, "publish_batch", "Stores all messages, or none.")
                .idempotency_key()
                .body(messages)
                .answer(object([
                    ("positions", array(text())),
                    ("repeated", boolean()),
                ]));
            self.builder.add("post", &format!("{path}/batch"), batch);
            let operation = Operation::new(name, "publish", "Stores one message.")
                .idempotency_key()
                .body(message)
                .answer(object([("position", text()), ("repeated", boolean())]));
            self.builder.add("post", &path, operation);
        }
        if !self.allows(Right::Read, name, "") {
            return Ok(());
        }
        let value = self.handles.topic(name).await?.datum_type();
        let unknown = || Code::Unavailable.because(format!("no node describes `{name}`"));
        let mut message = object([
            ("position", text()),
            ("time_ms", json!({ "type": "integer" })),
            (
                "value",
                self.builder.output(name, &value.ok_or_else(unknown)?)?,
            ),
            ("undecoded", text()),
        ]);
        make_optional(&mut message, "value");
        make_optional(&mut message, "undecoded");
        let selecting = |action, summary| {
            Operation::new(name, action, summary)
                .parameter("query", "after", text())
                .parameter("query", "since", text())
                .parameter("query", "last", json!({ "type": "integer", "minimum": 0 }))
                .parameter("query", "key", array(text()))
        };
        let page = object([
            ("datums", array(message.clone())),
            ("gap", boolean()),
            ("more", boolean()),
            ("next", text()),
        ]);
        let read = selecting("page", "Reads the stored messages after a position.");
        let read = read.parameter("query", "limit", limit()).answer(page);
        self.builder.add("get", &path, read);
        let subscribe = selecting(EVENTS, "Subscribes to the messages after a position.");
        self.builder
            .add("get", &format!("{path}/events"), subscribe.events(message));
        Ok(())
    }
}

/// The paths and the operation ids of one collection.
struct Routes<'a> {
    store: &'a str,
    /// Precedes the action in an operation's id.
    prefix: String,
    path: String,
}

impl<'a> Routes<'a> {
    fn of(store: &'a str, field: &str) -> Self {
        let (prefix, field) = match field {
            "" => (String::new(), ONLY_FIELD),
            _ => (format!("{field}_"), field),
        };
        Self {
            store,
            prefix,
            path: format!("/v1/stores/{}/{}", escaped(store), escaped(field)),
        }
    }

    fn operation(&self, action: &str, summary: &str) -> Operation {
        Operation::new(self.store, &format!("{}{action}", self.prefix), summary)
    }

    /// A key that is no string is written as JSON, so each key is text.
    fn item(&self, action: &str, summary: &str) -> Operation {
        self.operation(action, summary)
            .parameter("path", "key", text())
    }

    fn item_path(&self) -> String {
        format!("{}/items/{{key}}", self.path)
    }
}

fn limit() -> Value {
    json!({ "type": "integer", "minimum": 1, "maximum": MAX_PAGE, "default": DEFAULT_PAGE })
}

fn ttl() -> Value {
    let description = "A time to live, as a whole number with the unit `ms`, `s`, `m`, `h` or `d`, such as `10s`.";
    json!({ "type": "string", "description": description })
}

fn null() -> Value {
    json!({ "type": "null" })
}

fn boolean() -> Value {
    json!({ "type": "boolean" })
}
