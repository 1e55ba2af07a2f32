//! Members of a group as processes, with data that outlives them.

use std::{collections::BTreeMap, path::PathBuf};

use mosaik_tests::{Child, program, unique};
use tempfile::TempDir;

/// Numbered processes of one network.
pub(crate) struct Cluster {
    name: String,
    members: BTreeMap<usize, Member>,
    is_durable: bool,
    /// Dropped after the members, which write to the directory.
    dir: TempDir,
}

impl Cluster {
    pub(crate) fn durable(name: &str) -> Self {
        Self {
            name: unique(name),
            members: BTreeMap::new(),
            is_durable: true,
            dir: tempfile::tempdir().unwrap(),
        }
    }

    pub(crate) fn volatile(name: &str) -> Self {
        Self {
            is_durable: false,
            ..Self::durable(name)
        }
    }

    /// Starts the members 0 to 2, and waits until they are online.
    pub(crate) fn with_three(mut self, name: &str) -> Self {
        for at in 0..3 {
            self.start(at, name);
        }
        for member in self.members.values() {
            member.child.expect("online");
        }
        self
    }

    /// Starts the program `name` on the data of member `at`, as `name NETWORK DIR BOOTSTRAP…`.
    pub(crate) fn start(&mut self, at: usize, name: &str) {
        let mut command = program(name);
        command.arg(&self.name).env("MEMBER_LOG", self.log(at));
        match self.is_durable {
            true => command.arg(self.dir.path().join(at.to_string())),
            false => command.arg("-"),
        };
        command.args(self.members.values().map(|known| &known.ticket));
        let child = Child::command(command);
        let after = |line: String| line.split_once(' ').expect("two words").1.to_owned();
        let ticket = after(child.expect("ticket "));
        child.expect("id ");
        self.members.insert(at, Member { child, ticket });
    }

    /// Shuts a member down. Returns its process, which may still be exiting.
    pub(crate) fn stop(&mut self, at: usize) -> Child {
        let mut child = self.members.remove(&at).expect("a member that runs").child;
        child.tell("stop");
        child.expect("stopped");
        child
    }

    /// Kills a member. Returns its process, whose last lines can still be read.
    pub(crate) fn kill(&mut self, at: usize) -> Child {
        let mut child = self.members.remove(&at).expect("a member that runs").child;
        child.kill();
        child
    }

    pub(crate) fn member(&mut self, at: usize) -> &mut Member {
        self.members.get_mut(&at).expect("a member that runs")
    }

    /// The file to which the program `member` appends its log.
    pub(crate) fn log(&self, at: usize) -> PathBuf {
        self.dir.path().join(format!("{at}.log"))
    }
}

/// A running member process.
pub(crate) struct Member {
    pub(crate) child: Child,
    ticket: String,
}

impl Member {
    /// Sends a command and returns the reply line.
    pub(crate) fn ask(&mut self, command: &str) -> String {
        self.child.tell(command);
        self.child.line().expect("a running process")
    }
}
