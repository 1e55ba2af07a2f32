//! The part of a node's status that describes servers and clients.

use mosaik_base::{
    compact::{Order as _, VecMap},
    status::{Calls, Client, Recent, Server, Severity},
};

use super::{
    facts::{ClientFacts, MethodFacts, RouteFacts, ServerFacts},
    proto::episode::Extent,
};

/// The most pairs of method and server that a status lists for one service.
const MAX_RECENT: usize = 1024;

/// One item for each service that is offered, or that still has calls while it closes.
pub(super) fn server_statuses(
    servers: Vec<ServerFacts>,
    mut calls: VecMap<String, Vec<Calls>>,
) -> Vec<Server> {
    let mut merged = VecMap::<_, Server>::new();
    for server in servers {
        if server.is_online || server.running > 0 {
            let all = merged.entry(server.service).or_default();
            all.running += server.running;
            all.queued += server.queued;
            if server.is_online {
                all.recent = recent(&server.methods);
            }
        }
    }
    let status = |(service, server)| Server {
        methods: calls.remove(&service).unwrap_or_default(),
        service,
        ..server
    };
    merged.into_iter().map(status).collect()
}

/// One item for each service that has a client or was called.
pub(super) fn client_statuses(
    clients: Vec<ClientFacts>,
    calls: VecMap<String, Vec<Calls>>,
    asked: &VecMap<String, Vec<MethodFacts>>,
) -> Vec<Client> {
    let mut merged = VecMap::<_, Client>::new();
    for client in clients.into_iter().filter(|client| !client.has_ended) {
        let all = merged.entry(client.service).or_default();
        let routes = client.routes.iter();
        let ready = routes.filter(|(_, route)| matches!(route, RouteFacts::Ready { .. }));
        all.servers.extend(ready.map(|(peer, _)| *peer));
        // A program that creates a client for each call would otherwise always seem to wait.
        if !client.is_starting && all.waits.is_none() {
            all.waits = client.waits;
        }
    }
    for (service, methods) in calls {
        if merged.contains_key(&service) || methods.iter().any(|calls| calls.latency.count() > 0) {
            merged.entry(service).or_default().methods = methods;
        }
    }
    let status = |(service, mut client): (String, Client)| {
        client.recent = recent(asked.get(&service).map_or(&[], Vec::as_slice));
        client.servers.order();
        client.servers.dedup();
        Client { service, ..client }
    };
    merged.into_iter().map(status).collect()
}

/// The methods with problems come first.
fn recent(methods: &[MethodFacts]) -> Vec<Recent> {
    let item = |facts: &MethodFacts| {
        let extents = [
            facts.failing.map(|(extent, _)| extent),
            facts.hung.map(|(extent, _)| extent),
        ];
        Recent {
            server: facts.server,
            calls: facts.counts.read(facts.method),
            hung: facts.hung.map_or(0, |(_, calls)| calls),
            has_last_failed: facts.has_last_failed,
            severity: extents
                .into_iter()
                .flatten()
                .min()
                .map(|extent| match extent {
                    Extent::All => Severity::Fault,
                    Extent::Part => Severity::Risk,
                }),
            non_exhaustive: (),
        }
    };
    let (mut listed, sound): (Vec<_>, Vec<_>) = methods
        .iter()
        .map(item)
        .partition(|recent| recent.severity.is_some() || recent.has_last_failed);
    listed.extend(
        sound
            .into_iter()
            .filter(|recent| recent.calls.latency.count() > 0),
    );
    listed.truncate(MAX_RECENT);
    listed
}
