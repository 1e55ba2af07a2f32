//! Delays the hosts' links in user space with VDE, so that the kernel needs no netem.
//!
//! A frame from a host passes its port, a small bridge, the tap `near`, a hub, `wirefilter` and the
//! tap `far`. The tap `far` replaces the port on the network's bridge.

use std::{
    io::Write as _,
    path::Path,
    process::{Child, Command, Stdio},
    thread::sleep,
    time::Instant,
};

use anyhow::{Context as _, ensure};
use mosaik_tests::DEADLINE;
use mosaik_trials::namespaces::ip;
use tempfile::TempDir;

use super::testbed::POLL_INTERVAL;

/// The delayed links. Their processes end with the namespaces of the run.
pub(crate) struct Wires {
    filters: Vec<Child>,
    _sockets: TempDir,
}

impl Wires {
    /// Inserts a filter into the link of each host.
    pub(crate) fn insert(hosts: usize) -> anyhow::Result<Self> {
        let sockets = tempfile::tempdir()?;
        let mut filters = Vec::new();
        for host in 0..hosts {
            for tap in ["near", "far"] {
                ip(&format!("tuntap add {tap}{host} mode tap"))
                    .context("cannot create a tap: check the access to /dev/net/tun")?;
            }
            ip(&format!("link add wire{host} up type bridge"))?;
            ip(&format!("link set port{host} master wire{host}"))?;
            ip(&format!("link set near{host} master wire{host} up"))?;
            ip(&format!("link set far{host} master bridge up"))?;
            let socket = sockets.path().join(host.to_string());
            let hub = Command::new("vde_switch")
                .args(["--daemon", "--hub", "--tap", &format!("near{host}")])
                .arg("--sock")
                .arg(&socket)
                .stdin(Stdio::null())
                .status()
                .context("cannot run `vde_switch`: install vde-switch")?;
            ensure!(hub.success(), "`vde_switch` failed: {hub}");
            wait_for(&socket.join("ctl"))?;
            let filter = Command::new("wirefilter")
                .args(["-v", &format!("{}:tap://far{host}", socket.display())])
                .stdin(Stdio::piped())
                .stdout(Stdio::null())
                .spawn()
                .context("cannot run `wirefilter`: install vde-wirefilter")?;
            filters.push(filter);
        }
        Ok(Self {
            filters,
            _sockets: sockets,
        })
    }

    /// Sets the round trip between any two hosts.
    pub(crate) fn set_round_trip(&mut self, millis: u32) -> anyhow::Result<()> {
        // A round trip passes two filters in each direction.
        let line = format!("delay {}\n", f64::from(millis) / 4.0);
        for filter in &mut self.filters {
            let console = filter.stdin.as_mut().context("no console")?;
            console
                .write_all(line.as_bytes())
                .context("`wirefilter` has exited")?;
        }
        Ok(())
    }
}

/// Waits for the socket of a hub, because the hub may detach before it listens.
fn wait_for(socket: &Path) -> anyhow::Result<()> {
    let began = Instant::now();
    while !socket.exists() {
        ensure!(began.elapsed() < DEADLINE, "`vde_switch` opens no socket");
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
