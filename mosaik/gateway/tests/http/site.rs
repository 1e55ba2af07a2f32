//! One node of the shop, and the gateways in front of it.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use mosaik_tests::{Child, Wait};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::client::Request;

pub(crate) const GATEWAY: &str = env!("CARGO_BIN_EXE_mosaik-gateway");
/// The options that expose the whole shop.
pub(crate) const ALL: &str = "--read till --write till --read market --write market --read shop --write shop \
     --write desk --read trades --write trades --read ticks --read prices";

pub(crate) struct Site {
    pub(crate) node: Child,
    ticket: String,
    dir: TempDir,
}

pub(crate) struct Gateway {
    process: Child,
    pub(crate) address: String,
}

impl Site {
    pub(crate) fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let node = start_node(dir.path(), "1");
        Self {
            ticket: node.expect("ticket ").replace("ticket ", ""),
            node,
            dir,
        }
    }

    pub(crate) fn deploy_second_release(&mut self) {
        self.node.kill();
        self.node = start_node(self.dir.path(), "2");
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn command(&self, options: &str) -> Command {
        let mut command = mosaik_tests::command(GATEWAY);
        command.arg("--network").arg(self.dir.path());
        command.args(["--offline", "--bootstrap", &self.ticket]);
        command.args(options.split_whitespace());
        command
    }

    pub(crate) fn gateway(&self, options: &str) -> Gateway {
        let process = Child::command(self.command(&format!("--listen 127.0.0.1:0 {options}")));
        let line = process.expect("listening on");
        Gateway {
            address: line.split('/').nth(2).unwrap().into(),
            process,
        }
    }

    /// A gateway that has found the whole shop, with the market 7.
    pub(crate) fn ready_gateway(&self) -> Gateway {
        let gateway = self.gateway(ALL);
        gateway.until_ok(|| gateway.request("PUT groups/market/keys/7"));
        gateway.until_ok(|| gateway.request("GET openapi.json"));
        gateway
    }
}

/// The directory is also the name of the network.
fn start_node(dir: &Path, release: &str) -> Child {
    let examples = Path::new(GATEWAY).with_file_name("examples");
    let mut command = mosaik_tests::command(examples.join("gateway_shop"));
    command.args(["1", release]).env("MOSAIK_NETWORK", dir);
    command.env("MOSAIK_DATA_DIR", dir.join("data"));
    Child::command(command)
}

impl Gateway {
    pub(crate) fn request(&self, line: &str) -> Request {
        Request::new(&self.address, line)
    }

    pub(crate) fn post(&self, path: &str, body: impl ToString) -> Request {
        self.request(&format!("POST {path}")).json(body)
    }

    /// Calls a method of the group `till`.
    pub(crate) fn till(&self, method: &str, body: impl ToString) -> Request {
        self.post(&format!("groups/till/call/{method}"), body)
    }

    pub(crate) fn until_ok(&self, request: impl Fn() -> Request) {
        Wait::DEFAULT.block_until(&|| request().send().status == 200);
    }

    /// The most memory that the process has held so far, in bytes. Only Linux reports it.
    pub(crate) fn peak_memory(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id())).ok()?;
        let line = status.lines().find(|line| line.starts_with("VmHWM"))?;
        Some(line.split_whitespace().nth(1)?.parse::<u64>().ok()? << 10)
    }

    pub(crate) fn terminate(&self) {
        let id = Pid::from_raw(self.process.id().cast_signed()).unwrap();
        kill_process(id, Signal::TERM).unwrap();
    }

    pub(crate) fn until_exit(&self) {
        while self.process.line().is_some() {}
    }
}
