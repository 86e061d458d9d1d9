//! Keeps a directory of backups up to date. Each file is one chain, which grows by increments.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use casemate_client::Config;
use casemate_client::survey::survey;
use casemate_protocol::Error;
use casemate_protocol::messages::{Answer, Ask, BackUp};

use super::create::{Authorization, Created, Destination, create, remove_older};
use super::file::{Backup, list};
use crate::Credentials;
use crate::admin::connection::{Admin, trust_of};
use crate::admin::error::AdminError;
use crate::admin::files::with_mode;
use crate::backup_chain::{Link, Next};

/// How long a chain grows before the next full backup.
const CHAIN_SPAN: Duration = Duration::from_secs(86_400);
/// How long to wait for one HSM before asking another.
const HSM_TIMEOUT: Duration = Duration::from_secs(4);
/// The first feature level with increments.
const INCREMENTS_LEVEL: u32 = 3;

/// What one [`BackupFollower::step`] did.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Step {
    /// The newest chain already holds everything.
    Unchanged,
    /// The cluster's feature level allows no increments, and the last full backup is under a day old.
    AwaitingFeatureLevel,
    /// An increment was appended to the newest chain.
    Increment {
        /// The chain's file.
        path: PathBuf,
        /// The link's position in it.
        sequence: u64,
        /// The link's size.
        bytes: u64,
    },
    /// A full backup started a new chain.
    Full(Created),
}

/// The newest file.
struct Chain {
    path: PathBuf,
    bytes: u64,
    started_ms: u64,
    last: Link,
}

impl Chain {
    fn open(path: &Path, config: &Config) -> Result<Self, AdminError> {
        let bytes = path.metadata().map_err(AdminError::io(path))?.len();
        let Backup { first, last, .. } = Backup::open(path, trust_of(config)?)?;
        Ok(Self { path: path.to_owned(), bytes, started_ms: first.time_ms(), last })
    }

    /// False if the chain spans a day, or somebody has removed or changed its file.
    fn can_grow(&self) -> bool {
        let span = Duration::from_millis(self.last.time_ms().saturating_sub(self.started_ms));
        span < CHAIN_SPAN && self.path.metadata().is_ok_and(|file| file.len() == self.bytes)
    }

    fn is_recent(&self) -> bool {
        let modified = self.path.metadata().and_then(|file| file.modified());
        let age = modified.ok().and_then(|time| SystemTime::now().duration_since(time).ok());
        age.is_some_and(|age| age < CHAIN_SPAN)
    }

    /// Returns none if this HSM cannot continue the chain.
    fn extend(&mut self, hsm: &Admin) -> Result<Option<Step>, AdminError> {
        let mut download = match hsm.next_increment(&self.last)? {
            Next::Unchanged { .. } => return Ok(Some(Step::Unchanged)),
            Next::NewChain => return Ok(None),
            Next::Increment(download) => download,
        };
        let named = AdminError::io(&self.path);
        let mut file = OpenOptions::new().write(true).open(&self.path).map_err(&named)?;
        file.seek(SeekFrom::Start(self.bytes)).map_err(&named)?;
        let written = {
            // A reader then sees a small link whole or not at all.
            let mut buffered = io::BufWriter::with_capacity(1 << 20, &file);
            io::copy(&mut download, &mut buffered)
                .and_then(|bytes| io::Write::flush(&mut buffered).map(|()| bytes))
        };
        match written.and_then(|bytes| file.sync_data().map(|()| bytes)) {
            Ok(bytes) => {
                self.bytes += bytes;
                self.last = download.link().clone();
                let (path, sequence) = (self.path.clone(), self.last.sequence());
                Ok(Some(Step::Increment { path, sequence, bytes }))
            }
            Err(error) => {
                file.set_len(self.bytes).map_err(&named)?;
                Err(error.downcast().unwrap_or_else(named))
            }
        }
    }
}

/// Backs a cluster up continuously into a directory.
pub struct BackupFollower {
    config: Config,
    credentials: Credentials,
    directory: PathBuf,
    keep: Option<u32>,
    chain: Option<Chain>,
    /// When the directory had last changed as `chain` was chosen.
    listed: Option<SystemTime>,
    /// The HSM that continued the chain last.
    hsm: Option<Admin>,
    _lock: File,
}

impl BackupFollower {
    /// Resumes the directory's newest chain if it is intact. `keep` limits the number of chains.
    ///
    /// # Errors
    /// If the directory is unusable, or another follower of this cluster uses it.
    pub fn new(
        config: Config,
        credentials: Credentials,
        directory: &Path,
        keep: Option<u32>,
    ) -> Result<Self, AdminError> {
        let cluster = trust_of(&config)?.cluster;
        let path = directory.join(format!(".{cluster}.lock"));
        let lock = with_mode(0o600).create(true).truncate(false).open(&path);
        let lock = lock.map_err(AdminError::io(&path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => AdminError::Conflict(format!(
                "another process already follows this cluster in {}: stop it, or choose another directory",
                directory.display()
            )),
            TryLockError::Error(cause) => AdminError::Io { path, cause },
        })?;
        let directory = directory.to_owned();
        Ok(Self {
            config,
            credentials,
            directory,
            keep,
            chain: None,
            listed: None,
            hsm: None,
            _lock: lock,
        })
    }

    /// Stores every write that the cluster has acknowledged, unless the result is
    /// [`Step::AwaitingFeatureLevel`].
    ///
    /// # Errors
    /// If no HSM delivers a backup, or it cannot be written. The next step tries again.
    pub fn step(&mut self) -> Result<Step, AdminError> {
        self.adopt_newest()?;
        if let Some(step) = self.continue_chain()? {
            return Ok(step);
        }
        let authorization = Authorization::User(self.credentials.clone());
        let destination = Destination::Directory { path: &self.directory, keep: None };
        let mut created = create(&self.config, &authorization, destination)?;
        // A backup that does not verify must neither displace older ones nor pile up.
        let chain = Chain::open(&created.path, &self.config);
        let chain = chain.inspect_err(|_| drop(std::fs::remove_file(&created.path)))?;
        let cluster = self.chain.insert(chain).last.cluster();
        if let Some(keep) = self.keep {
            created.removed = remove_older(&self.directory, cluster, keep, &created.path)?;
        }
        self.listed = Some(self.directory_time()?);
        Ok(Step::Full(created))
    }

    fn directory_time(&self) -> Result<SystemTime, AdminError> {
        let modified = self.directory.metadata().and_then(|directory| directory.modified());
        modified.map_err(AdminError::io(&self.directory))
    }

    /// Moves to the file that a restore would pick, also if another command wrote it.
    fn adopt_newest(&mut self) -> Result<(), AdminError> {
        let modified = Some(self.directory_time()?);
        if modified != self.listed {
            let newest = list(&self.directory, trust_of(&self.config)?.cluster)?.pop();
            if newest.as_ref() != self.chain.as_ref().map(|chain| &chain.path) {
                self.chain = newest.and_then(|path| Chain::open(&path, &self.config).ok());
            }
            self.listed = modified;
        }
        Ok(())
    }

    /// Returns none if a full backup is due.
    fn continue_chain(&mut self) -> Result<Option<Step>, AdminError> {
        let Some(chain) = self.chain.as_mut().filter(|chain| chain.can_grow()) else {
            return Ok(None);
        };
        if !chain.last.can_continue() {
            let level = Admin::connect(self.config.clone()).raw_status()?.feature_level;
            let waits = level < INCREMENTS_LEVEL && chain.is_recent();
            return Ok(waits.then_some(Step::AwaitingFeatureLevel));
        }
        if let Some(hsm) = self.hsm.take()
            && let Ok(Some(step)) = chain.extend(&hsm)
        {
            self.hsm = Some(hsm);
            return Ok(Some(step));
        }
        let config = Config { deadline: HSM_TIMEOUT, ..self.config.clone().for_command() };
        let mut hsms = survey(&config)?.hsms;
        hsms.retain(|hsm| hsm.lag.is_some());
        hsms.sort_by_key(|hsm| (hsm.said.leader, hsm.lag));
        let mut result = Err(AdminError::Conflict("no HSM is reachable".to_owned()));
        for hsm in hsms {
            let extended = Admin::log_in(config.only(hsm.said.address), self.credentials.clone())
                .and_then(|hsm| Ok((chain.extend(&hsm)?, hsm)));
            match extended {
                Ok((Some(step), hsm)) => {
                    self.hsm = Some(hsm);
                    return Ok(Some(step));
                }
                Ok((None, _)) => result = Ok(None),
                Err(error) if error.refusal().is_some_and(|it| it != Error::BackupUnknown) => {
                    return Err(error);
                }
                Err(error) => result = result.or(Err(error)),
            }
        }
        result
    }
}

impl Admin {
    /// The connection must lead to one HSM only.
    fn next_increment(&self, last: &Link) -> Result<Next<'_>, AdminError> {
        let request = BackUp { after: last.header().to_vec(), ..BackUp::default() };
        match self.call(Ask::BackUp(request)) {
            Ok(Answer::Number(index)) => Ok(Next::Unchanged { index }),
            Ok(first) => Ok(self.download(first, None)?.following(last)),
            Err(error) if error.refusal() == Some(Error::BackupChainEnded) => Ok(Next::NewChain),
            Err(error) => Err(error),
        }
    }
}
