//! Records the [`Risk`]s that operators have taken on this machine, until an operator accepts them.
//!
//! Each risk is a file, whose text says who took it and when. The files are not in the database,
//! because the commands that take a risk must work without one. They are not in `hsms.directory`
//! either, which the service's user can change, and which is emptied before a restore.
//!
//! Root can delete such a file. The command's event remains then, and leaves the machine in seconds.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use casemate_aws_wire::{Timestamp, ids};
pub use casemate_health::secrets::Risk;
use casemate_iam::Activity;
use casemate_secrets::{SEAL_FILE, has_host_seal};
use serde_json::json;

use crate::error::{Context as _, Result};
use crate::files;
use crate::service_user::as_root;

const DIRECTORY: &str = "risks";
const DIRECTORY_MODE: u32 = 0o755;
/// How many risks of one kind are listed. The others follow once those are accepted.
const LISTED_MAX: usize = 10;

/// The risks of one machine.
pub struct Risks {
    directory: PathBuf,
}

fn new_name(risk: Risk) -> String {
    ids::base32(risk.prefix(), 8)
}

fn is_name_of(risk: Risk, name: &str) -> bool {
    name.strip_prefix(risk.prefix())
        .is_some_and(|id| id.chars().all(|c| c.is_ascii_alphanumeric()))
}

/// Describes an act of the present operator.
fn present_act() -> String {
    format!("by {} at {}", Activity::describe_operator(), Timestamp::now().iso8601())
}

fn record_acceptance(name: &str, act: &str) -> Result<()> {
    let event = Activity::operator("AcceptRisk").details(json!({ "risk": name, "taken": act }));
    event.try_record().context("nothing was accepted, because the event log cannot record it")
}

impl Risks {
    /// A sealed host has one list for all its configurations, so that a copy of `cloud.toml` hides
    /// no export.
    #[must_use]
    pub fn of(config_file: &Path) -> Self {
        let neighbor = if has_host_seal() { Path::new(SEAL_FILE) } else { config_file };
        Self { directory: neighbor.with_file_name(DIRECTORY) }
    }

    /// Returns who took each risk and when, by the risk's name.
    pub fn list(&self) -> Result<BTreeMap<String, String>> {
        let mut names = Vec::new();
        if self.directory.is_dir() {
            for entry in fs::read_dir(&self.directory).context(self.directory.display())? {
                names.push(entry?.file_name().display().to_string());
            }
        }
        names.sort();

        let of_kind = |risk| names.iter().filter(move |it| is_name_of(risk, it)).take(LISTED_MAX);
        let mut listed = BTreeMap::new();
        for name in Risk::ALL.into_iter().flat_map(of_kind) {
            listed.extend(self.read(name)?.map(|act| (name.clone(), act)));
        }
        Ok(listed)
    }

    fn read(&self, name: &str) -> Result<Option<String>> {
        let path = self.directory.join(name);
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            act => act.map(Some).context(path.display()),
        }
    }

    /// Records a risk durably, and returns its name. Call this as root, before the act.
    pub fn take(&self, risk: Risk) -> Result<String> {
        // The modes are set explicitly, because the front end must read the files under any umask.
        let set_mode = |path: &Path, mode| {
            fs::set_permissions(path, Permissions::from_mode(mode)).context(path.display())
        };
        if !self.directory.exists() {
            fs::create_dir(&self.directory).context(self.directory.display())?;
            set_mode(&self.directory, DIRECTORY_MODE)?;
        }

        let name = new_name(risk);
        let path = self.directory.join(&name);
        files::write(&path, files::PUBLIC, &present_act())?;
        set_mode(&path, files::PUBLIC).map(|()| name)
    }

    /// Ends a risk, but only after an event has recorded who accepts it.
    pub fn accept(&self, name: &str) -> Result<()> {
        let is_name = Risk::ALL.into_iter().any(|risk| is_name_of(risk, name));
        let act = is_name.then(|| self.read(name)).transpose()?.flatten().ok_or_else(|| {
            format!(
                "this machine has no risk {name}: `casemate-cloud status` names each risk and its \
                 machine"
            )
        })?;

        record_acceptance(name, &act)?;
        let path = self.directory.join(name);
        as_root(|| fs::remove_file(&path).context(path.display()))
    }
}

/// Accepts a risk before it is taken, so that it is never reported. If this fails, the caller must
/// [take](Risks::take) the risk instead.
pub fn accept_in_advance(risk: Risk) -> Result<()> {
    record_acceptance(&new_name(risk), &present_act())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_risks_of_one_kind_hide_none_of_another() {
        let directory = tempfile::tempdir().unwrap();
        let risks = Risks { directory: directory.path().join(DIRECTORY) };
        assert!(risks.list().unwrap().is_empty());

        let passphrase = risks.take(Risk::FormerPassphrase).unwrap();
        for _ in 0..=LISTED_MAX {
            risks.take(Risk::Export).unwrap();
        }
        let listed = risks.list().unwrap();
        assert!(listed.len() == LISTED_MAX + 1 && listed.contains_key(&passphrase));
    }

    #[test]
    fn a_risk_stays_unless_its_acceptance_is_recorded_and_no_other_file_is_a_risk() {
        let directory = tempfile::tempdir().unwrap();
        let risks = Risks { directory: directory.path().join(DIRECTORY) };
        let name = risks.take(Risk::Export).unwrap();

        // This process has no event log.
        assert!(risks.accept(&name).unwrap_err().to_string().contains("cannot record"));
        assert!(risks.list().unwrap().contains_key(&name));
        for other in [&format!("../{DIRECTORY}/{name}"), "export-none", ""] {
            assert!(risks.accept(other).unwrap_err().to_string().contains("no risk"), "{other}");
        }
    }
}
