//! Runs the examples whose roles come from tags, and stops their leaders.

mod exchange;

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    time::{Duration, Instant},
};

use mosaik::{Network, Topic as _};

use crate::{Running, example, unique};

const DEADLINE: Duration = Duration::from_secs(90);

/// The processes of one example, by number, and the lines that they have printed.
struct Processes {
    example: &'static str,
    network: String,
    running: BTreeMap<usize, Running>,
    data: tempfile::TempDir,
    sender: SyncSender<(usize, String)>,
    receiver: Receiver<(usize, String)>,
    lines: Vec<(usize, String)>,
}

impl Processes {
    fn new(example: &'static str) -> Self {
        let (sender, receiver) = sync_channel(1 << 16);
        Self {
            example,
            network: unique(example),
            running: BTreeMap::new(),
            data: tempfile::tempdir().unwrap(),
            sender,
            receiver,
            lines: Vec::new(),
        }
    }

    fn start(&mut self, at: usize, tags: &str) {
        self.spawn(at, self.command().env("MOSAIK_TAGS", tags));
    }

    fn command(&self) -> Command {
        let mut command = example(self.example);
        command
            .current_dir(self.data.path())
            .env("MOSAIK_NETWORK", &self.network)
            .envs([("MOSAIK_OFFLINE", "1"), ("MOSAIK_BIND", "127.0.0.1:0")]);
        command
    }

    fn spawn(&mut self, at: usize, command: &mut Command) {
        let child = command
            .env("MOSAIK_DATA_DIR", self.data.path().join(at.to_string()))
            .stdout(Stdio::piped())
            .spawn();
        let mut child = child.expect("the example should be built");
        let (stdout, sender) = (child.stdout.take().unwrap(), self.sender.clone());
        self.running.insert(at, Running(Some(child)));
        let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
        std::thread::spawn(move || lines.try_for_each(|line| sender.send((at, line))));
    }

    /// The numbers in each line that begins with `word`, with the process that printed the line.
    fn printed(&self, word: &str) -> impl Iterator<Item = (Vec<u64>, usize)> {
        let lines = self.lines.iter().filter(move |it| it.1.starts_with(word));
        lines.map(|(at, line)| {
            let words = line.split(|it: char| !it.is_ascii_digit());
            (words.filter_map(|it| it.parse().ok()).collect(), *at)
        })
    }

    /// Waits for a line that begins with `word` and is `wanted`. Returns the process that printed it.
    #[track_caller]
    fn wait(&mut self, word: &str, wanted: impl Fn(&[u64], usize) -> bool) -> usize {
        let began = Instant::now();
        loop {
            self.lines.extend(self.receiver.try_iter());
            if let Some((_, at)) = self.printed(word).find(|(it, at)| wanted(it, *at)) {
                return at;
            }
            match self
                .receiver
                .recv_timeout(DEADLINE.saturating_sub(began.elapsed()))
            {
                Ok(line) => self.lines.push(line),
                Err(_) => panic!("no such `{word}` in {:?}", self.lines),
            }
        }
    }

    /// Kills the process that has printed the greatest number after `word`.
    fn kill_latest(&mut self, word: &str) -> usize {
        self.wait(word, |_, _| true);
        let (_, at) = self.printed(word).max().unwrap();
        drop(self.running.remove(&at).expect("the leader runs"));
        at
    }

    /// Waits until five blocks after the last placed order are archived.
    fn archive_more(&mut self) {
        self.lines.extend(self.receiver.try_iter());
        let height = self.printed("placed").map(|it| it.0[1]).max().unwrap();
        self.wait("archived", |block, _| block[0] >= height + 5);
    }
}

#[mosaik::stream(name = "blocks")]
struct Block {
    height: usize,
    parent: u64,
    orders: Vec<u64>,
}

/// Returns the next three blocks of the feed, each as its height, its parent and its orders.
#[tokio::main]
async fn read_feed(network: &str) -> Vec<Vec<u64>> {
    let builder = Network::builder(network).no_env().one_machine().offline();
    let network = builder
        .bind(([127, 0, 0, 1], 0).into())
        .build()
        .await
        .unwrap();
    let (mut feed, mut blocks) = (Block::consumer(&network), Vec::new());
    while blocks.len() < 3 {
        let block = tokio::time::timeout(DEADLINE, feed.recv()).await;
        let block = block.unwrap().unwrap();
        blocks.push([vec![block.height as u64, block.parent], block.orders].concat());
    }
    blocks
}

#[test]
fn order_flow_keeps_one_chain_when_leaders_are_killed() {
    let mut flow = Processes::new("order_flow");
    (0..3).for_each(|at| flow.start(at, "sequencer,simulator"));
    flow.start(3, "gateway");
    // There is no archive yet, so the leader dies with blocks in its outbox.
    flow.wait("placed", |order, _| order[1] >= 3);
    let killed = flow.kill_latest("sequencing");
    let published = read_feed(&flow.network);

    flow.start(killed, "sequencer,simulator");
    (4..7).for_each(|at| flow.start(at, "archive"));
    for leader in ["sequencing", "archived"] {
        flow.archive_more();
        flow.kill_latest(leader);
    }
    flow.archive_more();

    // A fork would leave two blocks of one height in the set.
    let chain: BTreeSet<_> = flow.printed("archived").map(|it| it.0).collect();
    assert!(published.iter().all(|block| chain.contains(block)));
    let (mut hash, mut heights) = (0, BTreeMap::new());
    for (height, block) in (0..).zip(&chain) {
        assert_eq!(block[..2], [height, hash], "{chain:?}");
        for order in &block[2..] {
            assert!(order % 10 != 0 && heights.insert(*order, height).is_none());
            hash = (hash ^ order).wrapping_mul(0x100_0000_01b3);
        }
    }
    for (placed, _) in flow
        .printed("placed")
        .filter(|it| it.0[1] < chain.len() as u64)
    {
        assert_eq!(heights.get(&placed[0]), Some(&placed[1]), "{placed:?}");
    }
}

#[test]
fn auction_hands_over_and_exits_cleanly_on_signals() {
    let mut auction = Processes::new("auction");
    (0..3).for_each(|at| auction.start(at, "auctioneer"));
    let mut stopped = None;
    for signal in ["TERM", "INT"] {
        let leader = auction.wait("sold", |_, at| Some(at) != stopped);
        let process = auction.running.remove(&leader).unwrap();
        let kill = format!("kill -{signal} {}", process.0.as_ref().unwrap().id());
        assert!(
            Command::new("sh")
                .args(["-c", &kill])
                .status()
                .unwrap()
                .success()
        );
        assert!(process.output().status.success());
        stopped = Some(leader);
    }
}

#[test]
#[ignore = "long"]
fn registry_loses_only_the_killed_service() {
    let mut registry = Processes::new("registry");
    let mut start = |at, role: &str| {
        let mut command = registry.command();
        registry.spawn(at, command.args(role.split(' ')));
    };
    (0..3).for_each(|at| start(at, "store"));
    start(3, "follow");
    start(4, "serve pricer 9001");
    start(5, "serve pricer 9002");
    start(6, "serve mailer 9003");
    registry.wait("registered", |ports, _| ports == [9003]);
    registry.wait("pricer is at", |ports, _| ports == [9001, 9002]);

    // An earlier line may show one port too.
    registry.lines.clear();
    drop(registry.running.remove(&4));
    registry.wait("pricer is at", |ports, _| ports == [9002]);
    assert_eq!(registry.printed("pricer is at").count(), 1);
}
