//! Opens the backup store that the operator has named, and downloads the selected restore point.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use casemate_aws_wire::UnixMillis;
use casemate_backup::{
    Archive, Plan, RestoreError, Selection, Signer, Store, StoreConfig, signers_for,
};
use casemate_control_plane::copies::format_time;
use casemate_installation::error::{Context as _, Result};
use casemate_installation::recovery_key::in_store;
use casemate_installation::recovery_key::key_files::KeyFiles;
use casemate_sdk::admin::backup::RecoveryKey;
use tokio::runtime::Runtime;

use crate::credentials::CaughtUp;
use crate::{credentials, hints};
use casemate_installation::report::Report;

const NO_STORE: &str = "no backup store is named: set `url` in the `[backup]` table of cloud.toml, \
    or name the backup store with --from";

/// A backup store, the keys that open it, and a restore point in it.
pub struct Source {
    /// The store's URL, instead of `backup.url`.
    pub from: Option<String>,
    /// The recovery keys.
    pub keys: KeyFiles,
    /// The signer to trust, instead of the one that the recovery key's files name.
    pub signer: Option<Signer>,
    /// Use what the store held at this time, in Unix milliseconds.
    pub at: Option<UnixMillis>,
    /// Use this generation instead of the newest.
    pub generation: Option<u64>,
    /// Whether to take what is intact if objects are damaged.
    pub partial: bool,
}

/// A restore point, and the store that may have better copies of its clusters.
pub(crate) struct Downloaded {
    pub(crate) plan: Plan,
    pub(crate) archive: Archive,
    pub(crate) caught_up: CaughtUp,
}

impl Source {
    pub(crate) fn keys(&self) -> Result<Vec<RecoveryKey>> {
        self.keys.read()
    }

    /// Fails if the options name no store or no signer, which says nothing about the backup.
    pub(crate) fn check_usable(&self, configured: Option<&StoreConfig>) -> Result<()> {
        self.store(configured)?;
        self.signer(configured, &Runtime::new()?).map(drop)
    }

    fn signer(&self, configured: Option<&StoreConfig>, runtime: &Runtime) -> Result<Signer> {
        let named = || self.keys.newest_signer().transpose();
        if let Some(signer) = self.signer.map(Ok).or_else(named) {
            return signer;
        }

        let store = Store::open(&self.store(configured)?);
        let keys = self.keys()?;
        let found = store.and_then(|it| signers_for(it, runtime.handle().clone(), &keys));
        Err(hints::missing_signer(found.as_deref().map_err(ToString::to_string)).into())
    }

    /// The store's settings. With `--from`, the endpoint and the credentials still come from
    /// `configured`.
    fn store(&self, configured: Option<&StoreConfig>) -> Result<StoreConfig> {
        Ok(match (self.from.clone(), configured.cloned()) {
            (Some(url), Some(configured)) => StoreConfig { url, ..configured },
            (Some(url), None) => StoreConfig::new(url),
            (None, configured) => configured.ok_or(NO_STORE)?,
        })
    }

    pub(crate) const fn has_store(&self, configured: Option<&StoreConfig>) -> bool {
        self.from.is_some() || configured.is_some()
    }

    /// Whether `--from` names a store to which this installation does not write.
    pub(crate) fn differs_from(&self, configured: Option<&StoreConfig>) -> bool {
        let own = configured.map(|it| it.url.trim_end_matches('/'));
        self.from.as_ref().is_some_and(|from| Some(from.trim_end_matches('/')) != own)
    }

    /// Whether this selects the newest backup in the `configured` store.
    pub(crate) fn is_newest_of(&self, configured: Option<&StoreConfig>) -> bool {
        !self.differs_from(configured) && self.at.is_none() && self.generation.is_none()
    }

    /// Whether the restore leaves out nothing that the store has.
    pub(crate) const fn selects_the_end(&self) -> bool {
        self.at.is_none() && self.generation.is_none() && !self.partial
    }

    pub(crate) const fn selection(&self) -> Selection {
        Selection { at: self.at, generation: self.generation, partial: self.partial }
    }

    pub(crate) fn open(
        &self,
        configured: Option<&StoreConfig>,
        runtime: &Runtime,
    ) -> Result<Archive> {
        let keys = self.keys()?;
        let signer = self.signer(configured, runtime)?;
        let store = self.store(configured)?;
        in_store::warn(&store);
        Ok(Archive::new(Store::open(&store)?, runtime.handle().clone(), signer, &keys)?)
    }

    /// Downloads and verifies the restore point in `directory`, which it creates.
    pub(crate) fn download(
        &self,
        configured: Option<&StoreConfig>,
        runtime: &Runtime,
        directory: &Path,
        report: &Report,
    ) -> Result<Downloaded> {
        let mut archive = self.open(configured, runtime)?;
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700).create(directory).context(directory.display())?;

        report.note("Reading the backup store.");
        let former = archive.follow_unfinished_move(self.selection());
        if let Some(url) =
            former.map_err(|error| hints::explain(error, &archive, self.selection()))?
        {
            report.note(format!(
                "No front end has used the store's successor yet, so {url} has the last writes."
            ));
        }
        let mut plan = self.download_with_keys(&mut archive, directory, report)?;
        self.describe(&plan, &archive, report)?;

        let caught_up = credentials::catch_up(&mut plan, &mut archive, &self.keys()?, report)?;
        Ok(Downloaded { plan, archive, caught_up })
    }

    /// Downloads the selected point. If that has no clusters, it goes back to the last generation
    /// that has some, because release 0.5.0 could back up an empty database.
    fn download_with_keys(
        &self,
        archive: &mut Archive,
        directory: &Path,
        report: &Report,
    ) -> Result<Plan> {
        let download = |archive: &mut Archive, selection| {
            archive.download(selection, directory, &report.progress.bytes("Downloading the backup"))
        };
        let explain = |error, archive: &Archive| hints::explain(error, archive, self.selection());
        let mut plan = download(archive, self.selection()).map_err(|it| explain(it, archive))?;

        let mut older = (1..plan.generation).rev().filter(|_| self.generation.is_none());
        while plan.clusters.is_empty() && plan.damage.is_empty() {
            let generation = older.next().ok_or("the backup has only an empty database")?;
            report.note(format!("Generation {} has no keys.", generation + 1));
            match download(archive, Selection { generation: Some(generation), ..self.selection() })
            {
                Err(RestoreError::Empty) => {}
                earlier => plan = earlier.map_err(|it| explain(it, archive))?,
            }
        }
        Ok(plan)
    }

    /// Says which point was verified, and which generations were passed over.
    fn describe(&self, plan: &Plan, archive: &Archive, report: &Report) -> Result<()> {
        for generation in plan.skipped.iter().filter(|_| self.at.is_none()) {
            report.note(format!("Generation {generation} has no complete backup."));
        }
        for generation in archive.disowned_generations()? {
            report.note(format!(
                "Generation {generation} was claimed with retired credentials, and is ignored."
            ));
        }
        report.note(format!(
            "Verified generation {} up to {}, {} s ago.",
            plan.generation,
            format_time(plan.time),
            UnixMillis::now().millis_since(plan.time) / 1000
        ));
        Ok(())
    }
}
