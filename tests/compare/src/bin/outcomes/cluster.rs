//! Starts and replaces the members' processes.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
};

use crate::member;

pub(crate) const MEMBERS: usize = 3;

/// The end of the header of an ELF note with a GNU build ID: the note's type, and its owner.
const BUILD_ID_NOTE: &[u8] = b"\x03\0\0\0GNU\0";

/// One version of the members' program.
#[derive(Clone, Copy)]
pub(crate) struct Release {
    pub(crate) build: u8,
    pub(crate) fee: u64,
}

pub(crate) struct Cluster {
    dir: TempDir,
    members: Vec<Process>,
}

struct Process {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Cluster {
    /// Returns once all members are online.
    pub(crate) async fn start(release: Release) -> anyhow::Result<Self> {
        let mut cluster = Self {
            dir: tempfile::tempdir()?,
            members: Vec::new(),
        };
        for index in 0..MEMBERS {
            cluster.members.push(cluster.launch(index, release)?);
        }
        for member in &mut cluster.members {
            member.next_line().await?;
        }
        Ok(cluster)
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Stops a member gracefully, and waits until the release is online on its data.
    pub(crate) async fn replace(&mut self, index: usize, release: Release) -> anyhow::Result<()> {
        self.members[index].stop().await?;
        self.members[index] = self.launch(index, release)?;
        self.members[index].next_line().await.map(drop)
    }

    /// Makes a sale inside a member, and returns its fee.
    pub(crate) async fn sell(&mut self, index: usize) -> anyhow::Result<u64> {
        let member = &mut self.members[index];
        let input = member
            .child
            .stdin
            .as_mut()
            .context("the member has stopped")?;
        input.write_all(b"\n").await?;
        Ok(member.next_line().await?.parse()?)
    }

    pub(crate) async fn stop(mut self) -> anyhow::Result<()> {
        for member in &mut self.members {
            member.child.kill().await?;
        }
        Ok(self.dir.close()?)
    }

    fn launch(&self, index: usize, release: Release) -> anyhow::Result<Process> {
        let mut child = Command::new(self.program(release.build)?)
            .arg(member::FLAG)
            .arg(self.dir())
            .args([index.to_string(), release.fee.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let output = BufReader::new(child.stdout.take().context("no output")?).lines();
        Ok(Process { child, output })
    }

    /// Returns a copy of this program with a build ID of its own, because members tell builds apart by that ID.
    ///
    /// The first call for a build blocks while it writes the copy.
    pub(crate) fn program(&self, build: u8) -> anyhow::Result<PathBuf> {
        let path = self.dir().join(format!("build-{build}"));
        if !path.exists() {
            fs::copy(env::current_exe()?, &path)?;
            let mut bytes = fs::read(&path)?;
            let note = bytes
                .windows(BUILD_ID_NOTE.len())
                .position(|bytes| bytes == BUILD_ID_NOTE);
            let id = note.context("this program has no GNU build ID")? + BUILD_ID_NOTE.len();
            bytes[id] = build;
            fs::write(&path, bytes)?;
            // A member's next fsync could otherwise wait for this file.
            fs::File::open(&path)?.sync_all()?;
        }
        Ok(path)
    }
}

impl Process {
    async fn next_line(&mut self) -> anyhow::Result<String> {
        self.output.next_line().await?.context("a member has ended")
    }

    /// Waiting for a child closes its input.
    async fn stop(&mut self) -> anyhow::Result<()> {
        let status = self.child.wait().await?;
        ensure!(status.success(), "a member has ended with {status}");
        Ok(())
    }
}
