//! Records which files without a name a process holds. No listing of a directory shows such a file.
//!
//! The record belongs to the process, because the holder of a file can outlive the node that made it.

use std::{
    sync::{Arc, LazyLock, Mutex, Weak},
    time::Duration,
};

use super::{lock, sleep};

/// The interval at which a waiting task looks at the claims.
const POLL: Duration = Duration::from_millis(50);

/// The claims of a process or a simulated machine.
#[derive(Clone, Debug, Default)]
pub struct Claims(Arc<Mutex<Vec<Weak<str>>>>);

/// While this value lives, its holder may have a file for the claimed subject.
#[derive(Debug)]
pub struct Claim {
    _subject: Arc<str>,
}

impl Claims {
    pub fn of_process() -> Self {
        static REAL: LazyLock<Claims> = LazyLock::new(Claims::default);
        #[cfg(any(test, feature = "sim"))]
        if let Some(machine) = super::Machine::current() {
            return machine.claims().clone();
        }
        REAL.clone()
    }

    pub fn claim(&self, subject: &str) -> Claim {
        let subject = Arc::<str>::from(subject);
        let mut claims = lock(&self.0);
        claims.retain(|claim| claim.strong_count() > 0);
        claims.push(Arc::downgrade(&subject));
        Claim { _subject: subject }
    }

    /// Waits until the present claims on `subject` are dropped. Later claims do not count.
    pub async fn until_released(&self, subject: &str) {
        let mut present = lock(&self.0).clone();
        present.retain(|claim| claim.upgrade().is_some_and(|claimed| &*claimed == subject));
        while present.iter().any(|claim| claim.strong_count() > 0) {
            sleep(POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::{super::timeout, *};

    #[tokio::test(start_paused = true)]
    async fn only_earlier_claim_on_the_subject_is_awaited() {
        let claims = Claims::default();
        let _other = claims.claim("trades");
        let earlier = claims.claim("orders");
        let mut released = pin!(claims.until_released("orders"));
        assert!(timeout(POLL * 3, &mut released).await.is_err());
        let _later = claims.claim("orders");
        drop(earlier);
        assert!(timeout(POLL * 3, released).await.is_ok());
    }
}
