//! Announces this member's build, and passes the builds of its peers to the poll about panics.

use super::host::Host;

/// The driver's state for the exchange of builds.
#[derive(Debug, Default)]
pub(super) struct Builds {
    is_announced: bool,
}

impl Builds {
    pub(super) fn update(&mut self, host: &Host, has_new_peers: bool) {
        // An observer gets only entries whose results are final.
        let Some(running) = host.running().filter(|running| running.has_raft()) else {
            self.is_announced = false;
            return;
        };
        // A verdict must not wait for a member that still catches up. Such a member's calls wait for its replica.
        let serves = self.is_announced || host.is_online() || host.leads();
        if serves && (has_new_peers || !self.is_announced) {
            host.member().send_build();
            self.is_announced = true;
        }
        let is_member = |member: &_| {
            host.membership()
                .is_some_and(|it| it.members().contains(member))
        };
        let mut connected = host.member().other_builds();
        connected.retain(|(member, _)| is_member(member));
        let connected = connected.into_iter().map(|(_, other)| other).collect();
        let has_said_goodbye = |peer: &_| host.member().has_said_goodbye(peer);
        running
            .replica()
            .panics()
            .set_connected(connected, &has_said_goodbye);
    }
}
