//! Reads the configured clusters, and gives each a slot id.

use std::io::ErrorKind;
use std::path::PathBuf;

use casemate_sdk::{CloudHsmClient, ConfigError, ConfigFile};
use cryptoki_sys as ck;

use crate::handles::SLOTS_MAX;
use crate::platform::loaded_as_cloudhsm;

/// One cluster's slot.
#[derive(Clone)]
pub(crate) struct Slot {
    pub(crate) id: ck::CK_SLOT_ID,
    pub(crate) label: String,
    pub(crate) file: ConfigFile,
}

/// The slot of the main file, followed by those of its further clusters, sorted by name.
#[derive(Clone)]
pub(crate) struct Slots {
    pub(crate) main: PathBuf,
    pub(crate) slots: Vec<Slot>,
    /// Why configured clusters have no slot.
    pub(crate) problems: Vec<String>,
    /// Whether every file could be loaded.
    complete: bool,
}

impl Slots {
    /// Reads the configuration. A forked child that can no longer read it, as after `chroot` or `setuid`, uses what its
    /// parent read, unless it names another file.
    pub(crate) fn read_or_inherit(inherited: Option<&Self>) -> Result<Self, ConfigError> {
        let first = match loaded_as_cloudhsm() {
            true => ConfigFile::find_as(CloudHsmClient::Pkcs11),
            false => ConfigFile::find(),
        };
        let fresh = first.map(Self::starting_with);
        let is_named = |it: &&Self| match &fresh {
            Ok(fresh) => !fresh.complete && fresh.main == it.main,
            Err(_) if it.main.extension().is_some_and(|it| it == "cfg") => true,
            Err(_) => casemate_sdk::Config::path().map_or(true, |path| path == it.main),
        };
        let Some(inherited) = inherited.filter(is_named) else { return fresh };
        let cause = fresh.map_or_else(|error| error.to_string(), |it| it.problems.join("; "));
        tracing::info!(%cause, "using the configuration that the parent process read");
        Ok(inherited.clone())
    }

    fn starting_with(first: ConfigFile) -> Self {
        let main = first.path.clone();
        let mut problems = Vec::new();
        let directory = ConfigFile::further_directory(&main);
        if let Err(error) = std::fs::read_dir(&directory)
            && error.kind() == ErrorKind::PermissionDenied
        {
            problems.push(format!("{} cannot be read: {error}", directory.display()));
        }
        let mut files = vec![Some(first)];
        for path in ConfigFile::further_paths(&main) {
            let file = ConfigFile::load(&path);
            files.push(file.map_err(|cause| problems.push(cause.to_string())).ok());
        }
        let complete = problems.is_empty();
        let ids = ConfigFile::slot_ids(&Vec::from_iter(files.iter().map(|it| it.as_ref()?.slot)));
        let mut slots: Vec<Slot> = Vec::new();
        for (file, id) in files.into_iter().zip(ids) {
            let Some(file) = file else { continue };
            let is_free = |id: &ck::CK_SLOT_ID| slots.iter().all(|slot| slot.id != *id);
            let path = file.path.display();
            match ck::CK_SLOT_ID::try_from(u128::from(id)).ok().filter(is_free) {
                _ if slots.len() == SLOTS_MAX => {
                    problems.push(format!("{path}: only {SLOTS_MAX} clusters get a slot"));
                }
                Some(id) => slots.push(Slot { id, label: file.token_label_under(&main), file }),
                None => problems.push(format!("{path}: `cluster.slot` {id} is taken or too large")),
            }
        }
        Self { main, slots, problems, complete }
    }
}
