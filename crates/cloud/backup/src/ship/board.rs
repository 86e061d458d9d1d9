//! The state that the shipper's threads share: each stream's progress, and the problems found.
//!
//! The threads use the board to wait for each other. The thread that holds the lease regularly
//! copies it into the published status.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::Thread;
use std::time::{Duration, Instant};

use casemate_aws_wire::UnixMillis;

use super::presence::OtherStreams;
use crate::OtherStores;
use crate::layout::{METADATA, Place};
use crate::object::Needs;
use crate::status::{Published, ReadBack};

/// If a stream's first attempt takes longer than this, the status lists the stream as having no
/// backup yet.
const FIRST_ATTEMPT: Duration = Duration::from_secs(5);
const LOST: &str =
    "the backup store has lost or damaged objects, and a new chain is replacing them";

/// Whether a restore would find what a stream has shipped.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Integrity {
    #[default]
    Intact,
    /// The store has lost or damaged objects, so the stream must start a new chain.
    Lost,
    /// The stream has started the new chain, which has no restore point yet.
    Replacing,
}

/// The state of one stream.
#[derive(Default)]
struct Progress {
    thread: Option<Thread>,
    registered: Option<Instant>,
    integrity: Integrity,
    /// The newest restore point in the store.
    place: Option<Place>,
    /// The store has every write before this moment.
    confirmed: Option<Instant>,
    /// See [`crate::status::PublishedStream::recipient`].
    recipient: Option<String>,
    /// See [`crate::status::StreamStatus::overdue`].
    overdue: Option<String>,
    error: Option<String>,
    /// Whether the source has nothing to back up, such as a cluster that is not activated.
    inactive: bool,
}

#[derive(Default)]
struct State {
    streams: BTreeMap<String, Progress>,
    /// Whether every stream has been started, so that `streams` lists them all.
    is_complete: bool,
    generation: u64,
    /// The stream that wrote last.
    last_writer: Option<String>,
    /// When a stream last found objects missing.
    loss: Option<Instant>,
    second_writer: Option<String>,
    other_stores: Option<OtherStores>,
    /// When an object was last found unreadable, and a description of that object.
    unreadable: Option<(UnixMillis, String)>,
    /// The combined result of this term's read-back passes.
    read_back: Option<ReadBack>,
    /// The result of this term's last deletion of expired backups.
    retention: Option<Result<(), String>>,
    error: Option<String>,
}

#[derive(Default)]
pub(super) struct Board(Mutex<State>);

impl Board {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change<T>(&self, stream: &str, change: impl FnOnce(&mut Progress) -> T) -> T {
        change(self.lock().streams.entry(stream.into()).or_default())
    }

    pub(super) fn register(&self, stream: &str, thread: Thread) {
        self.change(stream, |progress| {
            (progress.thread, progress.registered) = (Some(thread), Some(Instant::now()));
        });
    }

    pub(super) fn set_generation(&self, generation: u64) {
        self.lock().generation = generation;
    }

    /// Records that the store has lost objects of a stream. The stream counts as not backed up
    /// until it has a new chain.
    pub(super) fn lose(&self, stream: &str) {
        self.change(stream, |progress| {
            (progress.integrity, progress.confirmed) = (Integrity::Lost, None);
            progress.error = Some(LOST.into());
        });
    }

    /// Makes every stream check at once whether the store still has its newest objects.
    pub(super) fn announce_loss(&self) {
        self.lock().loss = Some(Instant::now());
        self.wake_all();
    }

    /// Returns whether the stream must start a new chain. It returns `true` only once for each
    /// loss.
    pub(super) fn begin_replacement(&self, stream: &str) -> bool {
        self.change(stream, |progress| {
            let is_lost = progress.integrity == Integrity::Lost;
            if is_lost {
                progress.integrity = Integrity::Replacing;
            }
            is_lost
        })
    }

    pub(super) fn other_streams(&self, stream: &str) -> OtherStreams {
        let state = self.lock();
        let wrote_last = state.last_writer.as_ref().is_none_or(|it| it == stream);
        OtherStreams { streams: state.streams.len(), wrote_last, loss: state.loss }
    }

    pub(super) fn mark_complete(&self) {
        self.lock().is_complete = true;
    }

    pub(super) fn remove(&self, stream: &str) {
        self.lock().streams.remove(stream);
    }

    /// Wakes a stream's thread, so that it ships now instead of after its pause.
    pub(super) fn wake(&self, stream: &str) {
        self.lock()
            .streams
            .get(stream)
            .and_then(|it| it.thread.as_ref())
            .inspect(|it| it.unpark());
    }

    pub(super) fn wake_all(&self) {
        self.lock().streams.values().filter_map(|it| it.thread.as_ref()).for_each(Thread::unpark);
    }

    pub(super) fn resumed(&self, stream: &str, place: Option<Place>) {
        self.change(stream, |progress| progress.place = place);
    }

    pub(super) fn note_recipient(&self, stream: &str, recipient: String) {
        self.change(stream, |progress| progress.recipient = Some(recipient));
    }

    pub(super) fn note_overdue(&self, stream: &str, cause: Option<String>) {
        self.change(stream, |progress| progress.overdue = cause);
    }

    pub(super) fn note_retention(&self, result: Result<(), String>) {
        let earlier = self.lock().retention.replace(result.clone());
        if let (None | Some(Ok(())), Err(error)) = (earlier, result) {
            tracing::warn!(error, "expired backups stay in the store for now");
        }
    }

    pub(super) fn has_retention_failed(&self) -> bool {
        matches!(self.lock().retention, Some(Err(_)))
    }

    /// Records that the store has every write to `stream` from before `began`, at the restore point
    /// `place`. `None` means that the source is inactive.
    pub(super) fn succeeded(&self, stream: &str, began: Instant, place: Option<Place>) {
        if place.is_some() && place != self.place(stream) {
            self.lock().last_writer = Some(stream.into());
        }

        let recovered = self.change(stream, |progress| {
            progress.place = place.or(progress.place);
            if progress.integrity == Integrity::Lost {
                return false;
            }
            progress.integrity = Integrity::Intact;
            (progress.confirmed, progress.inactive) = (Some(began), place.is_none());
            progress.error.take().is_some()
        });

        if recovered {
            tracing::info!(stream, "the backup has caught up");
        }
    }

    /// Records a failed attempt. Only the first of a series of failures is logged.
    pub(super) fn failed(&self, stream: &str, error: &str) {
        let is_first = self.change(stream, |progress| {
            progress.inactive = false;
            progress.error.replace(error.into()).is_none()
        });
        if is_first {
            tracing::warn!(stream, error, "the backup falls behind");
        }
    }

    pub(super) fn set_error(&self, error: Option<String>) {
        let earlier = std::mem::replace(&mut self.lock().error, error.clone());
        if let (None, Some(error)) = (earlier, error) {
            tracing::warn!(error, "the backup falls behind");
        }
    }

    pub(super) fn set_second_writer(&self, other: Option<String>) {
        let earlier = std::mem::replace(&mut self.lock().second_writer, other.clone());
        if let (None, Some(other)) = (earlier, other) {
            tracing::error!(other, "two installations write to the backup store");
        }
    }

    pub(super) fn set_other_stores(&self, others: OtherStores) {
        let earlier = self.lock().other_stores.replace(others.clone()).unwrap_or_default();
        if earlier != others && others != OtherStores::default() {
            tracing::warn!(?others, "other backup stores may have writes of this installation");
        }
    }

    pub(super) fn note_damage(&self, time: UnixMillis, damage: &str) {
        self.lock().unreadable = Some((time, damage.into()));
    }

    pub(super) fn has_second_writer(&self) -> bool {
        self.lock().second_writer.is_some()
    }

    /// Whether the store has every write to `stream` from before `since`.
    pub(super) fn is_confirmed(&self, stream: &str, since: Instant) -> bool {
        self.lock().streams.get(stream).is_some_and(|it| it.confirmed >= Some(since))
    }

    /// Whether there is no reason to wait for a stream: it has a restore point, and has either
    /// caught up with `since` or is failing.
    pub(super) fn has_settled(&self, stream: &str, since: Option<Instant>) -> bool {
        let settled = |it: &Progress| it.error.is_some() || it.confirmed >= since;
        self.lock().streams.get(stream).is_some_and(|it| it.place.is_some() && settled(it))
    }

    pub(super) fn have_all_settled(&self, since: Instant) -> bool {
        self.lock().streams.values().all(|it| it.error.is_some() || it.confirmed >= Some(since))
    }

    pub(super) fn place(&self, stream: &str) -> Option<Place> {
        self.lock().streams.get(stream)?.place
    }

    /// The stream's newest restore point, or `None` while its chain is being replaced.
    pub(super) fn intact_place(&self, stream: &str) -> Option<Place> {
        self.lock().streams.get(stream).filter(|it| it.integrity == Integrity::Intact)?.place
    }

    /// Whether every stream has a restore point, or needs none.
    pub(super) fn have_all_begun(&self) -> bool {
        let state = self.lock();
        state.is_complete && state.streams.values().all(|it| it.place.is_some() || it.inactive)
    }

    /// Whether the database's stream has an intact restore point. The database ships only after the
    /// files and the service clusters have, so those have restore points too.
    pub(super) fn is_restorable(&self) -> bool {
        self.intact_place(METADATA).is_some()
    }

    pub(super) fn note_read_back(&self, pass: ReadBack) {
        self.lock().read_back.get_or_insert_default().update(pass);
    }

    /// Whether this term has read the newest backup back, and knows of no damage since.
    pub(super) fn is_verified(&self) -> bool {
        let state = self.lock();
        state.read_back.as_ref().is_some_and(|it| it.completed.is_some() && it.failure.is_none())
            && state.streams.values().all(|it| it.integrity == Integrity::Intact)
    }

    /// The newest restore point of each stream that has one.
    pub(super) fn places(&self) -> Needs {
        self.lock()
            .streams
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), it.place?)))
            .collect()
    }

    /// Copies the board into the status that is published.
    ///
    /// A stream that this term has not confirmed yet keeps the time that an earlier term published,
    /// unless the store has lost some of its objects.
    pub(super) fn publish(&self, status: &mut Published, now: UnixMillis) {
        let state = self.lock();
        if state.is_complete {
            status.streams.retain(|name, _| state.streams.contains_key(name));
            status.second_writer.clone_from(&state.second_writer);
        }

        status.error.clone_from(&state.error);
        state.read_back.iter().for_each(|passes| status.read_back.update(passes.clone()));
        status.read_back.damage = status.read_back.damage.take().max(state.unreadable.clone());
        state.other_stores.iter().for_each(|it| status.other_stores.clone_from(it));
        if let Some(result) = &state.retention {
            status.retention_failure = result.clone().err();
        }

        status.streams.entry(METADATA.into()).or_default();
        for (name, progress) in &state.streams {
            let is_overdue = progress.registered.is_some_and(|it| it.elapsed() > FIRST_ATTEMPT);
            if progress.inactive {
                status.streams.remove(name);
            } else if progress.confirmed.is_some() || progress.error.is_some() || is_overdue {
                let age = progress.confirmed.map(|it| it.elapsed());
                let stream = status.streams.entry(name.clone()).or_default();
                let earlier = stream.confirmed.filter(|_| progress.integrity == Integrity::Intact);
                stream.confirmed = age.map(|age| now - age).or(earlier);
                if progress.integrity == Integrity::Intact {
                    let stored = progress.place.map(|place| (state.generation, place));
                    stream.stored = stored.or(stream.stored);
                }
                stream.recipient = progress.recipient.clone().or_else(|| stream.recipient.take());
                stream.overdue.clone_from(&progress.overdue);
                stream.error.clone_from(&progress.error);
            }
        }
    }
}
