//! The member's side of report requests and admin requests.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use mosaik_base::id::GroupId;
use mosaik_groups::{
    common::{error::Refusal, keys::GroupKeys, options},
    member::{
        local_member::LocalMember,
        peers::{PeerConnection, PeerTable},
        stopped::Stopped,
    },
    message::{client::End, peer::Header},
};
use mosaik_net::{
    tickets::{NotAdmitted, RequiredTickets},
    transport::{CloseCode, Halves, Link, LinkError, refuse, within},
};
use tokio::sync::SemaphorePermit;
use tracing::warn;

use super::{
    deletion, export, import,
    incoming::Incoming,
    line,
    message::{Envelope, MAX_DELETION, MAX_REPORT, MAX_REQUEST, Rejection},
    own_report::own_report,
    request::{AnyRequest, Delete, Order, Steer},
    reserved_export,
    steer::{self, NO_GROUP, Requester},
    timers,
};

/// Time limit for an operator to send its request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a stream of an operator. Any node that was admitted to the network may ask for a report.
pub(in crate::groups) fn serve<'a>(
    peer_table: &'a PeerTable,
    conn: Option<&'a PeerConnection>,
    header: Header,
    halves: Halves,
) -> BoxFuture<'a, Result<(), LinkError>> {
    Box::pin(async move {
        match (header, conn) {
            (Header::Report { group }, _)
                if let Some((_, report)) = own_report(peer_table, &group) =>
            {
                let link = Link::<_, ()>::resume(halves, MAX_REPORT);
                link.tx.reply(&report).await
            }
            (Header::Order { group }, Some(conn))
                if let Some(member) = peer_table.local_member(&group) =>
            {
                serve_member(peer_table, &member, conn, halves).await
            }
            (Header::Order { group }, Some(conn))
                if let Some(stopped) = peer_table.stopped(&group) =>
            {
                serve_stopped(peer_table, &stopped, conn, halves).await
            }
            (Header::Order { group }, Some(conn)) if group == GroupId::from_name(NO_GROUP) => {
                serve_node(peer_table, conn, halves, MAX_REQUEST).await
            }
            (Header::Line { group }, Some(conn))
                if let Some(member) = peer_table.local_member(&group) =>
            {
                line::serve(member, conn, halves).await
            }
            (Header::Deletion, Some(conn)) => {
                serve_node(peer_table, conn, halves, MAX_DELETION).await
            }
            _ => refuse(halves, CloseCode::NotFound),
        }
    })
}

/// Executes a request for a running member.
async fn serve_member(
    peer_table: &PeerTable,
    member: &Arc<LocalMember>,
    conn: &PeerConnection,
    halves: Halves,
) -> Result<(), LinkError> {
    let (envelope, mut incoming) = receive(conn, halves, MAX_REQUEST).await?;
    let name = member.shared().name();
    let guard = Guard {
        group: member.group(),
        name,
        keys: member.keys(),
        tickets: match envelope.request.reveals_state() {
            true => member.tickets(),
            false => member.client_tickets(),
        },
        needs_secret: match envelope.request {
            AnyRequest::Verify(_) | AnyRequest::ReadLastImport(_) => false,
            AnyRequest::Steer(Steer(order)) => !steer::is_upkeep(order, member, conn),
            _ => true,
        },
    };
    let key = match guard.authorize(peer_table, &envelope, &mut incoming).await {
        Ok(key) => key,
        Err(why) => return incoming.reject(why).await,
    };

    let permits = match envelope.request {
        // A follower of the log stays for long, so it must not keep other requests out.
        AnyRequest::ReadLog(_) => member.log_reader_permits(),
        _ => member.admin_permits(),
    };
    let Ok(permit) = permits.try_acquire() else {
        return incoming.reject(Rejection::Busy).await;
    };
    let admitted = Admitted {
        peer_table,
        member,
        incoming,
        permit,
    };
    match envelope.request {
        AnyRequest::Recover(order) => {
            warn!(peer = %conn.connection.peer().short(), group = name, "an operator asks to recover");
            admitted.execute(order).await
        }
        AnyRequest::ChangeCharter(order) => admitted.execute(order).await,
        AnyRequest::UpgradeSchema(order) => admitted.execute(order).await,
        AnyRequest::SetPaused(order) => admitted.execute(order).await,
        AnyRequest::Verify(order) => admitted.execute(order).await,
        AnyRequest::Repair(order) => admitted.execute(order).await,
        AnyRequest::DropResults(order) => admitted.execute(order).await,
        AnyRequest::Compact(order) => admitted.execute(order).await,
        AnyRequest::ReadLastImport(order) => admitted.execute(order).await,
        AnyRequest::Steer(Steer(order)) => {
            let is_proved = member.resolved().is_guarded() || key != options::derived(None);
            let from = Requester::of(conn, is_proved);
            let answer = steer::execute(peer_table, member, order, from).await;
            admitted.release().respond::<Steer>(answer).await
        }
        // A transfer keeps its permit until it has ended.
        AnyRequest::ExportState(request) => export::send(member, request, admitted.incoming).await,
        AnyRequest::ReserveExport(request) => {
            reserved_export::serve(member, request, admitted.incoming).await
        }
        AnyRequest::ImportState(_) => import::receive(member, admitted.incoming).await,
        AnyRequest::ListTimers(_) => timers::send(member, admitted.incoming).await,
        AnyRequest::ReadLog(request) => {
            Box::pin(export::send_log(member, request, admitted.incoming)).await
        }
        AnyRequest::Delete(_) => refuse(admitted.incoming.halves, CloseCode::NotFound),
    }
}

/// Serves a request for a stopped member, which can only be exported.
async fn serve_stopped(
    peer_table: &PeerTable,
    stopped: &Stopped,
    conn: &PeerConnection,
    halves: Halves,
) -> Result<(), LinkError> {
    let (envelope, mut incoming) = receive(conn, halves, MAX_REQUEST).await?;
    let AnyRequest::ExportState(request) = &envelope.request else {
        return refuse(incoming.halves, CloseCode::NotFound);
    };
    let guard = Guard {
        group: stopped.shared.id(),
        name: stopped.shared.name(),
        keys: &stopped.keys,
        tickets: &stopped.tickets,
        needs_secret: true,
    };
    if let Err(why) = guard.authorize(peer_table, &envelope, &mut incoming).await {
        return incoming.reject(why).await;
    }
    let Some(_exporting) = stopped.try_begin_export() else {
        return incoming.reject(Rejection::Busy).await;
    };
    export::send_stopped(stopped, request.copies_files, incoming).await
}

/// Serves the requests for a whole node. The key of any of its clients counts as a proof.
async fn serve_node(
    peer_table: &PeerTable,
    conn: &PeerConnection,
    halves: Halves,
    max_request: usize,
) -> Result<(), LinkError> {
    let (Envelope { request, proof }, incoming) = receive(conn, halves, max_request).await?;
    let writers = peer_table.own_writers();
    if conn.operator.is_missing() {
        let action = match request {
            AnyRequest::Delete(_) => "delete".into(),
            request => format!("{request:?}"),
        };
        let why = lacks_secret(peer_table, conn, NO_GROUP, &action);
        return incoming.reject(why).await;
    }
    let requester = || {
        let group = GroupId::from_name(NO_GROUP);
        let fits = |key: &[u8; 32]| {
            *key != options::derived(None) && conn.is_proof(proof, key, End::Operator, group)
        };
        Requester::of(conn, writers.has_client_key(fits))
    };
    match request {
        AnyRequest::Steer(Steer(steer::Order::Seal)) => {
            let answer = steer::seal_without_group(peer_table, requester()).await;
            incoming.respond::<Steer>(answer).await
        }
        AnyRequest::Steer(Steer(steer::Order::Undo)) => {
            let answer = steer::undo_without_group(peer_table, requester()).await;
            incoming.respond::<Steer>(answer).await
        }
        AnyRequest::Delete(Delete(step)) if let Some(deleter) = writers.deleter() => {
            let log = &conn.operator.log;
            log.accepted(NO_GROUP, "plan or make a deletion", false);
            let answer = deleter.answer(step).await?;
            incoming
                .respond_within::<Delete>(deletion::WORK, answer.into())
                .await
        }
        _ => refuse(incoming.halves, CloseCode::NotFound),
    }
}

async fn receive(
    conn: &PeerConnection,
    halves: Halves,
    max_request: usize,
) -> Result<(Envelope, Incoming<'_>), LinkError> {
    let mut link = Link::<(), Envelope>::resume(halves, max_request);
    let envelope = within(REQUEST_TIMEOUT, link.rx.answer()).await?;
    let incoming = Incoming {
        conn,
        halves: link.into_halves(),
        proof: None,
    };
    Ok((envelope, incoming))
}

/// The credentials that a group demands for one request.
struct Guard<'a> {
    group: GroupId,
    name: &'a str,
    keys: &'a GroupKeys,
    tickets: &'a RequiredTickets,
    /// Whether the operator must prove the operator's secret, if this node has one.
    needs_secret: bool,
}

impl Guard<'_> {
    /// Checks the operator's credentials, and returns the key that it has proved.
    ///
    /// The member's own proof uses that key too, because during a change of keys the operator may know no other.
    async fn authorize(
        &self,
        peer_table: &PeerTable,
        Envelope { request, proof }: &Envelope,
        incoming: &mut Incoming<'_>,
    ) -> Result<[u8; 32], Rejection> {
        let conn = incoming.conn;
        let Some(key) = conn.proved_key(self.keys, *proof, End::Operator, self.group) else {
            warn!(peer = %conn.connection.peer().short(), group = self.name, action = ?request, "admin request has an invalid key proof");
            return Err(Rejection::Refused(Refusal::Key));
        };
        match conn.admissions.admit_soon(self.group, self.tickets).await {
            Ok(()) => {}
            Err(NotAdmitted::Unknown) => return Err(Rejection::Busy),
            Err(NotAdmitted::Denied(denial)) => {
                let log = &conn.operator.log;
                log.refused(self.name, &format!("{request:?}"), &denial.to_string());
                return Err(Rejection::Refused(denial.into()));
            }
        }
        if self.needs_secret && conn.operator.is_missing() {
            return Err(lacks_secret(
                peer_table,
                conn,
                self.name,
                &format!("{request:?}"),
            ));
        }
        incoming.proof = Some(conn.proof_as(&key, End::Member, self.group));
        Ok(key)
    }
}

fn lacks_secret(
    peer_table: &PeerTable,
    conn: &PeerConnection,
    name: &str,
    action: &str,
) -> Rejection {
    conn.operator.log.lacks_secret(name, action);
    let by = peer_table.mesh().me;
    Rejection::Refused(Refusal::Operator { by })
}

/// An authorized request that holds one of the member's permits.
struct Admitted<'a> {
    peer_table: &'a PeerTable,
    member: &'a LocalMember,
    incoming: Incoming<'a>,
    permit: SemaphorePermit<'a>,
}

impl<'a> Admitted<'a> {
    async fn execute<R: Order>(self, order: R) -> Result<(), LinkError> {
        let response = Box::pin(order.execute(self.peer_table, self.member)).await;
        self.release().respond::<R>(response).await
    }

    /// Returns the permit before the response is sent, or the operator's next request could find the member still busy.
    fn release(self) -> Incoming<'a> {
        drop(self.permit);
        self.incoming
    }
}
