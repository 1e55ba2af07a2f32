//! The tickets and predicates that one side of a service requires of the other side.

use mosaik_base::error_text::ErrorText;
use mosaik_net::{
    declare::Predicates,
    mesh::{Admission, Mesh},
    tickets::RequiredTickets,
    transport::Connection,
};

#[derive(Clone, Debug)]
pub(super) struct Requirements {
    pub(super) tickets: RequiredTickets,
    pub(super) predicates: Predicates,
}

impl Requirements {
    pub(super) const NONE: Self = Self {
        tickets: RequiredTickets::new(),
        predicates: Predicates::NONE,
    };

    /// Checks the peer of a connection.
    pub(super) async fn admit(
        &self,
        mesh: &Mesh,
        connection: &Connection,
    ) -> Result<Option<Admission>, ErrorText> {
        let admitted = mesh.admit(connection, &self.tickets, &self.predicates);
        admitted.await.map_err(|(_, reason)| reason.into())
    }
}

/// Generates the setters for a builder with a field `settings.requirements`.
macro_rules! requirement_setters {
    () => {
        /// Adds a predicate that the other side must meet, unless it is on this node.
        pub fn require(
            mut self,
            predicate: impl Fn(&::mosaik_net::discovery::Entry) -> bool + Send + Sync + 'static,
        ) -> Self {
            self.settings
                .requirements
                .predicates
                .add(::std::sync::Arc::new(predicate));
            self
        }

        /// Adds a [ticket](mosaik_net::tickets) that the other side must hold, unless it is on this node.
        pub fn ticket(mut self, validator: impl ::mosaik_net::tickets::TicketValidator) -> Self {
            self.settings.requirements.tickets.require(validator);
            self
        }
    };
}
pub(super) use requirement_setters;
