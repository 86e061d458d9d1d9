//! Reads the newest state of one table. A restore to an earlier point uses this for records that
//! must not go back in time, such as the keys of the audit trail.

use std::collections::BTreeMap;

use casemate_database::Entry;

use super::Archive;
use super::walk::Object;
use crate::Result;
use crate::layout::{METADATA, Stream};

/// The records of a table, from several generations. Deletions are ignored, so this suits only a
/// table from which nothing is ever deleted.
#[derive(Default)]
pub struct LaterRecords {
    /// The last version of each record, by id. The MACs have not been verified.
    pub entries: BTreeMap<String, Entry>,
    /// The generations that are damaged, or that need another recovery key.
    pub unread: Vec<u64>,
}

impl Archive {
    /// Reads `table` in the newest chain of `first` and of each later generation.
    pub fn later_records(&self, first: u64, table: &str) -> Result<LaterRecords> {
        let mut later = LaterRecords::default();
        for &generation in self.catalog.generations()?.range(first..) {
            if !self.catalog.is_disowned(generation)?
                && !self.read_newest(generation, table, &mut later.entries)?
            {
                later.unread.push(generation);
            }
        }
        Ok(later)
    }

    /// Adds the records of the table `wanted` from the generation's newest restorable chain to
    /// `entries`. Returns `false` if damage or a missing key may have hidden some.
    fn read_newest(
        &self,
        generation: u64,
        wanted: &str,
        entries: &mut BTreeMap<String, Entry>,
    ) -> Result<bool> {
        let stream = Stream::new(generation, METADATA);
        let mut is_whole = true;
        for chain in self.catalog.chains(&stream)?.into_iter().rev() {
            let walk = self.planner(generation, None).walk(&stream, chain, None)?;
            is_whole &= walk.fault.is_none();
            if !walk.objects.iter().any(Object::is_point) {
                continue;
            }

            let damage = self.read_intact(&walk.objects, &mut |entry| {
                if let Entry::Record { table, id, .. } = &entry
                    && table == wanted
                {
                    entries.insert(id.clone(), entry);
                }
                Ok(())
            })?;
            return Ok(is_whole && damage.is_none());
        }
        Ok(is_whole)
    }
}
