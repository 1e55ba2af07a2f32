//! Tasks that run under a lock.

use mosaik::collections::Lock;
use mosaik_tests::within;
use tokio::sync::{mpsc, oneshot};

use super::{SECOND, build, health, with_hosts};

#[test]
#[ignore = "heavy"]
fn lock_has_one_task_under_faults() {
    with_hosts(2, 3, async |world, hosts| {
        let ((sender, mut starts), mut nodes) = (mpsc::channel(16), Vec::new());
        for (at, host) in hosts.iter().enumerate() {
            let (node, sender) = (build(world, host, |it| it).await.unwrap(), sender.clone());
            let lock = Lock::builder(&node, "job").founders(3).writer();
            let task = lock.hold(move |hold| {
                let (finish, finished) = oneshot::channel::<()>();
                sender.try_send((at, hold, finish)).unwrap();
                async { Ok(finished.await?) }
            });
            task.detach();
            nodes.push(node);
        }
        let (failed, first, finish) = within(starts.recv()).await.unwrap();
        drop(finish);
        let (cut, second, finish) = within(starts.recv()).await.unwrap();
        assert!(!first.is_held() && second.token() > first.token());
        assert!(health(&nodes[failed]).contains("the lock task at "));

        for other in [1, 2] {
            world.cut(&hosts[cut], &hosts[(cut + other) % 3]);
        }
        let (last, third, finish_third) = within(starts.recv()).await.unwrap();
        assert!(finish.is_closed() && last != cut && third.token() > second.token());
        world.heal_all();

        finish_third.send(()).unwrap();
        let repeated = tokio::time::timeout(SECOND * 20, starts.recv()).await;
        assert!(repeated.is_err() && third.is_held());
        let began = world.elapsed();
        nodes[last].shutdown().await;
        within(starts.recv()).await.unwrap();
        assert!(
            world.elapsed() - began < SECOND * 3,
            "the lock was not released"
        );
    });
}
