//! A node outlasts a lack of threads or file descriptors. This test has its own binary because it lowers
//! the limits of its process.
#![cfg(all(target_os = "linux", target_pointer_width = "64"))]

use std::{fs, time::Duration};

use mosaik::Group;
use mosaik_tests::{Wait, loopback, machines::Counter, unique, until, within};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The stack of each blocking thread. At this size, a limit on the address space refuses only threads. Unlike
/// `ulimit -u`, that limit also binds root.
const STACK: usize = 512 << 20;

/// A number in `/proc/self/status`.
fn process_status(name: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let mut words = status.split_whitespace().skip_while(|word| *word != name);
    words.nth(1).unwrap().parse().unwrap()
}

#[test]
fn group_comes_online_after_shortage() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime
        .enable_all()
        .thread_stack_size(STACK)
        .thread_keep_alive(Duration::from_millis(10));
    runtime.build().unwrap().block_on(async {
        let threads = process_status("Threads:");
        let dir = tempfile::tempdir().unwrap();
        let builder = loopback(&unique("shortage")).data_dir(dir.path());
        let node = builder.build().await.unwrap();
        let first: Group<Counter> = node.groups().join("first");
        within(first.execute(1)).await.unwrap();
        for (resource, remedy) in [(Resource::As, "ulimit -u"), (Resource::Nofile, "ulimit -n")] {
            Wait::DEFAULT.block_until(&|| process_status("Threads:") == threads);
            let before = getrlimit(resource);
            let current = match resource {
                Resource::As => Some(process_status("VmSize:") * 1024 + STACK as u64 / 2),
                _ => Some(0),
            };
            setrlimit(resource, Rlimit { current, ..before }).unwrap();
            let group: Group<Counter> = node.groups().join(format!("{resource:?}"));
            until(|| format!("{:?}", node.health()).contains(remedy)).await;
            assert!(!group.is_online());
            setrlimit(resource, before).unwrap();
            assert_eq!(within(group.execute(1)).await.unwrap(), 1);
        }
        assert_eq!(within(first.execute(1)).await.unwrap(), 2);
    });
}
