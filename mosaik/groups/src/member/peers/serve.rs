//! Serves the streams of every peer connection.

use std::time::Duration;

use futures::future::BoxFuture;
use mosaik_base::{rt::Tasks, wire};
use mosaik_net::transport::{
    Acceptor, CloseCode, Connection, Halves, Link, LinkError, SendHalf, refuse, within,
};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tracing::debug;

use super::{PeerConnection, PeerTable};
use crate::{
    member::{client_server, early_values, peer_server, schema_status},
    message::peer::{Control, Header, MAX_HEADER, Users},
};

/// Largest control message, in bytes.
const MAX_CONTROL: usize = 64 * 1024;
/// Maximum number of control messages per write.
const MAX_BATCH: usize = 1024;
/// Maximum number of streams per connection that await their header. Further streams wait to be accepted.
const MAX_AWAITED: usize = 1024;
/// How long a peer may take to send a stream's header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves a stream with the header `Report`, `Order` or `Line`. The connection is `None` if it has been replaced.
pub(crate) type ServeOperator = for<'a> fn(
    &'a PeerTable,
    Option<&'a PeerConnection>,
    Header,
    Halves,
) -> BoxFuture<'a, Result<(), LinkError>>;

/// Serves a dialed or accepted connection until it ends.
pub(super) async fn run(peer_table: PeerTable, connection: Connection, operator: ServeOperator) {
    if let Err(error) = serve(&peer_table, &connection, operator).await {
        debug!(peer = %connection.peer().short(), %error, "peer connection ended");
    }
    peer_table.closed(&connection);
}

async fn serve(
    peer_table: &PeerTable,
    connection: &Connection,
    operator: ServeOperator,
) -> Result<(), LinkError> {
    let acceptor = Acceptor::new(connection, MAX_AWAITED);
    // The control stream must come first, because all other streams depend on it.
    let control = match connection.dialed() {
        true => (Header::Control, Header::Control.open(connection).await?),
        false => header(acceptor.next().await.ok_or(LinkError::Truncated)?).await?,
    };
    let (Header::Control, halves) = control else {
        connection.close(CloseCode::Malformed, "expected the control stream");
        return Ok(());
    };
    start_control(peer_table, connection, halves);
    while let Some(accepted) = acceptor.next().await {
        let table = peer_table.clone();
        let connection = connection.clone();
        peer_table.tasks().spawn(async move {
            if let Err(error) = stream(&table, &connection, accepted, operator).await {
                debug!(peer = %connection.peer().short(), %error, "a stream of a group ended");
            }
        });
    }
    Ok(())
}

async fn header(
    (halves, _permit): (Halves, OwnedSemaphorePermit),
) -> Result<(Header, Halves), LinkError> {
    let mut link = Link::<(), Header>::resume(halves, MAX_HEADER);
    let header = within(HEADER_TIMEOUT, link.rx.answer()).await?;
    Ok((header, link.into_halves()))
}

/// Serves a stream that the peer opened.
async fn stream(
    peer_table: &PeerTable,
    connection: &Connection,
    accepted: (Halves, OwnedSemaphorePermit),
    operator: ServeOperator,
) -> Result<(), LinkError> {
    let (header, mut halves) = header(accepted).await?;
    // Keeps the connection open while this stream is served.
    let conn = peer_table.conn(connection).map(PeerConnection::in_use);
    if let (Some((users, group)), Some(conn)) = (header.channel(), &conn) {
        let accepted = conn.channels(users).accept(halves, group);
        halves = Box::pin(within(HEADER_TIMEOUT, accepted)).await?;
    }
    let member = |group| peer_table.local_member(&group);
    // The rare kinds are boxed, so that the streams of an idle group do not reserve their memory.
    match header {
        Header::Group(header)
            if let (Some(member), Some(conn)) = (member(header.group), &conn)
                && header.from.peer == connection.peer()
                && member.has_session(&header.from, connection) =>
        {
            peer_server::serve(&member, header, conn, halves).await
        }
        Header::Client { group, translates }
            if let (Some(member), Some(conn)) = (member(group), conn.clone()) =>
        {
            Box::pin(client_server::serve(member, conn, halves, translates)).await
        }
        Header::Schema { group, is_full } if let Some(member) = member(group) => {
            Box::pin(schema_status::serve_schema(&member, is_full, halves)).await
        }
        Header::Interface { group } if let Some(member) = member(group) => {
            Box::pin(schema_status::serve_interface(&member, halves)).await
        }
        Header::EarlyValues { group, after } if let Some(member) = member(group) => {
            Box::pin(early_values::serve(&member, after, halves)).await
        }
        Header::Report { .. } | Header::Order { .. } | Header::Line { .. } | Header::Deletion => {
            operator(peer_table, conn.as_ref(), header, halves).await
        }
        Header::Operator { proof } if let Some(conn) = &conn => {
            Box::pin(conn.operator.serve(proof, halves)).await
        }
        Header::Shared(users) if let Some(conn) = &conn => {
            conn.channels(users).start(halves, peer_table.tasks())
        }
        Header::Control => refuse(halves, CloseCode::Malformed),
        _ => refuse(halves, CloseCode::NotFound),
    }
}

/// Starts to send and receive control messages.
fn start_control(peer_table: &PeerTable, connection: &Connection, halves: Halves) {
    let session = connection.keying_material();
    let session = match session {
        Ok(session) => session,
        Err(error) => {
            connection.close(CloseCode::NotAdmitted, &error.to_string());
            return;
        }
    };
    let Some((conn, messages)) = peer_table.open(connection.clone(), session) else {
        return;
    };
    let link = Link::<Control, Control>::resume(halves, MAX_CONTROL);
    let Link { tx, rx } = link;
    let tasks = peer_table.tasks();
    // The dialer could not open these, because they might overtake its control stream.
    if !connection.dialed() {
        tasks.spawn(open_shared_streams(conn.clone(), tasks.clone()));
    }
    let receiving = peer_table.clone();
    let sending = conn.clone();
    tasks.spawn(async move {
        let mut tx = tx.into_half();
        if let Err(error) = send(&mut tx, messages).await {
            debug!(%error, "control messages cannot be sent");
            let reason = "the control stream failed";
            sending.connection.close(CloseCode::Done, reason);
        }
    });
    tasks.spawn(async move {
        let mut rx = rx;
        let conn = conn;
        let error = receive(&receiving, &conn, &mut rx).await;
        debug!(?error, "the control stream ended");
        let code = match error {
            Err(LinkError::Decode(_)) => CloseCode::Malformed,
            _ => CloseCode::Done,
        };
        conn.connection.close(code, "the control stream ended");
    });
}

async fn open_shared_streams(conn: PeerConnection, tasks: Tasks) {
    for users in [Users::Members, Users::Clients] {
        let opened = Header::Shared(users).open(&conn.connection).await;
        if let Err(error) = opened.and_then(|halves| conn.channels(users).start(halves, &tasks)) {
            debug!(%error, "a shared stream cannot be opened");
        }
    }
}

/// Sends queued messages in batches. Single writes would not keep up when a thousand groups start
/// at once.
async fn send(tx: &mut SendHalf, mut messages: mpsc::Receiver<Control>) -> Result<(), LinkError> {
    let mut batch = Vec::new();
    let mut frames = Vec::new();
    while messages.recv_many(&mut batch, MAX_BATCH).await > 0 {
        for message in batch.drain(..) {
            wire::encode_frame_onto(&message, MAX_CONTROL, &mut frames)?;
        }
        tx.write_all(&frames).await?;
        frames.clear();
    }
    Ok(())
}

async fn receive(
    peer_table: &PeerTable,
    conn: &PeerConnection,
    rx: &mut mosaik_net::transport::LinkReceiver<Control>,
) -> Result<(), LinkError> {
    while let Some(message) = rx.recv().await? {
        peer_table.received(conn, message);
    }
    Ok(())
}
