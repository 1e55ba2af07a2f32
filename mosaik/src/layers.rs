//! The subsystems that a feature can turn off, or their stand-ins.
//!
//! A stand-in behaves like a subsystem without handles. So the code that stops a node, and the code that describes it,
//! is the same for each choice of features.

#[cfg(feature = "groups")]
pub(crate) use crate::groups::{GroupExplanation, Groups};
#[cfg(feature = "services")]
pub(crate) use crate::services::{ServiceExplanation, Services};
#[cfg(not(feature = "groups"))]
pub(crate) use absent::{Groups, NoExplanation as GroupExplanation};
#[cfg(not(feature = "services"))]
pub(crate) use absent::{NoExplanation as ServiceExplanation, Services};

#[cfg(not(all(feature = "groups", feature = "services")))]
mod absent {
    use std::{fmt, time::Duration};

    use mosaik_base::{
        error_text::ErrorText,
        status::{Client, Problem, Server},
    };
    use mosaik_net::{declare::Draft, transport::Connection};

    #[derive(Clone, Debug)]
    pub(crate) struct Groups {
        /// Running jobs get this time too.
        pub(crate) task_grace: Duration,
    }

    impl Groups {
        pub(crate) fn begin_grace(&self, _for_snapshots: Duration) -> Duration {
            self.task_grace
        }

        pub(crate) async fn refused_member(
            &self,
            _is_needed: &(dyn Fn(&str) -> bool + Sync),
        ) -> (String, String) {
            std::future::pending().await
        }

        pub(crate) async fn stop_tasks(&self, _grace: Duration) {}

        pub(crate) async fn stop_job_tasks(&self, _grace: Duration) {}

        pub(crate) fn yield_leads(&self) {}

        pub(crate) async fn stop(&self) {}

        pub(crate) async fn close_disk(&self) {}
    }

    #[derive(Clone, Debug)]
    pub(crate) struct Services;

    impl Services {
        pub(crate) fn status(&self) -> (Vec<Server>, Vec<Client>, Vec<Problem>) {
            Default::default()
        }

        pub(crate) fn explain(&self) -> Vec<NoExplanation> {
            Vec::new()
        }

        pub(crate) async fn draft(
            &self,
            _name: &str,
            _asker: Option<&Connection>,
        ) -> Result<Draft, ErrorText> {
            Ok(Draft::default())
        }

        pub(crate) fn has_servers(&self) -> bool {
            false
        }

        pub(crate) async fn close(&self, _limit: Duration) {}

        pub(crate) async fn only_streams_left(&self, _limit: Duration) {}

        pub(crate) fn clear(&self) {}
    }

    /// The explanation of a handle that cannot exist.
    #[derive(Clone, Debug)]
    pub(crate) enum NoExplanation {}

    impl NoExplanation {
        pub(crate) fn cause(&self) -> Option<String> {
            match *self {}
        }
    }

    impl fmt::Display for NoExplanation {
        fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
            match *self {}
        }
    }
}
