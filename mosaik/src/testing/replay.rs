//! Replays a recording of a real group against the code under test.

use std::{
    fmt,
    fs::File,
    io::Write,
    marker::PhantomData,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use crate::{
    collections::ListedStore,
    groups::{
        Application, Export,
        recording::{ReplayError, ReplayReport, Rerun, Spans, StateType},
    },
};

/// Applies the calls that a real group has logged to this build's code, without a node.
///
/// `mosaik group record NAME FILE` saves a snapshot of a group, the log entries after it, and the
/// digests of their results. A replay runs those entries with the same times, callers and random
/// numbers, and fails as soon as a digest differs. So a test can *rehearse* a release, and find an unintended
/// change of behaviour before you deploy it.
///
/// ```no_run
/// use mosaik::testing::{Compared, Replay};
///
/// #[mosaik::group(name = "rehearsed till")]
/// #[derive(Default)]
/// struct Till {
///     takings: u64,
/// }
///
/// #[mosaik::group]
/// impl Till {
///     #[command]
///     fn charge(&mut self, cents: u64) -> u64 {
///         self.takings += cents;
///         self.takings
///     }
/// }
///
/// # fn main() -> anyhow::Result<()> {
/// let report = Replay::<Till>::open("till.recording")?.run()?;
/// assert!(report.covers(Compared::Results), "{report}");
/// # Ok(())
/// # }
/// ```
///
/// Effects, links and leader tasks never run, and timers fire only where the log says so. A call
/// that has panicked on the members is skipped, as it is after a restart. The replay holds the state and one page
/// of entries in memory, however long the recording is.
///
/// # Errors
/// An error ends the replay, and later calls return the same error. The exceptions are
/// [`ReplayError::OutOfReach`] and [`ReplayError::Ambiguous`].
#[doc(alias("rehearsal", "point-in-time recovery"))]
pub struct Replay<M> {
    rerun: Rerun,
    places: Places,
    state: PhantomData<fn() -> M>,
}

impl<M: Application> Replay<M> {
    /// Opens the recording of a group, or of one key of a keyed group, and restores its first snapshot.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or if a member with the type `M` could not join the recorded group.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, ReplayError> {
        Self::new(StateType::of::<M>(), path.as_ref())
    }

    /// Calls `read` with the state after the last applied entry.
    ///
    /// # Errors
    /// Fails if the replay has failed, unless it has only found that a digest [differs](ReplayError::Differs).
    pub fn read<T>(&self, read: impl FnOnce(&M) -> T) -> Result<T, ReplayError> {
        self.rerun.read(read)
    }
}

impl<S: ListedStore> Replay<S> {
    /// Like [`open`](Replay::open), for a struct with `#[mosaik::replicated]`.
    ///
    /// A store has no commands of its own to rehearse, so use this to [`export`](Self::export) an earlier state.
    ///
    /// # Errors
    /// Fails if the file is unreadable, or if a writer with the type `S` could not join the recorded store.
    pub fn open_store(path: impl AsRef<Path>) -> Result<Self, ReplayError> {
        let listing = S::listing().map_err(|why| ReplayError::Unfit(why.into()))?;
        let of = listing
            .state_type
            .expect("the listing of a store has its type");
        Self::new(of, path.as_ref())
    }
}

impl<M> Replay<M> {
    fn new(of: &'static StateType, path: &Path) -> Result<Self, ReplayError> {
        let (rerun, file) = open(of, path).map_err(|error| match error {
            ReplayError::Io(why) => {
                ReplayError::Io(format!("cannot open {}: {why}", path.display()))
            }
            other => other,
        })?;
        Ok(Self {
            rerun,
            places: Places { file, known: None },
            state: PhantomData,
        })
    }

    /// Writes a *transcript* of all further calls to `out`, with one line of JSON for each call.
    ///
    /// A line has the fields of `mosaik group log --json` apart from `charter`, and the call's `result` and `events`. A digest
    /// can only say that something differs. To see what differs, compare the transcripts of two builds with `diff`.
    ///
    /// # Errors
    /// Fails if the recording is damaged. A failed write fails the step that causes it.
    pub fn transcribe(&mut self, out: impl Write + Send + 'static) -> Result<(), ReplayError> {
        self.rerun.transcribe(Box::new(out))
    }

    /// Applies all remaining entries, and reports what was compared.
    ///
    /// `Ok` means that no compared digest differs. Ask [`ReplayReport::covers`] whether the digests cover all entries.
    ///
    /// # Errors
    /// [`ReplayError::Differs`] and [`ReplayError::Panicked`] name the first entries that behave differently.
    pub fn run(&mut self) -> Result<ReplayReport, ReplayError> {
        self.rerun.run_until(&|_| false)?;
        self.rerun.report()
    }

    /// Applies one entry, which may hold many calls or none. Returns its index, or `None` at the end of the recording.
    ///
    /// # Errors
    /// Fails as [`run`](Self::run) does.
    pub fn step(&mut self) -> Result<Option<u64>, ReplayError> {
        let before = self.rerun.applied();
        let has_applied = self.rerun.run_until(&|rerun| rerun.applied() > before)?;
        Ok(has_applied.then(|| self.rerun.next_index() - 1))
    }

    /// Runs up to the entry at `index`, and stops just before it. `mosaik group log` prints the index of each call.
    ///
    /// A group that is restored during a recording counts its entries from 0 again. So this method first reads the whole
    /// file, to check that the index has only one meaning.
    ///
    /// # Errors
    /// Fails as [`run`](Self::run) does. Gives [`ReplayError::OutOfReach`] if the replay has passed that entry, or if the
    /// entry lies in a gap or beyond the end. Gives [`ReplayError::Ambiguous`], and applies nothing, if several charters
    /// have that index. Use [`stop_before_in`](Self::stop_before_in) then.
    pub fn stop_before(&mut self, index: u64) -> Result<ReplayReport, ReplayError> {
        self.stop_before_in("", index)
    }

    /// Like [`stop_before`](Self::stop_before), for an entry of one charter (cluster) of the group.
    ///
    /// `charter` is the charter's hexadecimal id, or the beginning of that id. If a recording has several charters,
    /// `mosaik group log` prints the id at the end of each line.
    ///
    /// # Errors
    /// Fails as [`stop_before`](Self::stop_before) does. A beginning that several ids share can still be ambiguous.
    pub fn stop_before_in(
        &mut self,
        charter: &str,
        index: u64,
    ) -> Result<ReplayReport, ReplayError> {
        stop_before(&mut self.rerun, &mut self.places, charter, index)
    }

    /// Runs up to the first entry whose commands see `time` or a later time, and stops just before it.
    ///
    /// # Errors
    /// Fails as [`run`](Self::run) does. Gives [`ReplayError::OutOfReach`] if the replay has passed that time, or if the
    /// time lies in a gap or after the last entry. Gives [`ReplayError::Ambiguous`] if several charters have run at that time.
    pub fn stop_before_time(&mut self, time: SystemTime) -> Result<ReplayReport, ReplayError> {
        stop_before_time(&mut self.rerun, &mut self.places, time)
    }

    /// Returns the present state as an export, with which `mosaik group import --replace` takes the group back to this moment.
    ///
    /// That import is a restore: it discards all later commands, but cannot undo their effects outside the group.
    ///
    /// # Errors
    /// Fails if the replay has found a difference, because the group never had this state.
    pub fn export(&self) -> Result<Export, ReplayError> {
        self.rerun.export()
    }
}

impl<M> fmt::Debug for Replay<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay")
            .field("next_index", &self.rerun.next_index())
            .finish_non_exhaustive()
    }
}

fn open(of: &'static StateType, path: &Path) -> Result<(Rerun, File), ReplayError> {
    let file = File::open(path)?;
    let rerun = Rerun::open(of, Box::new(file.try_clone()?))?;
    Ok((rerun, file))
}

fn stop_before(
    rerun: &mut Rerun,
    places: &mut Places,
    prefix: &str,
    index: u64,
) -> Result<ReplayReport, ReplayError> {
    rerun.check()?;
    let spans = places.spans()?;
    let Some(charter) = spans.charter_of_indexes(prefix, &(index..=index))? else {
        return Err(ReplayError::OutOfReach(spans.to_string()));
    };
    rerun.run_until(&|rerun| rerun.charter() == charter && rerun.next_index() >= index)?;
    let reached = rerun.charter();
    let next = rerun.next_index();
    if reached != charter || next != index {
        return Err(ReplayError::OutOfReach(format!(
            "the replay is before entry {next} of charter {reached}, and not before entry {index} of charter {charter}"
        )));
    }
    rerun.report()
}

fn stop_before_time(
    rerun: &mut Rerun,
    places: &mut Places,
    time: SystemTime,
) -> Result<ReplayReport, ReplayError> {
    rerun.check()?;
    let is_late = |millis: u64| {
        UNIX_EPOCH
            .checked_add(Duration::from_millis(millis))
            .is_none_or(|seen| seen >= time)
    };
    let charter = places.spans()?.charter_of_time(&is_late)?;
    let is_reached = |rerun: &Rerun| {
        charter.is_none_or(|charter| charter == rerun.charter())
            && (is_late(rerun.now()) || rerun.next_time().is_some_and(is_late))
    };
    if !rerun.run_until(&is_reached)? {
        return Err(ReplayError::OutOfReach("it ends before that time".into()));
    }
    if is_late(rerun.now()) {
        let next = rerun.next_index();
        let why = format!("the state before entry {next} is later already");
        return Err(ReplayError::OutOfReach(why));
    }
    let report = rerun.report()?;
    // A new charter has no time before its first entry. Its empty state is not what the group held until then.
    if rerun.now() == 0 && !report.gaps.is_empty() {
        let charter = rerun.charter();
        let why = format!("that time lies in the gap before charter {charter}");
        return Err(ReplayError::OutOfReach(why));
    }
    Ok(report)
}

/// Remembers which charters a recording has, so that a replay with many stops searches its file only once.
struct Places {
    /// The file that the replay reads. Its path may lead to another file by now, for example after a rotation.
    file: File,
    /// The length of the file at the last search, and the result.
    known: Option<(u64, Spans)>,
}

impl Places {
    /// Searches again if the file has grown, as it does during `mosaik group record --follow`.
    fn spans(&mut self) -> Result<&Spans, ReplayError> {
        let len = self.file.metadata()?.len();
        let spans = match self.known.take() {
            Some((searched, spans)) if searched == len => spans,
            _ => Spans::of_file(&self.file)?.ok_or_else(|| {
                let why = "a pipe cannot be searched for it, so save the recording to a file";
                ReplayError::OutOfReach(why.into())
            })?,
        };
        let (_, spans) = self.known.insert((len, spans));
        Ok(spans)
    }
}
