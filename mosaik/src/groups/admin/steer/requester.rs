//! The sender of an order, and its rights.

use mosaik_base::id::PeerId;
use mosaik_groups::{
    member::{
        local_member::LocalMember,
        peers::{PeerConnection, PeerTable},
    },
    proto::membership::Goal,
};

use super::message::Order;

#[derive(Clone, Copy, Debug)]
pub(in crate::groups::admin) struct Requester {
    pub(super) peer: PeerId,
    /// Whether the peer has proved a key, a ticket or the operator's secret. No other peer changes the node's readiness.
    pub(super) is_proved: bool,
}

impl Requester {
    pub(in crate::groups::admin) fn of(conn: &PeerConnection, has_passed_guard: bool) -> Self {
        Self {
            peer: conn.connection.peer(),
            is_proved: has_passed_guard || conn.operator.is_proved(),
        }
    }

    /// This node's own program.
    pub(in crate::groups::admin) fn own(peer_table: &PeerTable) -> Self {
        Self {
            peer: peer_table.mesh().me,
            is_proved: true,
        }
    }
}

/// Whether members send this order by themselves, so that it needs no operator's secret.
pub(in crate::groups::admin) fn is_upkeep(
    order: Order,
    member: &LocalMember,
    conn: &PeerConnection,
) -> bool {
    match order {
        Order::Attempt {
            goal: Goal::Release(peer),
            ..
        } => peer == conn.connection.peer(),
        // The leader of a key retires a host that the directory has replaced.
        Order::Attempt {
            goal: Goal::Remove(_),
            ..
        }
        | Order::Retire { .. } => member.shared().assignment().is_some() && member.is_member(conn),
        Order::Attempt { .. } | Order::Seal | Order::Drain | Order::Undo => false,
    }
}
