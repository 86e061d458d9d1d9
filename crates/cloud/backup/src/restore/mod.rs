//! Reads backups from the store. Nothing in this module writes to the store.
//!
//! [`Archive`] is the entry point. A download first chooses a restore point from the headers alone:
//! `walk` finds the intact part of one chain, `plan` chooses a point in each stream of a
//! generation, and this file chooses the generation. Then the bodies are fetched and decrypted. If
//! a body turns out to be corrupt, the choice is made again without that object.
//!
//! The other submodules add further queries to `Archive`, for merges, for the recovery of one
//! cluster, and for the restore of a deleted key.

pub(crate) mod advice;
pub(crate) mod copies;
mod fork;
pub(crate) mod history;
mod import;
pub(crate) mod last_version;
pub(crate) mod later_records;
mod moves;
mod oldest;
mod plan;
mod walk;

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use casemate_aws_wire::UnixMillis;
use casemate_crypto::hybrid;
use casemate_database::Position;
use casemate_keyfile::PendingFile;
use casemate_restore_rules::histories::{Ancestry, Move};
use casemate_sdk::admin::backup::RecoveryKey;
use futures_util::{StreamExt as _, stream};
pub use import::import_metadata;
pub use plan::Damage;
use plan::{Choice, Planner};
use tokio::runtime::Handle;
use walk::Object;
use zeroize::Zeroizing;

use crate::catalog::{Catalog, PARALLEL_REQUESTS};
use crate::histories;
use crate::histories::survey::{Cursor, Survey, line_of};
use crate::layout::{CONTENTS, FILES, METADATA, Stream};
use crate::object::{Fault, OBJECT_BYTES_MAX, ReaderKey, fingerprint};
use crate::stores::mark::Marked;
use crate::{Error, Files, Signer, Store};

/// How often the search for an undamaged restore point moves to an earlier time before it gives up.
const STEPS_BACK_MAX: usize = 16;

/// Which restore point is wanted. The default is the newest.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selection {
    /// Restore what the store held at this time.
    pub at: Option<UnixMillis>,
    /// Consider only this generation.
    pub generation: Option<u64>,
    /// Take each stream as far as it is intact, instead of failing on damage.
    pub partial: bool,
}

/// Why no restore point was read.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// Nothing matches the selection.
    #[error("the store holds no complete backup")]
    Empty,
    /// The objects have a valid signature, but by another key.
    #[error("the backups were signed by another installation, {0}")]
    Foreign(Signer),
    /// Two installations wrote to the store at the same time.
    #[error("the installation that wrote generation {older} still ran when {newer} began")]
    Contested {
        /// The generation that was claimed first.
        older: u64,
        /// The one that was claimed later.
        newer: u64,
    },
    /// The store has an open history, described by the string, of a database that is unrelated to
    /// the newest generation. The two cannot be merged, so the operator must choose one.
    #[error("the newest generation, {0}, is of another database than {1}")]
    Unrelated(u64, String),
    /// The store has a move mark. The fields are the generation that would be restored, and the
    /// store to which the backup has moved.
    #[error("the backup store has moved to {1}, which has the later writes")]
    Moved(u64, String),
    /// The store has a move mark, and its backups have been deleted.
    #[error("the backup store has moved to {0}, and holds no complete backup any more")]
    Vacated(String),
    /// Like [`Self::Moved`], but the mark cannot be verified. The string says why.
    #[error("the backup store may have moved, because its mark {1}")]
    UnverifiedMove(u64, String),
    /// The store is a copy that no front end is known to have used, and its original cannot be
    /// read.
    #[error(
        "the backup store is a copy of {from}, which may have later writes and cannot be read ({cause})"
    )]
    OnlyCopied {
        /// The generation that would be restored.
        generation: Option<u64>,
        /// The URL of the original store.
        from: String,
        /// Why the original store cannot be read.
        cause: String,
    },
    /// Objects are missing, changed, unreadable or out of order.
    #[error("the backup is damaged")]
    Damaged {
        /// The first unusable object of each damaged chain.
        damage: Vec<Damage>,
        /// The newest point for which no damage is known, in any generation.
        consistent: Option<Selection>,
    },
    /// None of the recovery keys fits.
    #[error("generation {0} is encrypted for another recovery key")]
    OtherKey(u64),
    /// Any other failure.
    #[error(transparent)]
    Other(#[from] Error),
}

type Result<T> = std::result::Result<T, RestoreError>;

/// The result of a download: the content of the `files` stream, which is secret and stays in
/// memory, and the path of a local file for each other stream.
type Fetched = (Zeroizing<Vec<u8>>, BTreeMap<String, PathBuf>);

/// A downloaded and verified restore point.
pub struct Plan {
    /// The generation that holds the restore point.
    pub generation: u64,
    /// Newer generations that were passed over, because they have no complete restore point up to
    /// the selected time.
    pub skipped: Vec<u64>,
    /// When the point's newest object was written.
    pub time: UnixMillis,
    /// Identifies the content of the database's backup.
    pub id: String,
    /// The position in the database's journal at which the backup was taken.
    pub position: Position,
    /// The writes that the database's backup contains.
    pub ancestry: Ancestry,
    /// The credentials and certificates.
    pub files: Files,
    /// The file with the database's backup, which is the input of [`import_metadata`].
    pub metadata: PathBuf,
    /// For each cluster, its full backup and increments in one file.
    pub clusters: BTreeMap<String, PathBuf>,
    /// What a partial restore leaves out.
    pub damage: Vec<Damage>,
}

/// What [`Archive::download`] has fetched, so that it is not read again.
struct Download {
    generation: u64,
    at: Option<UnixMillis>,
    choice: Choice,
    paths: BTreeMap<String, PathBuf>,
}

/// Returns an id for the content of a stream's objects.
///
/// The last object's digest determines all earlier objects through their links. But a partial
/// restore can lack some objects of the `contents` stream, so their number is part of the id.
fn identify(generation: u64, objects: &[Object]) -> String {
    let digest = objects.last().map_or("", |last| last.verified.digest.as_str());
    let folder = Stream::new(generation, CONTENTS).folder();
    match objects.iter().take_while(|it| it.listed.name.starts_with(&folder)).count() {
        0 => digest.into(),
        contents => format!("{digest}-{contents}"),
    }
}

/// Reads the backups of one installation. The methods block.
pub struct Archive {
    catalog: Catalog,
    /// The private recovery keys, by the fingerprint of their public keys.
    keys: BTreeMap<String, hybrid::PrivateKey>,
    readers: Vec<ReaderKey>,
    /// The objects whose body has turned out to be unusable, by name.
    corrupt: BTreeMap<String, Fault>,
    last: Option<Download>,
    /// A move mark that does not stop a restore, because the next store is known to have no later
    /// writes.
    unfinished_move: Option<Move>,
}

impl Archive {
    /// Creates an archive that decrypts with `keys`. It trusts only objects by `signer`, and the
    /// objects of retired signers that `signer` endorses.
    pub fn new(
        store: Store,
        runtime: Handle,
        signer: Signer,
        keys: &[RecoveryKey],
    ) -> crate::Result<Self> {
        let convert = |key: &RecoveryKey| {
            let key =
                hybrid::PrivateKey::from_bytes(key.to_bytes().map_err(Error::other)?.expose());
            key.map(|key| (fingerprint(key.public_key()), key)).map_err(Error::other)
        };
        let keys = keys.iter().map(convert).collect::<crate::Result<_>>()?;

        let catalog = Catalog::new(store, runtime, signer);
        Ok(Self {
            catalog,
            keys,
            readers: Vec::new(),
            corrupt: BTreeMap::new(),
            last: None,
            unfinished_move: None,
        })
    }

    /// Chooses a restore point, downloads it into `directory`, and verifies it.
    ///
    /// Files that an earlier call has completed are reused. `progress` is called with the bytes
    /// done and the total.
    pub fn download(
        &mut self,
        selection: Selection,
        directory: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Plan> {
        loop {
            let (generation, skipped, choice) = self.choose(selection)?;
            let known = self.corrupt.len();
            let fetched = self.fetch(generation, &choice, directory, progress)?;
            // A corrupt body changes what can be restored, so the choice is made again.
            if self.corrupt.len() > known {
                continue;
            }

            let (files, mut clusters) = fetched;
            let objects = choice.streams.get(METADATA).map(Vec::as_slice).unwrap_or_default();
            let (Some(last), Some(metadata)) = (objects.last(), clusters.remove(METADATA)) else {
                return Err(RestoreError::Empty);
            };

            let cursor = last.verified.header.cursor.as_deref().unwrap_or_default();
            let Cursor { position, ancestry, .. } =
                serde_json::from_str(cursor).map_err(Error::from)?;
            let mut ancestry = ancestry.unwrap_or_default();
            ancestry.add(&line_of(generation, &position), position.number);

            let times = choice.streams.values().filter_map(|it| it.last()).map(Object::time);
            let plan = Plan {
                generation,
                skipped,
                time: times.max().unwrap_or_default(),
                id: identify(generation, objects),
                position,
                ancestry,
                files: Files::decode(&files)?,
                metadata,
                clusters: clusters.clone(),
                damage: choice.damage.clone(),
            };
            self.last = Some(Download { generation, at: selection.at, choice, paths: clusters });
            return Ok(plan);
        }
    }

    fn planner(&self, generation: u64, at: Option<UnixMillis>) -> Planner<'_> {
        Planner {
            catalog: &self.catalog,
            generation,
            corrupt: &self.corrupt,
            at,
            skips_ends: false,
        }
    }

    fn reader_of(&self, object: &Object) -> Option<&ReaderKey> {
        let named = object.verified.header.reader.as_ref()?;
        self.readers.iter().find(|reader| reader.fingerprint() == *named)
    }

    fn can_open(&self, object: &Object) -> bool {
        self.keys.contains_key(&object.verified.header.recipient)
            || self.reader_of(object).is_some()
    }

    /// Chooses the newest generation that has a complete restore point up to the selected time.
    /// Returns that generation, the newer ones that were skipped, and the chosen objects.
    fn choose(&self, selection: Selection) -> Result<(u64, Vec<u64>, Choice)> {
        let claims = self.catalog.claims()?;
        let mut generations = &claims.claimed | &self.catalog.generations()?;
        generations.retain(|it| selection.generation.is_none_or(|wanted| wanted == *it));

        let mut skipped = Vec::new();
        let mut passed_over = Vec::new();
        for generation in generations.into_iter().rev() {
            if selection.generation.is_none() && self.catalog.is_disowned(generation)? {
                continue;
            }

            let mut choice = self.planner(generation, selection.at).choose()?;
            let is_complete = [FILES, METADATA].iter().all(|it| choice.streams.contains_key(*it));
            if !is_complete && choice.damage.is_empty() {
                skipped.push(generation);
                continue;
            }

            // If two installations have written at the same time, only the operator can choose.
            if let (None, Some(&older)) = (selection.generation, claims.contested.get(&generation))
            {
                return Err(RestoreError::Contested { older, newer: generation });
            }

            if choice.damage.is_empty() || (selection.partial && is_complete) {
                if selection.generation.is_none() {
                    self.check_not_moved(generation, selection.at)?;
                    self.check_hides_nothing(generation, selection.at)?;
                }
                choice.damage.extend(passed_over);
                return Ok((generation, skipped, choice));
            }

            // The generation is damaged. If nothing verifies at all, the signer may be wrong.
            if let Some(Fault::Foreign(signer)) = choice.damage.first().map(|it| &it.fault)
                && choice.streams.is_empty()
            {
                return Err(RestoreError::Foreign(*signer));
            }

            if selection.partial {
                skipped.push(generation);
                passed_over.extend(choice.damage);
                continue;
            }

            let consistent = self.suggest_point(generation, selection, &choice.damage)?;
            return Err(RestoreError::Damaged { damage: choice.damage, consistent });
        }

        let wants_newest = selection.generation.is_none() && selection.at.is_none();
        match wants_newest.then(|| self.catalog.mark(&claims)).transpose()? {
            Some(Marked::Moved(mark)) if !mark.to.may_be(self.catalog.store.address()) => {
                Err(RestoreError::Vacated(mark.to.to_string()))
            }
            _ => Err(RestoreError::Empty),
        }
    }

    /// Finds a selection to suggest instead of a damaged one: the newest undamaged point in the
    /// generation `damaged`, or else in an older generation.
    fn suggest_point(
        &self,
        damaged: u64,
        selection: Selection,
        damage: &[Damage],
    ) -> Result<Option<Selection>> {
        let point = |generation, at| Some(Selection { at, generation, partial: false });
        if let Some(time) = self.consistent_point(damaged, selection.at, damage)? {
            return Ok(point(selection.generation, Some(time)));
        }

        for &generation in self.catalog.generations()?.range(..damaged).rev() {
            let choice = self.planner(generation, selection.at).choose()?;
            if !choice.damage.is_empty() {
                if let Some(time) =
                    self.consistent_point(generation, selection.at, &choice.damage)?
                {
                    return Ok(point(Some(generation), Some(time)));
                }
            } else if [FILES, METADATA].iter().all(|it| choice.streams.contains_key(*it)) {
                let times = choice.streams.values().filter_map(|it| it.last()).map(Object::time);
                return Ok(point(Some(generation), selection.at.or_else(|| times.max())));
            }
        }
        Ok(None)
    }

    /// Fails if the store has an open history that could not be merged after a restore of
    /// `generation`.
    fn check_hides_nothing(&self, generation: u64, at: Option<UnixMillis>) -> Result<()> {
        let mut survey = Survey::take(&self.catalog)?;
        survey.tree.histories.retain(|it| at.is_none() || it.line.generation <= generation);
        let Some(chosen) = survey.history(generation) else { return Ok(()) };
        let hidden = survey.tree.hidden_by(&chosen.ancestry).map(|it| &it.line);
        let listed = histories::list(&survey, &survey.tree, &chosen.ancestry);
        let hidden = listed.iter().find(|it| Some(&it.history.line) == hidden);
        hidden.map_or(Ok(()), |it| Err(RestoreError::Unrelated(generation, it.to_string())))
    }

    /// Finds the latest time at which a restore of `generation` meets no damage. An earlier time
    /// can need other damaged objects, so this may take several steps.
    fn consistent_point(
        &self,
        generation: u64,
        mut at: Option<UnixMillis>,
        damage: &[Damage],
    ) -> Result<Option<UnixMillis>> {
        let mut damage = damage.to_vec();
        for _ in 0..STEPS_BACK_MAX {
            let Some(time) = damage.iter().map(|it| it.harmless_until).min().flatten() else {
                break;
            };

            at = Some(at.map_or(time, |at| time.min(at - Duration::from_millis(1))));
            let choice = self.planner(generation, at).choose()?;
            if choice.damage.is_empty() {
                return Ok(at.filter(|_| choice.streams.contains_key(METADATA)));
            }
            damage = choice.damage;
        }
        Ok(None)
    }

    /// Downloads and decrypts the chosen objects. If one is corrupt, it is added to `self.corrupt`,
    /// and the result is incomplete.
    fn fetch(
        &mut self,
        generation: u64,
        choice: &Choice,
        directory: &Path,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Fetched> {
        let all = || choice.streams.values().flatten();
        if all().any(|it| !self.can_open(it)) {
            return Err(RestoreError::OtherKey(generation));
        }

        let total = all().map(|it| it.listed.size).sum();
        let mut done = 0;
        let mut advance = |object: &Object| {
            done += object.listed.size;
            progress(done, total);
        };

        let mut files = Zeroizing::new(Vec::new());
        let mut paths = BTreeMap::new();
        for (name, objects) in &choice.streams {
            let path = directory.join(format!("{name}.{}", identify(generation, objects)));
            if name == FILES {
                self.copy(objects, &mut *files, &mut advance)?;
                continue;
            }

            if path.exists() {
                objects.iter().for_each(&mut advance);
            } else {
                self.save(objects, &path, &mut advance).map_err(|error| match error {
                    Error::Other(cause) => Error::Other(format!("{}: {cause}", path.display())),
                    error => error,
                })?;
            }
            paths.insert(name.clone(), path);
        }
        Ok((files, paths))
    }

    /// Writes the content of `objects` to `path`. The file appears only if every object is intact.
    fn save(
        &mut self,
        objects: &[Object],
        path: &Path,
        advance: &mut dyn FnMut(&Object),
    ) -> crate::Result<()> {
        let mut file = PendingFile::create(path, 0o600)?;
        if self.copy(objects, &mut file, advance)? {
            file.commit(&[])?;
        }
        Ok(())
    }

    /// Decrypts `objects` in order, and writes their content to `out`. At the first corrupt object,
    /// it adds the object to `self.corrupt` and returns `false`.
    fn copy(
        &mut self,
        objects: &[Object],
        out: &mut dyn Write,
        advance: &mut dyn FnMut(&Object),
    ) -> crate::Result<bool> {
        let Catalog { store, runtime, .. } = &self.catalog;
        let reads = stream::iter(objects).map(|it| store.fetch(&it.listed, OBJECT_BYTES_MAX));
        let mut reads = std::pin::pin!(reads.buffered(PARALLEL_REQUESTS));

        for object in objects {
            let bytes = runtime.block_on(reads.next()).unwrap_or(Ok(Err(Fault::Missing)))?;
            let key = self.keys.get(&object.verified.header.recipient).ok_or(Fault::Changed);
            let content = bytes.and_then(|bytes| match self.reader_of(object) {
                Some(reader) => object.verified.open_as(&bytes, reader),
                None => key.and_then(|key| object.verified.open(&bytes, key)),
            });

            match content {
                Ok(content) => out.write_all(content.expose())?,
                Err(fault) => {
                    self.corrupt.insert(object.listed.name.clone(), fault);
                    return Ok(false);
                }
            }
            advance(object);
        }
        Ok(true)
    }
}
