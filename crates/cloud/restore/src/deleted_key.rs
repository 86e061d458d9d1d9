//! `restore key`: brings back one deleted KMS key from the backup store, while the service runs.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use casemate_backup::{Archive, LastVersion, Selection};
use casemate_control_plane::copies::format_time;
use casemate_installation::Backend;
use casemate_installation::error::{Context as _, Error, Exit, Result};
use casemate_kms::AbsentKey;
use casemate_restore_rules::{Difference, Fact};

use crate::scratch::Scratch;
use crate::source::Source;
use casemate_installation::report::Report;

const TURNED_OFF: &str = "this installation does not bring back deleted keys: tell the tenants that a \
    deletion can be undone, and set `allow_key_restore = true` in cloud.toml";
const NOT_FOUND: &str = "the backup store has no record of that key: check the ARN, and compare the \
    time of the deletion with the oldest restorable time in `casemate-cloud status`";

/// What `restore key` was asked to do.
pub struct Request<'a> {
    /// The path of `cloud.toml`.
    pub config: &'a Path,
    /// The store that has the key.
    pub source: &'a Source,
    /// The ARN of the deleted key.
    pub arn: &'a str,
    /// Whether the operator has chosen to trust records from before a rotation of the credentials.
    pub is_behind: bool,
    /// Receives the progress and the findings.
    pub report: &'a Report,
}

fn refused(error: casemate_aws_wire::Error) -> Error {
    format!("the key is not restored: {}", error.message).into()
}

/// Writes the cluster's last intact copy within `selection` to `path`.
fn download(archive: &mut Archive, cluster: &str, selection: Selection, path: &Path) -> Result<()> {
    loop {
        let copy = archive.copies(cluster, selection)?.copies.into_iter().next();
        let copy = copy.ok_or("the backup store has no copy from before the deletion")?;
        if copy.is_locked {
            return Err("its copy needs an earlier recovery key: add it with --recovery-key".into());
        }
        // After a corrupt object, the next round gets a copy that ends before that object.
        if archive.write_copy(&copy, &mut File::create(path)?)? {
            return Ok(());
        }
    }
}

impl Request<'_> {
    /// Copies the key's material back, and then its record.
    pub fn run(&self) -> Result<()> {
        let &Self { arn, report, .. } = self;
        let backend = Backend::open(self.config)?;
        let Backend { config, database, installation, runtime, .. } = &backend;
        if !config.allow_key_restore {
            return Err(Exit::Configuration.because(TURNED_OFF));
        }
        if !backend.diverged_streams()?.is_empty() {
            return Err("writes were lost: first run `casemate-cloud restore merge`".into());
        }

        let name = runtime.block_on(Box::pin(AbsentKey::named(database, arn))).map_err(refused)?;
        let mut archive = self.source.open(config.backup.as_ref(), runtime)?;
        report.step("Searching the backup store for the key's last record");
        let LastVersion { entry, generation, time } = archive
            .last_version(database, (AbsentKey::TABLE, &name.record_id()))?
            .ok_or(NOT_FOUND)?;

        if self.is_behind {
            installation.credentials.accept_retired_records(0, true);
        }
        let key = name.with_record(database, entry).map_err(refused)?;
        report.note(format!("Generation {generation} has the key up to {}.", format_time(time)));

        // The material returns before the record, so that the key never exists without its
        // material.
        runtime.block_on(Box::pin(key.hold_material(database))).map_err(refused)?;
        let selection = Selection { at: Some(time), generation: Some(generation), partial: false };
        Scratch::beside(config, |scratch| {
            let path = scratch.directory.join("chain.backup");
            key.objects().iter().try_for_each(|(cluster, wanted)| {
                report.step(&format!("Copying the key's material from a backup of {cluster}"));
                download(&mut archive, cluster, selection, &path)
                    .and_then(|()| self.copy(&backend, scratch, (cluster, &path), wanted))
                    .context(cluster)
            })
        })?;

        let aliases = Vec::from_iter(key.aliases.iter().cloned()).join(", ");
        runtime.block_on(Box::pin(key.restore(database))).map_err(refused)?;
        report.note(format!("{arn} is restored, and disabled until its owner enables it."));
        let named = if aliases.is_empty() { aliases } else { format!(" ({aliases})") };
        report.note(format!("Its grants and aliases{named} have not returned."));
        Ok(())
    }

    /// Restores the backup at `path` into a scratch HSM, and copies the `wanted` material from
    /// there into the cluster `location`.
    fn copy(
        &self,
        backend: &Backend,
        scratch: &Scratch,
        (location, path): (&str, &Path),
        wanted: &BTreeSet<String>,
    ) -> Result<()> {
        let installation = &backend.installation;
        let keys = self.source.keys()?;
        let found = scratch.use_once(|clone| {
            Ok(installation.salvage.materials(
                location,
                (path, &keys),
                &clone.installation.salvage,
                wanted,
            )?)
        })?;

        for id in wanted {
            let difference =
                if found.contains(id) { Difference::Recovered } else { Difference::Missing };
            self.report.add(Fact::Material { difference, location, id, arn: self.arn });
        }

        let lack = "its backup lacks material, so the key is not restored";
        if found.len() == wanted.len() { Ok(()) } else { Err(lack.into()) }
    }
}
