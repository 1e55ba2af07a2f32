//! `mosaik call`: a call of a service, or a query or command of a group.

use std::cell::Cell;

use anyhow::{Context as _, anyhow, bail, ensure};

use super::{
    args::Call,
    printer::Printer,
    reach::{connect, is_group, listed, methods_of, servers_of, with_node},
};
use crate::{
    cli::{
        keyed,
        output::{Reader, note},
        signal::{End, Interrupt},
        watcher,
    },
    groups::{GroupError, GroupSchema, Method, Refusal},
    network::Network,
    schema::{Schema, SchemaError},
    services::{DynamicMethod, Outcome},
};

const UNKNOWN: &str = "the outcome is unknown, so check before you repeat the call";

pub(super) async fn run(args: &Call, interrupt: &Interrupt) -> anyhow::Result<End> {
    let calling = Calling {
        args,
        is_in_flight: Cell::new(false),
    };
    let call = async |network: &Network| calling.call(network).await;
    let end = with_node(&args.common, interrupt, call).await?;
    if end == End::Interrupted && calling.is_in_flight.get() {
        note(format_args!("interrupted; {UNKNOWN}"));
    }
    Ok(end)
}

struct Calling<'a> {
    args: &'a Call,
    /// Whether a call that may have effects has no answer yet.
    is_in_flight: Cell<bool>,
}

impl Calling<'_> {
    /// If a service and a group share the name, the service's methods come first.
    async fn call(&self, network: &Network) -> anyhow::Result<()> {
        let (name, wanted) = (&*self.args.subject, &*self.args.method);
        let at = match &self.args.at {
            Some(node) => Some(watcher::resolve(network, node).await?),
            None => None,
        };
        let mut servers = servers_of(network, name);
        servers.retain(|server| at.is_none_or(|at| at == *server));
        let has_group = at.is_none() && is_group(network, name);
        if has_group && (self.args.write || servers.is_empty()) {
            return self.call_group(network).await;
        }
        match at {
            _ if !servers.is_empty() => {}
            Some(at) => bail!("{} does not serve `{name}`", at.short()),
            None => {
                keyed::check_name(network, name).await?;
                bail!("no live peer has a service or a group `{name}`")
            }
        }
        let (_, methods) = methods_of(network, name, &servers, Some(wanted)).await?;
        match methods.iter().find(|it| it.signature.name == wanted) {
            Some(method) => self.call_service(method).await,
            None if has_group => self.call_group(network).await,
            None => {
                let known = listed(methods.iter().map(|it| &*it.signature.name));
                bail!("`{name}` has no method `{wanted}`; its methods are {known}")
            }
        }
    }

    async fn call_service(&self, method: &DynamicMethod) -> anyhow::Result<()> {
        // The attribute puts the arguments into a struct with the name of the method.
        let is_list = method.takes.name() == Some(&method.signature.name);
        let request = self.encode(&method.takes, is_list, &method.returns)?;
        self.is_in_flight.set(!method.signature.is_idempotent);
        let answers = method.call(
            request.into(),
            self.args.metadata()?,
            self.args.common.timeout,
        );
        let answers = answers.await;
        self.is_in_flight.set(false);
        let mut answers = answers.map_err(|error| match error.outcome() {
            Outcome::MayHaveRun => anyhow!("{error}; {UNKNOWN}"),
            Outcome::DidNotRun | Outcome::Ran => error.into(),
        })?;
        let (mut out, mut has_failed) = (Printer::new(self.args.common.json), false);
        while let Some(answer) = answers.next().await? {
            has_failed |= print(&mut out, &method.returns, &answer)?;
            if out.flush()? == Reader::Gone {
                break;
            }
        }
        self.conclude(has_failed)
    }

    async fn call_group(&self, network: &Network) -> anyhow::Result<()> {
        ensure!(
            self.args.metadata()?.is_empty(),
            "nothing was sent: only a service takes metadata"
        );
        let (client, schema) = connect(network, &self.args.subject, &self.args.common).await?;
        let method = self.find(&schema)?;
        let arguments = self.encode(method.takes, method.number.is_some(), method.returns)?;
        let client = client.with_types(schema.clone())?;
        self.is_in_flight.set(method.is_command);
        let result = match method.is_command {
            true => client.command(method.number, &arguments).await,
            false => client.query(method.number, &arguments).await,
        };
        self.is_in_flight.set(false);
        let result = result.map_err(|error| match error {
            GroupError::Refused(Refusal::Machine) => {
                anyhow!("the program rejects a value in the arguments, and the method did not run")
            }
            GroupError::Timeout(_)
            | GroupError::SessionExpired
            | GroupError::Stopped(_)
            | GroupError::Closed
                if method.is_command =>
            {
                anyhow!("{error}; {UNKNOWN}")
            }
            error => error.into(),
        })?;
        let mut out = Printer::new(self.args.common.json);
        let has_failed = print(&mut out, method.returns, &result)?;
        out.flush().and_then(|_| self.conclude(has_failed))
    }

    fn find<'a>(&self, schema: &'a GroupSchema) -> anyhow::Result<Method<'a>> {
        let (name, wanted) = (&self.args.subject, &self.args.method);
        // The schema of a store's transaction does not describe its bytes.
        let is_callable = |it: &Method<'_>| !schema.is_store() || it.name != "transaction";
        let methods = || schema.methods().filter(is_callable);
        let Some(method) = methods().find(|it| it.name == wanted) else {
            let [queries, commands] = [false, true].map(|is_command| {
                let methods = methods().filter(|it| it.is_command == is_command);
                listed(methods.map(|it| it.name))
            });
            bail!(
                "`{name}` has no method `{wanted}`; its queries are {queries}, and its commands are {commands}"
            );
        };
        ensure!(
            self.args.write || !method.is_command,
            "`{wanted}` is a command, which changes the state; add `--write` to send it"
        );
        Ok(method)
    }

    /// Encodes the arguments. If `is_list`, each member of `takes` is one argument.
    fn encode(&self, takes: &Schema, is_list: bool, returns: &Schema) -> anyhow::Result<Vec<u8>> {
        let encoded = match &self.args.arguments[..] {
            _ if returns.is_stated() => Err(SchemaError::Opaque.to_string()),
            arguments if is_list => takes.encode_arguments(arguments),
            [] => (takes.encode_json("request", "null"))
                .or(Err(format!("`request` is missing: give {takes}"))),
            [request] => takes.encode_json("request", request),
            _ => Err("the method takes one JSON value".into()),
        };
        encoded.map_err(|why| anyhow!("nothing was sent to `{}`: {why}", self.args.method))
    }

    fn conclude(&self, has_failed: bool) -> anyhow::Result<()> {
        ensure!(!has_failed, "`{}` returned an error", self.args.method);
        Ok(())
    }
}

/// Prints a result, and returns whether it is an `Err`.
fn print(out: &mut Printer, schema: &Schema, result: &[u8]) -> anyhow::Result<bool> {
    let value = schema.to_large_json(result);
    let value = value.context("the method ran, but its result cannot be shown")?;
    out.print(&value)?;
    Ok(schema.name() == Some("Result") && value.get("Err").is_some())
}
