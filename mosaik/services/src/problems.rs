//! Describes the problems of servers. A server and its clients use the same words, so that a survey lists each once.
//!
//! The message of a panic may hold user data, which a status must not.

use mosaik_base::{
    compact::VecMap,
    id::Sentence,
    status::{Code, Kind, Problem, Subject},
};

use super::{
    facts::{MethodFacts, ServerFacts},
    proto::episode::{Extent, Symptom},
};

/// The number of methods that a problem names.
const MAX_NAMED: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Trouble {
    Hung,
    Failing(Symptom),
}

pub(super) fn of_server(server: &ServerFacts) -> Vec<Problem> {
    match &server.closed {
        None => of_methods(&server.service, &server.methods),
        Some(reason) if server.is_refused => {
            let cause = format!("a server was refused: {reason}");
            vec![Subject::new(Kind::Service, &server.service).fault(
                Code::HandleRefused,
                cause,
                "correct the program",
            )]
        }
        Some(_) if server.is_paused => {
            let mut found = of_methods(&server.service, &server.methods);
            let subject = Subject::new(Kind::Service, &server.service);
            found.push(subject.risk(
                Code::ServerPaused,
                "a server is paused",
                "resume or close it; if `resume` has failed, the log has the reason",
            ));
            found
        }
        Some(_) => Vec::new(),
    }
}

/// The methods of one server that have the same trouble share a problem.
pub(super) fn of_methods(service: &str, methods: &[MethodFacts]) -> Vec<Problem> {
    let mut found = VecMap::<_, Vec<_>>::new();
    for facts in methods {
        let hung = facts.hung.map(|(extent, _)| (extent, Trouble::Hung));
        let failing = facts
            .failing
            .map(|(extent, symptom)| (extent, Trouble::Failing(symptom)));
        for (extent, trouble) in hung.into_iter().chain(failing) {
            found
                .entry((facts.server, extent, trouble))
                .or_default()
                .push(facts.method);
        }
    }
    let subject = Subject::new(Kind::Service, service);
    let problems = found.iter().map(|((server, extent, trouble), methods)| {
        let [noun, verb, remedy] = words(*trouble);
        let fault = format!("{noun} of {} {verb} at server ", listed(methods));
        let cause = Sentence::about(&fault, *server, "");
        match extent {
            Extent::All => subject.fault(Code::CallsFail, cause, remedy),
            Extent::Part => {
                subject.risk(Code::CallsFail, Sentence::from("some ").then(cause), remedy)
            }
        }
    });
    let unknown = methods
        .iter()
        .filter_map(|method| of_unknown(&subject, method));
    problems.chain(unknown).collect()
}

fn of_unknown(service: &Subject, facts: &MethodFacts) -> Option<Problem> {
    let names: Vec<_> = facts
        .unknown
        .iter()
        .map(|field| format!("`{field}`"))
        .collect();
    (!names.is_empty()).then(|| {
        let calls = format!("calls of `{}` have arguments that server ", facts.method);
        let fault = format!(" does not know: {}", names.join(", "));
        service.risk(
            Code::ArgumentsUnknown,
            Sentence::about(&calls, facts.server, &fault),
            "finish the deployment; a renamed argument keeps its old name with `#[serde(rename)]`",
        )
    })
}

fn words(trouble: Trouble) -> [&'static str; 3] {
    let Trouble::Failing(symptom) = trouble else {
        return [
            "handlers",
            "hang",
            "they run long past their deadline: find what they wait for, or restart the server",
        ];
    };
    match symptom {
        Symptom::Panics => ["handlers", "panic", "find the panic in the server's log"],
        Symptom::Timeouts => [
            "calls",
            "time out",
            "find what the handlers wait for; if they wait on purpose, declare the method a `long_poll`",
        ],
        Symptom::Busy => [
            "calls",
            "are refused as busy",
            "start further servers, or raise the server's limits",
        ],
        Symptom::Unavailable => [
            "calls",
            "are refused as unavailable",
            "repair what the server needs, or pause the server; the caller's error has the reason",
        ],
        Symptom::Undecodable => [
            "requests or answers",
            "cannot be decoded",
            "give both sides the same types; the caller's error has the reason",
        ],
        Symptom::Unsendable => [
            "answers",
            "cannot be sent",
            "correct the program; the caller's error has the reason",
        ],
    }
}

fn listed(methods: &[&str]) -> String {
    let mut names: Vec<_> = methods
        .iter()
        .take(MAX_NAMED)
        .map(|method| format!("`{method}`"))
        .collect();
    names
        .extend((methods.len() > MAX_NAMED).then(|| format!("{} more", methods.len() - MAX_NAMED)));
    names.join(", ")
}
