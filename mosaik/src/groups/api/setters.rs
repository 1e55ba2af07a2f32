//! The options that the builders of groups, stores and durable topics have in common.

/// Generates a setter for each option, for a builder with an `options` field.
macro_rules! setters {
    () => {
        setters!(without upgrade_after);

        /// How long all members must run the same newer types before the group switches to them.
        /// Default 10 min. See [`Options::upgrade_after`](crate::groups::Options::upgrade_after).
        pub fn upgrade_after(mut self, delay: ::std::time::Duration) -> Self {
            self.options.upgrade_after = delay;
            self
        }
    };
    // The state of a durable topic has the library's own type, so it never switches to newer types.
    (without upgrade_after) => {
        ::mosaik_base::schema::samples_setter!();

        /// Replaces all options.
        pub fn options(mut self, options: $crate::groups::Options) -> Self {
            self.options = options;
            self
        }

        /// The number of members that found the group together. Default: the network's setting,
        /// which defaults to 1, *development mode*.
        pub fn founders(mut self, founders: usize) -> Self {
            self.options.founders = Some(founders);
            self
        }

        /// The target number of voters: odd, up to 9. Default 5.
        pub fn voters(mut self, voters: usize) -> Self {
            self.options.voters = voters;
            self
        }

        /// Whether the log is kept on disk. Default: if the network has a data directory.
        pub fn durable(mut self, durable: $crate::groups::Durability) -> Self {
            self.options.durable = durable;
            self
        }

        /// How long a voter must be silent before it may be replaced. Default 30 s.
        pub fn evict_after(mut self, silence: ::std::time::Duration) -> Self {
            self.options.evict_after = silence;
            self.options.declares_evict_after.0 = true;
            self
        }

        /// How long the quorum must be lost before the survivors found the group again. Commands
        /// that an unreachable majority acknowledges may be lost. Default: never.
        /// See [`Options::recover_after`](crate::groups::Options::recover_after).
        pub fn recover_after(mut self, lost: ::std::time::Duration) -> Self {
            self.options.recover_after = Some(lost);
            self
        }

        /// How long a command or query waits for its answer. Default 10 s.
        pub fn command_timeout(mut self, limit: ::std::time::Duration) -> Self {
            self.options.command_timeout = limit;
            self
        }

        /// Whether commands and queries fail at once while there is no quorum. Default: no, they wait for one. See
        /// [`Options::fail_fast`](crate::groups::Options::fail_fast).
        pub fn fail_fast(mut self, on: bool) -> Self {
            self.options.fail_fast = on;
            self
        }

        /// The interval between an idle leader's heartbeats. Default: measured. See
        /// [`Options::heartbeat`](crate::groups::Options::heartbeat).
        pub fn heartbeat(mut self, interval: ::std::time::Duration) -> Self {
            self.options.heartbeat = Some(interval);
            self
        }

        /// How long a group that this member leads must be idle before it quiesces. Default 5 s.
        /// See [`Options::quiesce_after`](crate::groups::Options::quiesce_after).
        pub fn quiesce_after(mut self, idle: ::std::time::Duration) -> Self {
            self.options.quiesce_after = idle;
            self
        }

        /// The minimum and maximum time that a follower waits for its leader before it campaigns.
        /// Default: measured. See
        /// [`Options::election_timeout`](crate::groups::Options::election_timeout).
        pub fn election_timeout(
            mut self,
            min: ::std::time::Duration,
            max: ::std::time::Duration,
        ) -> Self {
            self.options.election_timeout = Some((min, max));
            self
        }

        /// A shared secret that members must prove they know. Default: none.
        pub fn key(mut self, key: impl Into<String>) -> Self {
            self.options.key = Some(key.into());
            self
        }

        /// A second key that this node accepts while the key changes. Default: none. See
        /// [`Options::also_accept_key`](crate::groups::Options::also_accept_key).
        pub fn also_accept_key(mut self, key: impl Into<String>) -> Self {
            self.options.also_accept_key = Some(key.into());
            self
        }

        /// Requires members and clients to carry a ticket that `validator` accepts, in addition to
        /// any tickets already required. Default: none. See [`tickets`](crate::tickets).
        pub fn ticket(mut self, validator: impl ::mosaik_net::tickets::TicketValidator) -> Self {
            self.options.tickets.require(validator);
            self
        }

        /// Requires members, observers and exporting nodes to carry a further ticket that `validator` accepts. Default: none.
        ///
        /// A client needs no such ticket, and uses only members that carry it.
        pub fn member_ticket(mut self, validator: impl ::mosaik_net::tickets::TicketValidator) -> Self {
            self.options.member_tickets.require(validator);
            self
        }

        /// Names a ticket class that this deployment stops requiring. Default: none. See
        /// [`Options::withdrawn_tickets`](crate::groups::Options::withdrawn_tickets).
        pub fn withdraw_ticket(mut self, class: impl Into<String>) -> Self {
            self.options.withdrawn_tickets.push(class.into());
            self
        }

        /// Whether this member prefers or avoids leadership. Default: neutral.
        pub fn preference(mut self, preference: $crate::groups::Preference) -> Self {
            self.options.preference = preference;
            self
        }

        /// Whether to open data on disk that was written with different types. Default: such data
        /// is refused. See
        /// [`Options::ignore_stored_types`](crate::groups::Options::ignore_stored_types).
        pub fn ignore_stored_types(mut self, ignore: bool) -> Self {
            self.options.ignore_stored_types = ignore;
            self
        }
    };
}
pub(crate) use setters;
