//! The part of a node's status that describes servers and clients.

use super::facts::{ClientFacts, RouteFacts, ServerFacts};
use crate::{
    compact::{Order as _, VecMap},
    status::{Calls, Client, Server},
};

/// One item for each service that is offered, or that still has calls while it closes.
pub(super) fn server_statuses(
    servers: Vec<ServerFacts>,
    mut calls: VecMap<String, Vec<Calls>>,
) -> Vec<Server> {
    let mut loads = VecMap::<_, (usize, usize)>::new();
    for server in servers {
        if server.is_online || server.running > 0 {
            let load = loads.entry(server.service).or_default();
            *load = (load.0 + server.running, load.1 + server.queued);
        }
    }
    let status = |(service, (running, queued))| Server {
        methods: calls.remove(&service).unwrap_or_default(),
        service,
        running,
        queued,
    };
    loads.into_iter().map(status).collect()
}

/// One item for each service that has a client or was called.
pub(super) fn client_statuses(
    clients: Vec<ClientFacts>,
    calls: VecMap<String, Vec<Calls>>,
) -> Vec<Client> {
    let mut merged = VecMap::<_, Client>::new();
    for client in clients.into_iter().filter(|it| !it.has_ended) {
        let all = merged.entry(client.service).or_default();
        let routes = client.routes.iter();
        let ready = routes.filter(|(_, it)| matches!(it, RouteFacts::Ready { .. }));
        all.servers.extend(ready.map(|(peer, _)| *peer));
        // A program that creates a client for each call would otherwise always seem to wait.
        let waits = client.waits.filter(|_| !client.is_starting);
        all.waits = all.waits.take().or(waits);
    }
    for (service, methods) in calls {
        if merged.contains_key(&service) || methods.iter().any(|it| it.latency.count() > 0) {
            merged.entry(service).or_default().methods = methods;
        }
    }
    let status = |(service, mut client): (_, Client)| {
        client.servers.order();
        client.servers.dedup();
        Client { service, ..client }
    };
    merged.into_iter().map(status).collect()
}
