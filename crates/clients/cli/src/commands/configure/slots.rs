//! Keeps each cluster's PKCS#11 slot while others are added and removed. A program that names a
//! slot's id would otherwise reach another cluster.

use std::path::{Path, PathBuf};

use casemate_sdk::ConfigFile;

use super::document::Document;
use crate::error::Result;

/// One cluster's file, and the id of its slot.
#[derive(PartialEq)]
struct Slot {
    path: PathBuf,
    id: u64,
}

/// The slots of the main file and of the further ones, at one time.
pub(super) struct Slots {
    slots: Vec<Slot>,
    /// The ids that a file states.
    claimed: Vec<u64>,
}

impl Slots {
    pub(super) fn of(main: &Document) -> Self {
        let further = ConfigFile::further_paths(&main.path);
        let stated = further.iter().map(|path| Document::open(path).ok()?.slot());
        let stated = [main.slot()].into_iter().chain(stated);
        let stated = Vec::from_iter(stated.map(|id| id.map(i64::unsigned_abs)));

        let paths = [main.path.clone()].into_iter().chain(further);
        let slots = paths.zip(ConfigFile::slot_ids(&stated)).map(|(path, id)| Slot { path, id });
        Self { slots: slots.collect(), claimed: stated.into_iter().flatten().collect() }
    }

    pub(super) fn id(&self, path: &Path) -> Option<i64> {
        self.slots.iter().find(|it| it.path == path).map(|it| it.id.cast_signed())
    }

    /// Writes these ids into the further files, if one of them would now get another. An id that
    /// the user has given to another cluster stays with that one.
    pub(super) fn restore(&self, main: &Document) -> Result {
        let now = Self::of(main);
        let remaining = self.slots.iter().skip(1).filter(|it| now.id(&it.path).is_some());
        let remaining = Vec::from_iter(remaining.filter(|it| !now.claimed.contains(&it.id)));
        if remaining.iter().all(|it| now.slots.contains(it)) {
            return Ok(());
        }

        // A file that cannot be parsed has no slot to keep.
        for mut document in remaining.iter().filter_map(|it| Document::open(&it.path).ok()) {
            document.set("cluster", "slot", self.id(&document.path));
            document.save()?;
        }
        Ok(())
    }
}
