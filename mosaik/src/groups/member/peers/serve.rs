//! Serves the streams of every peer connection.

use std::time::Duration;

use tokio::sync::mpsc;
use tracing::debug;

use super::{PeerConnection, PeerTable};
use crate::{
    groups::{
        admin,
        message::peer::{Control, Header},
    },
    rt,
    transport::{CloseCode, Connection, Halves, Link, LinkError, RecvHalf, SendHalf},
    wire,
};

/// Largest header of a stream, in bytes.
pub(super) const MAX_HEADER: usize = 1024;
/// Largest control message, in bytes.
const MAX_CONTROL: usize = 64 * 1024;
/// Maximum number of control messages per write.
const MAX_BATCH: usize = 1024;
/// How long a peer may take to send a stream's header.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Serves both dialed and accepted connections until the network stops.
pub(super) async fn run(peer_table: PeerTable, mut connections: mpsc::Receiver<Connection>) {
    while let Some(connection) = connections.recv().await {
        let (tasks, peer_table) = (peer_table.tasks().clone(), peer_table.clone());
        tasks.spawn(async move {
            let peer = connection.peer();
            let ended = serve(&peer_table, &connection).await;
            if let Err(error) = ended {
                debug!(peer = %peer.short(), %error, "peer connection ended");
            }
            peer_table.closed(&connection);
        });
    }
}

async fn serve(peer_table: &PeerTable, connection: &Connection) -> Result<(), LinkError> {
    if connection.dialed() {
        let mut link = Link::<Header, Control>::open(connection, MAX_CONTROL).await?;
        link.tx.send(&Header::Control).await?;
        let halves = link.into_halves();
        start_control(peer_table, connection, halves);
    }
    let mut controlled = connection.dialed();
    loop {
        let (send, recv) = connection.accept_bi().await?;
        if !controlled {
            // The control stream must come first, because all other streams depend on it.
            let (header, halves) = header(send, recv).await?;
            if header != Header::Control {
                connection.close(CloseCode::Malformed, "the first stream is not for control");
                return Ok(());
            }
            start_control(peer_table, connection, halves);
            controlled = true;
            continue;
        }
        let (peer_table, connection) = (peer_table.clone(), connection.clone());
        let tasks = peer_table.tasks().clone();
        tasks.spawn(async move {
            if let Err(error) = stream(&peer_table, &connection, send, recv).await {
                debug!(peer = %connection.peer().short(), %error, "a stream of a group ended");
            }
        });
    }
}

async fn header(send: SendHalf, recv: RecvHalf) -> Result<(Header, Halves), LinkError> {
    let mut link = Link::<(), Header>::new((send, recv), MAX_HEADER);
    let header = rt::timeout(HEADER_TIMEOUT, link.rx.recv()).await;
    let header = header.map_err(|_| LinkError::Stream(CloseCode::TimedOut))??;
    let header = header.ok_or(LinkError::Truncated)?;
    Ok((header, link.into_halves()))
}

/// Serves a stream that the peer opened.
async fn stream(
    peer_table: &PeerTable,
    connection: &Connection,
    send: SendHalf,
    recv: RecvHalf,
) -> Result<(), LinkError> {
    let (header, mut halves) = header(send, recv).await?;
    let refuse = |halves: &mut Halves, code| {
        halves.0.reset(code);
        halves.1.0.stop(code);
    };
    let group = match &header {
        Header::Group(header) => header.group,
        Header::Client { group }
        | Header::Report { group }
        | Header::Order { group }
        | Header::TranslatingClient { group }
        | Header::EarlyValues { group, .. }
        | Header::Schema { group, .. } => *group,
        Header::Control => {
            refuse(&mut halves, CloseCode::Malformed);
            return Ok(());
        }
    };
    // Keeps the connection open while this stream is served.
    let conn = peer_table.conn(connection).map(PeerConnection::in_use);
    if let Header::Report { .. } = header
        && let Some(report) = admin::own_report(peer_table, &group)
    {
        return admin::send_report(&report.1, halves).await;
    }
    if let Some(local_member) = peer_table.local_member(&group) {
        match header {
            Header::Group(header)
                if header.from.peer == connection.peer()
                    && local_member.has_session(&header.from, connection) =>
            {
                return local_member.serve(header, halves).await;
            }
            Header::Client { .. } if let Some(conn) = conn.clone() => {
                return Box::pin(local_member.serve_client(conn, halves, false)).await;
            }
            Header::TranslatingClient { .. } if let Some(conn) = conn.clone() => {
                return Box::pin(local_member.serve_client(conn, halves, true)).await;
            }
            Header::Schema { is_full, .. } => {
                return local_member.serve_schema(is_full, halves).await;
            }
            Header::EarlyValues { after, .. } => {
                return local_member.serve_early_values(after, halves).await;
            }
            Header::Order { .. } if let Some(conn) = conn.clone() => {
                return Box::pin(admin::serve_request(&local_member, &conn, halves)).await;
            }
            _ => {}
        }
    } else if let (Header::Order { .. }, Some(conn)) = (header, &conn)
        && let Some(stopped) = peer_table.stopped(&group)
    {
        return Box::pin(admin::serve_stopped(&stopped, conn, halves)).await;
    }
    refuse(&mut halves, CloseCode::NotFound);
    Ok(())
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
    let (conn, messages) = peer_table.open(connection.clone(), session);
    let link = Link::<Control, Control>::resume(halves, MAX_CONTROL);
    let Link { tx, rx } = link;
    let (tasks, receiving) = (peer_table.tasks(), peer_table.clone());
    let sending = conn.clone();
    tasks.spawn(async move {
        let mut tx = tx.into_half();
        if let Err(error) = send(&mut tx, messages).await {
            debug!(%error, "control messages cannot be sent");
            let reason = "the control stream broke";
            sending.connection.close(CloseCode::Done, reason);
        }
    });
    tasks.spawn(async move {
        let (mut rx, conn) = (rx, conn);
        let error = receive(&receiving, &conn, &mut rx).await;
        debug!(?error, "the control stream ended");
        let code = match error {
            Err(LinkError::Decode(_)) => CloseCode::Malformed,
            _ => CloseCode::Done,
        };
        conn.connection.close(code, "the control stream ended");
    });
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
    rx: &mut crate::transport::LinkReceiver<Control>,
) -> Result<(), LinkError> {
    while let Some(message) = rx.recv().await? {
        peer_table.received(conn, message);
    }
    Ok(())
}
