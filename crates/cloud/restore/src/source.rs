//! Opens the backup store that the operator has named, and downloads the selected restore point. It
//! also adds advice for the operator to each error.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use casemate_aws_wire::UnixMillis;
use casemate_backup::{Archive, Plan, RestoreError, Selection, Signer, Store, StoreConfig};
use casemate_control_plane::copies::format_time;
use casemate_installation::error::{Context as _, Error, Result, reword};
use casemate_installation::recovery_key::key_files::KeyFiles;
use casemate_sdk::admin::backup::RecoveryKey;
use tokio::runtime::Runtime;

use crate::credentials;
use crate::credentials::CaughtUp;
use casemate_installation::report::Report;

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

    pub(crate) fn signer(&self) -> Result<Signer> {
        let named = || self.keys.newest_signer().transpose();
        let signer = self.signer.map(Ok).or_else(named);
        signer.ok_or(
            "the recovery key names no signer: add its NAME.signer file as a further recovery key, or \
             pass --signer with the fingerprint that `casemate-cloud backup signer` printed on the \
             installation",
        )?
    }

    /// Opens the store. With `--from`, the endpoint and the credentials still come from
    /// `configured`.
    fn store(&self, configured: Option<&StoreConfig>) -> Result<Store> {
        let config = match (self.from.clone(), configured.cloned()) {
            (Some(url), Some(configured)) => StoreConfig { url, ..configured },
            (Some(url), None) => StoreConfig::new(url),
            (None, configured) => configured.ok_or("name the backup store with --from")?,
        };
        Ok(Store::open(&config)?)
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
        let signer = self.signer()?;
        let store = self.store(configured)?;
        Ok(Archive::new(store, runtime.handle().clone(), signer, &keys)?)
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
        if let Some(url) = former.map_err(|error| self.explain(error))? {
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
        let mut download = |selection| {
            archive.download(selection, directory, &report.progress.bytes("Downloading the backup"))
        };
        let mut plan = download(self.selection()).map_err(|error| self.explain(error))?;

        let mut older = (1..plan.generation).rev().filter(|_| self.generation.is_none());
        while plan.clusters.is_empty() && plan.damage.is_empty() {
            let generation = older.next().ok_or("the backup has only an empty database")?;
            report.note(format!("Generation {} has no keys.", generation + 1));
            match download(Selection { generation: Some(generation), ..self.selection() }) {
                Err(RestoreError::Empty) => {}
                earlier => plan = earlier.map_err(|error| self.explain(error))?,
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

    /// Adds to `error` what the operator can do about it.
    fn explain(&self, error: RestoreError) -> Error {
        let advice = match &error {
            RestoreError::Empty if self.at.is_some() => " from that time".into(),
            RestoreError::Contested { .. } | RestoreError::Unrelated(..) => {
                ": choose one with --generation".into()
            }
            RestoreError::Moved(generation, _) => format!(
                ": set `[backup]` to that, and restore from there. If that store is lost, or no \
                 front end has used it yet, pass --generation {generation}"
            ),
            RestoreError::OnlyCopied { generation, from, .. } => {
                let lost =
                    generation.map(|it| format!(". If that store is lost, pass --generation {it}"));
                format!(
                    ": restore from {from}, with the former `[backup]` table{}",
                    lost.unwrap_or_default()
                )
            }
            RestoreError::UnverifiedMove(generation, _) => {
                format!(": if no other store has later backups, pass --generation {generation}")
            }
            RestoreError::Foreign(_) => {
                ": after a rotation of the credentials, pass the recovery key that it \
                wrote, unless the store has no backup from since then"
                    .into()
            }
            RestoreError::OtherKey(_) => ": pass that one with --recovery-key".into(),
            RestoreError::Damaged { damage, consistent } => {
                let objects: String = damage.iter().map(|it| format!("\n  {it}")).collect();
                let offer = consistent.map_or_else(
                    || "No earlier point is consistent.".into(),
                    |Selection { generation, at, .. }| {
                        let generation = generation.map(|it| format!(" --generation {it}"));
                        let at = at.map(|it| format!(" --at {}", format_time(it)));
                        let options: String = generation.into_iter().chain(at).collect();
                        format!("The last consistent point is{options}")
                    },
                );
                format!(":{objects}\n{offer}\n--partial takes everything that is intact instead.")
            }
            _ => String::new(),
        };
        reword(error, |it| format!("{it}{advice}"))
    }
}
