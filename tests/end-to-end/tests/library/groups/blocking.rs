//! Tasks that block their thread, which a simulation cannot show.

use std::{future::pending, sync::mpsc as blocking, time::Duration};

use mosaik::collections::{Hold, Lock};
use mosaik_tests::{unique, within};
use tokio::{sync::mpsc, task::block_in_place, time::timeout};

use super::three;

const LEASE: Duration = Duration::from_secs(6);

#[tokio::test(flavor = "multi_thread")]
async fn blocked_holder_keeps_its_lock_during_a_shutdown() {
    let nodes = three(&unique("blocked holder")).await;
    let (sender, mut starts) = mpsc::channel(4);
    for (at, node) in nodes.iter().enumerate() {
        let (sender, lock) = (
            sender.clone(),
            Lock::builder(node, "job").founders(3).writer(),
        );
        let task = lock.hold_with_lease(LEASE, move |hold| {
            let (unblock, unblocked) = blocking::channel::<()>();
            sender
                .try_send((at, Hold::control(&hold), unblock))
                .unwrap();
            block_in_place(|| unblocked.recv().unwrap_err());
            pending()
        });
        task.detach();
    }
    let (holder, control, unblock) = within(starts.recv()).await.unwrap();
    tokio::join!(nodes[holder].shutdown(), async {
        within(control.stopping()).await;
        let second = timeout(LEASE * 4 / 3, starts.recv()).await;
        assert!(second.is_err(), "two holders work");
        drop(unblock);
        assert_ne!(within(starts.recv()).await.unwrap().0, holder);
    });
}
