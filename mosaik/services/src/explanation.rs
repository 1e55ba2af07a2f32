//! A report on a client or a server.

use std::fmt;

use mosaik_base::{compact::VecMap, id::PeerNames};

use super::{
    facts::{ClientFacts, MethodFacts, RouteFacts, ServerFacts},
    problems,
};

/// The state of a client or a server, for humans. The format may change.
#[derive(Clone, Debug)]
pub struct ServiceExplanation {
    heading: String,
    cause: Option<String>,
    lines: Vec<String>,
}

impl ServiceExplanation {
    /// The reason why the handle is not online, in one sentence.
    pub fn cause(&self) -> Option<String> {
        self.cause.clone()
    }

    pub(super) fn of_server(server: ServerFacts, names: &PeerNames) -> Self {
        let ServerFacts {
            service,
            closed,
            clients,
            running,
            queued,
            streams,
            methods,
            json_methods,
            ..
        } = server;
        Self {
            heading: format!("server of `{service}`"),
            cause: closed.map(|reason| format!("`{service}` is not served: {reason}")),
            lines: vec![format!(
                "{clients} client(s), {running} running call(s), {queued} queued call(s), {streams} open stream(s)"
            )],
        }.with_json(&json_methods).with_problems(&service, &methods, names)
    }

    fn with_json(mut self, methods: &[&str]) -> Self {
        for method in methods {
            self.lines.push(format!(
                "the requests or answers of `{method}` travel as JSON"
            ));
        }
        self
    }

    fn with_problems(mut self, service: &str, methods: &[MethodFacts], names: &PeerNames) -> Self {
        for problem in problems::of_methods(service, methods) {
            self.lines.push(names.apply(&problem.sentence()));
        }
        self
    }

    pub(super) fn of_client(
        client: ClientFacts,
        asked: &VecMap<String, Vec<MethodFacts>>,
        names: &PeerNames,
    ) -> Self {
        let mut lines = Vec::new();
        for (peer, route) in client.routes {
            let peer = names.label(peer);
            match route {
                RouteFacts::Connecting => lines.push(format!("{peer}: connecting")),
                RouteFacts::NotAsked(why) => lines.push(format!("{peer}: not asked: {why}")),
                RouteFacts::Ready {
                    is_node_ready,
                    unfit,
                } => {
                    lines.push(match is_node_ready {
                        true => format!("{peer}: ready"),
                        false => format!("{peer}: asked last: its node is not ready"),
                    });
                    for (method, why) in unfit {
                        lines.push(format!("{peer}: not asked for `{method}`: {why}"));
                    }
                }
            }
        }
        Self {
            heading: format!("client of `{}`", client.service),
            cause: client.waits.map(|why| names.apply(&why.sentence())),
            lines,
        }
        .with_json(&client.json_methods)
        .with_problems(
            &client.service,
            asked.get(&client.service).map_or(&[], Vec::as_slice),
            names,
        )
    }
}

impl fmt::Display for ServiceExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            None => writeln!(f, "{}: online", self.heading)?,
            Some(cause) => writeln!(f, "{}: offline: {cause}", self.heading)?,
        }
        (self.lines.iter()).try_for_each(|line| writeln!(f, "  {line}"))
    }
}

/// A client or a server, as conditions see it.
pub(super) trait Explained: fmt::Debug + Send + Sync {
    fn explain(&self, names: &PeerNames) -> ServiceExplanation;
}
