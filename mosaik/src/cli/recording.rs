//! `mosaik group log` prints the calls in a group's log, and `mosaik group record` saves that log to a file.

use std::{
    fs::{File, OpenOptions, TryLockError},
    io,
    ops::RangeInclusive,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};
use mosaik_base::{
    id::{PeerId, PeerNames},
    rt::{self, fs},
};
use time::UtcDateTime;
use tracing::debug;

use super::{
    args::{GroupKey, NetworkName, Node, SurveyOptions, parse_charter},
    keyed, names, node,
    output::{self, Output, note, printable},
    peers::settled,
    signal::{End, Interrupt},
    watcher::resolve_any,
};
use crate::{
    groups::{
        ExportError, ExportRefused,
        recording::{
            Assembler, Beginning, Call, Calls, CharterId, Frame, LogStream, Part, Position, Reader,
            Spans, Writer, is_named,
        },
    },
    network::Network,
};

/// The pause before a follower asks again, after a failure or an answer without a quorum.
const RETRY: Duration = Duration::from_secs(1);
/// How often an interrupted transfer is requested again without progress, unless the command follows the log.
const RESUME_ATTEMPTS: u32 = 5;
/// The interval at which a follower syncs its file.
const SYNC_EVERY: Duration = Duration::from_secs(1);

const EXAMPLES: &str = "\
Examples:
  mosaik group log orders                    print the calls since the group's last snapshot
  mosaik group log orders --follow --json    also print later calls, as JSON
  mosaik group log orders --method cancel    print only the calls of this command or timer
  mosaik group record orders orders.recording --follow
                                             keep a history that snapshots do not shorten
  mosaik group log --file orders.recording --from 4100 --to 4200
                                             print a part of that history

Exit codes:
  0    success
  1    failed at run time; standard error says why
  2    invalid arguments
  130  interrupted by Ctrl-C or SIGTERM";

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Print the calls in a group's log or in a recording, with time, caller and arguments
    #[command(after_help = EXAMPLES)]
    Log(Log),
    /// Save a group's snapshot and log to a file, which tests can replay
    #[command(after_help = EXAMPLES)]
    Record(Record),
}

#[derive(Debug, Args)]
pub(super) struct Log {
    /// Name of the group or store, or `NAME/KEY` for one key of a keyed group
    #[arg(required_unless_present = "file")]
    group: Option<String>,
    /// Read this recording instead of asking a member
    #[arg(long, value_name = "FILE", conflicts_with_all = ["group", "follow", "at"])]
    file: Option<PathBuf>,
    /// Print only the entries of this charter, if the recording continues after a restore or a recovery
    #[arg(long, value_name = "ID", conflicts_with = "group", value_parser = parse_charter)]
    charter: Option<String>,
    /// Print only the entries from this index on
    #[arg(long, value_name = "INDEX", default_value_t = 0)]
    from: u64,
    /// Print only the entries up to and including this index
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// Print only the calls of this command, or the firings of this timer method; may be repeated
    #[arg(long = "method", value_name = "NAME")]
    methods: Vec<String>,
    /// Print one JSON object for each call
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    source: LogSource,
}

#[derive(Debug, Args)]
pub(super) struct Record {
    /// Name of the group or store, or `NAME/KEY` for one key of a keyed group
    group: String,
    /// File to write; an existing recording of the group is continued
    file: PathBuf,
    #[command(flatten)]
    source: LogSource,
}

#[derive(Debug, Args)]
struct LogSource {
    /// Wait for the group, and continue with each new entry, also when members restart
    #[arg(long)]
    follow: bool,
    /// Name or id of the member to ask; by default the most up-to-date member that a majority recognizes
    #[arg(long, value_name = "PEER")]
    at: Option<String>,
    #[command(flatten)]
    key: GroupKey,
    #[command(flatten)]
    survey: SurveyOptions,
    #[command(flatten)]
    network: NetworkName,
    #[command(flatten)]
    node: Node,
}

impl Command {
    pub(super) fn verbosity(&self) -> u8 {
        let (Self::Log(Log { source, .. }) | Self::Record(Record { source, .. })) = self;
        source.node.verbose
    }

    pub(super) async fn run(self, interrupt: &Interrupt) -> anyhow::Result<End> {
        match self {
            Self::Log(args) => log(&args, interrupt).await,
            Self::Record(args) => record(&args, interrupt).await,
        }
    }
}

async fn record(args: &Record, interrupt: &Interrupt) -> anyhow::Result<End> {
    let path = args.file.display();
    let cannot_write = || format!("cannot record to {path}");
    let is_new = !fs::exists(&args.file).with_context(cannot_write)?;
    let file = open_locked(&args.file).with_context(cannot_write)?;
    let mut writer = Writer::new(file, &args.group).with_context(cannot_write)?;

    let recording = async |feed: &mut Feed<'_>| {
        let mut synced = rt::now();
        while let Some(frame) = feed.next(writer.position()).await? {
            if let Some(Part::Beginning(beginning)) =
                writer.append(frame).with_context(cannot_write)?
            {
                match beginning.gap {
                    Some(gap) => note(format_args!("warning: {gap}")),
                    None => note(format_args!("{path} begins at entry {}", beginning.next())),
                }
            }
            if synced.elapsed() >= SYNC_EVERY {
                writer.sync().with_context(cannot_write)?;
                synced = rt::now();
            }
        }
        anyhow::Ok(())
    };
    let end = with_feed(&args.group, &args.source, interrupt, recording).await;

    writer.sync().with_context(cannot_write)?;
    match writer.position() {
        Some(position) if end.is_ok() => {
            note(format_args!("{path} ends before entry {}", position.next()))
        }
        None if is_new => fs::remove(&args.file).with_context(cannot_write)?,
        _ => {}
    }
    end
}

/// Opens a recording for one writer. A new file is readable only by its owner, because it holds all values.
fn open_locked(path: &Path) -> anyhow::Result<File> {
    match fs::File::create_new_private(path) {
        Ok(_) => {
            let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty());
            fs::sync_dir(dir.unwrap_or(Path::new(".")))?;
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(error.into()),
    }
    let file = OpenOptions::new().read(true).append(true).open(path)?;
    let metadata = file.metadata()?;
    ensure!(metadata.is_file(), "it is not a regular file");
    // An empty file becomes a new recording, and may have been created with wider permissions.
    #[cfg(unix)]
    if metadata.len() == 0 {
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    }
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => bail!("another process records to this file"),
        Err(TryLockError::Error(error)) => Err(error.into()),
    }
}

async fn log(args: &Log, interrupt: &Interrupt) -> anyhow::Result<End> {
    let mut printer = Printer::new(args)?;
    if let Some(path) = &args.file {
        let printed = print_file(path, &mut printer, interrupt);
        return printed.with_context(|| format!("cannot read {}", path.display()));
    }
    let printing = async |feed: &mut Feed<'_>| {
        let mut assembler = Assembler::default();
        while let Some(frame) = feed.next(assembler.position()).await? {
            if let Some(part) = assembler.add(frame)? {
                printer.print(part)?;
            }
            let is_complete = assembler
                .position()
                .is_some_and(|at| at.next() > *printer.indexes.end());
            if is_complete || printer.is_pipe_closed {
                break;
            }
        }
        printer.warn_of_unseen_methods();
        anyhow::Ok(())
    };
    let group = args.group.as_deref().context("name a group or a file")?;
    with_feed(group, &args.source, interrupt, printing).await
}

fn print_file(path: &Path, printer: &mut Printer, interrupt: &Interrupt) -> anyhow::Result<End> {
    let file = File::open(path)?;
    if let Some(spans) = Spans::of_file(&file)? {
        printer.choose_charter(&spans)?;
    }
    let mut reader = Reader::new(Box::new(file), Assembler::default())?;
    while !printer.is_pipe_closed
        && let Some(part) = reader.next_part()?
    {
        if interrupt.is_raised() {
            return Ok(End::Interrupted);
        }
        printer.print(part)?;
    }
    ensure!(printer.calls.is_some(), "it ends within its first snapshot");
    printer.warn_of_unseen_methods();
    if reader.is_torn() {
        note("warning: the recording ends in an incomplete record, which is left out");
    }
    Ok(End::Done)
}

/// Starts the command's node, and lets `work` read the frames of a group.
async fn with_feed(
    group: &str,
    source: &LogSource,
    interrupt: &Interrupt,
    work: impl AsyncFnOnce(&mut Feed<'_>) -> anyhow::Result<()>,
) -> anyhow::Result<End> {
    let builder = node::builder(&source.network.name, &source.node, 0)?;
    node::with(builder, interrupt, |network| async move {
        settled(&network).await;
        keyed::check_name(&network, group)?;
        let at = resolve_any(&network, source.at.as_deref(), source.survey.answer_time()).await?;
        let mut feed = Feed {
            network: &network,
            group,
            source,
            at,
            stream: None,
            asked_after: None,
            attempts_left: 0,
            has_begun: false,
            warning: None,
        };
        work(&mut feed).await?;
        Ok(End::Done)
    })
    .await
}

/// The frames of a group. With `--follow`, they come from one member after another.
struct Feed<'a> {
    network: &'a Network,
    group: &'a str,
    source: &'a LogSource,
    at: Option<PeerId>,
    stream: Option<LogStream>,
    /// The position after which `stream` has begun.
    asked_after: Option<Position>,
    /// How often a transfer that has made progress may still fail.
    attempts_left: u32,
    /// Whether a member has ever accepted the request. Until then, most failures are probably the operator's mistake.
    has_begun: bool,
    /// The last warning, which is not repeated while its cause lasts.
    warning: Option<String>,
}

impl Feed<'_> {
    /// Returns the next frame for a reader that is at the position `after`.
    async fn next(&mut self, after: Option<Position>) -> anyhow::Result<Option<Frame>> {
        let follows = self.source.follow;
        loop {
            match self.receive(after).await {
                Ok(None) if follows => {}
                Ok(frame) => return Ok(frame),
                // A member gives up a reader that takes nothing for a while, as behind a pager. That is no failure.
                Err(error) if self.stream.is_some() && after != self.asked_after => {
                    debug!(%error, "the log is requested again from the last entry");
                    self.attempts_left = RESUME_ATTEMPTS;
                }
                Err(error) => {
                    let is_refused = matches!(
                        error.downcast_ref::<ExportError>(),
                        Some(ExportError::Refused(_))
                    );
                    self.attempts_left = self.attempts_left.saturating_sub(1);
                    let may_pass = self.has_begun || may_be_unfounded(&error);
                    let tries_again = (follows && may_pass) || self.attempts_left > 0;
                    if !tries_again || is_refused {
                        let group = printable(self.group);
                        return Err(error.context(format!("cannot read the log of `{group}`")));
                    }
                    self.warn(format!("{error:#}; trying again"));
                }
            }
            self.stream = None;
            if self.warning.is_some() {
                rt::sleep(RETRY).await;
            }
        }
    }

    async fn receive(&mut self, after: Option<Position>) -> anyhow::Result<Option<Frame>> {
        if let Some(stream) = &mut self.stream {
            return stream.next().await;
        }
        let groups = self.network.groups();
        let request = (after, self.source.follow);
        let stream = groups.read_log(self.group, self.at, self.source.key.get(), request);
        let stream = Box::pin(stream).await?;
        self.has_begun = true;
        self.asked_after = after;
        match stream.is_current {
            true => self.warning = None,
            false => {
                self.warn("the member reaches no quorum, so it may lack the latest calls".into())
            }
        }
        self.stream.insert(stream).next().await
    }

    fn warn(&mut self, warning: String) {
        if self.warning.as_ref() != Some(&warning) {
            note(format_args!("warning: {warning}"));
        }
        self.warning = Some(warning);
    }
}

/// Whether the failure is that of a group which is not founded yet. A follower often starts together with the members.
fn may_be_unfounded(error: &anyhow::Error) -> bool {
    matches!(
        error.downcast_ref::<ExportError>(),
        Some(ExportError::NoMember { .. })
    ) || matches!(
        error.downcast_ref::<ExportRefused>(),
        Some(ExportRefused::NoState)
    )
}

/// Prints the calls in the parts of a recording.
struct Printer {
    indexes: RangeInclusive<u64>,
    /// The beginning of the id of the charter to print. It is empty if all charters are wanted.
    wanted_charter: String,
    /// Whether `indexes` is limited, and nothing says yet to which charter the limits refer.
    is_range_unplaced: bool,
    /// The charter of the next entries.
    charter: Option<CharterId>,
    /// Whether each line names its charter, because there are several.
    shows_charter: bool,
    /// The methods to print. It is empty if all are wanted.
    methods: Vec<String>,
    /// Those of `methods` that no entry so far has had.
    unseen_methods: Vec<String>,
    is_json: bool,
    /// `None` before the first snapshot.
    calls: Option<Calls>,
    is_pipe_closed: bool,
}

impl Printer {
    fn new(args: &Log) -> anyhow::Result<Self> {
        let indexes = args.from..=args.to.unwrap_or(u64::MAX);
        ensure!(!indexes.is_empty(), "`--from` is after `--to`");
        Ok(Self {
            indexes,
            wanted_charter: args.charter.clone().unwrap_or_default(),
            is_range_unplaced: args.charter.is_none() && (args.from > 0 || args.to.is_some()),
            charter: None,
            shows_charter: false,
            methods: args.methods.clone(),
            unseen_methods: args.methods.clone(),
            is_json: args.json,
            calls: None,
            is_pipe_closed: false,
        })
    }

    /// Refuses a range or an abbreviated id that fits several charters of a file, before any line is printed.
    fn choose_charter(&mut self, spans: &Spans) -> anyhow::Result<()> {
        self.shows_charter = spans.has_several_charters();
        if std::mem::take(&mut self.is_range_unplaced) {
            // If only one charter has these indexes, they select no entry of another.
            let found = spans.charter_of_indexes("", &self.indexes);
            found.context("`--from` and `--to` need `--charter`")?;
        } else if !self.wanted_charter.is_empty() {
            let found = spans.charter_of_indexes(&self.wanted_charter, &(0..=u64::MAX));
            let found = found.context("`--charter` needs more digits")?;
            ensure!(found.is_some(), "no charter has that id; {spans}");
        }
        Ok(())
    }

    fn begin(&mut self, beginning: &Beginning) -> anyhow::Result<()> {
        let first = beginning.next();
        if let Some(gap) = beginning.gap {
            ensure!(
                !(gap.is_new_charter && self.is_range_unplaced),
                "{gap}, so `--from` and `--to` no longer mean the same entries"
            );
            note(format_args!("warning: {gap}"));
            self.shows_charter |= gap.is_new_charter;
        } else if first > *self.indexes.start() {
            note(format_args!(
                "a snapshot has replaced the entries before {first}"
            ));
        }
        self.charter = Some(beginning.start.charter);
        self.calls = Some(Calls::after(beginning)?);
        Ok(())
    }

    /// Without this warning, a misspelled name would read as proof that nobody has called the method.
    fn warn_of_unseen_methods(&self) {
        if self.is_pipe_closed {
            return;
        }
        for method in &self.unseen_methods {
            let method = printable(method);
            note(format_args!(
                "warning: no entry that was read has a method named `{method}`; check its spelling"
            ));
        }
    }

    fn print(&mut self, part: Part) -> anyhow::Result<()> {
        let is_charter_wanted = self
            .charter
            .is_some_and(|charter| is_named(charter, &self.wanted_charter));
        match (part, &mut self.calls) {
            (Part::Beginning(beginning), _) => self.begin(&beginning)?,
            (Part::Types(types), Some(calls)) => calls.set_types(types)?,
            (Part::Entries(entries), Some(calls)) if is_charter_wanted => {
                let names = names::known();
                let mut out = Output::new();
                let mut print = |mut call: Call| {
                    self.unseen_methods.retain(|method| !call.may_run(method));
                    let is_method_wanted = self.methods.is_empty()
                        || self.methods.iter().any(|method| call.may_run(method));
                    if is_method_wanted && self.indexes.contains(&call.index) {
                        if self.is_json || self.shows_charter {
                            call.charter = self.charter;
                        }
                        let line = match self.is_json {
                            true => call.to_json(Vec::new(), Vec::new()).into(),
                            false => describe(&call, &names),
                        };
                        self.is_pipe_closed |= out.line(line.as_bytes())? == output::Reader::Gone;
                    }
                    anyhow::Ok(())
                };
                for logged in &entries {
                    calls.of_entry(logged, &[], &mut print)?;
                }
                self.is_pipe_closed |= out.flush()? == output::Reader::Gone;
            }
            _ => {}
        }
        Ok(())
    }
}

fn describe(call: &Call, names: &PeerNames) -> String {
    let caller = call
        .caller
        .map_or_else(|| "-".into(), |caller| names.label(caller));
    let time = timestamp(call.time);
    let method = printable(&call.method);
    let mut line = format!(
        "{}  {time}  {caller}  {method} {}",
        call.index, call.arguments
    );
    if call.further_calls > 0 {
        line += &format!("  (the bytes hold {} more calls)", call.further_calls);
    }
    if let Some(message) = &call.panic {
        line += &format!("  panicked: {}", printable(message));
    }
    if call.is_undone {
        line += "  undone with its batch";
    }
    if call.is_repeated {
        line += "  sent again";
    }
    if let Some(charter) = call.charter {
        line += &format!("  in charter {charter}");
    }
    line
}

/// Formats milliseconds since 1970 as RFC 3339.
fn timestamp(millis: u64) -> String {
    match UtcDateTime::from_unix_timestamp_nanos(i128::from(millis) * 1_000_000) {
        Ok(time) => {
            let (hour, minute, second, milli) = time.as_hms_milli();
            format!(
                "{}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z",
                time.date()
            )
        }
        Err(_) => millis.to_string(),
    }
}
