//! Decides which store a restore must read after `backup move`.
//!
//! Front ends keep writing to a marked store until `backup.url` changes. If the operator has copied
//! that store to the new location, the copy has the move mark too, and the first front end that
//! uses the copy withdraws the mark there. So while both stores have the mark, the move is
//! unfinished, and the original has the later writes.

use casemate_aws_wire::UnixMillis;
use casemate_restore_rules::histories::Move;

use super::{Archive, RestoreError, Result, Selection};
use crate::Error;
use crate::catalog::Catalog;
use crate::layout::METADATA;
use crate::stores::mark::Marked;

fn standing_mark(catalog: &Catalog) -> crate::Result<Option<Move>> {
    Ok(match catalog.mark(&catalog.claims()?)? {
        Marked::Moved(mark) => Some(mark),
        Marked::No | Marked::Unverified(_) => None,
    })
}

/// The newest generation with a backup of the database.
fn newest_generation(catalog: &Catalog) -> crate::Result<Option<u64>> {
    Ok(catalog.tips(METADATA, u64::MAX, 1)?.pop().map(|it| it.generation))
}

impl Archive {
    /// Makes the archive read the former store if no front end has used the new one yet. Returns
    /// the former store's URL in that case.
    pub fn follow_unfinished_move(&mut self, selection: Selection) -> Result<Option<String>> {
        let concerns = |mark: &Move| {
            selection.generation.is_none() && selection.at.is_none_or(|at| at > mark.time)
        };
        let Some(mark) = standing_mark(&self.catalog)?.filter(concerns) else { return Ok(None) };

        if !mark.to.may_be(self.catalog.store.address()) {
            // This is the former store. Unless the new one is provably unused, the mark stays in
            // force and refuses the restore.
            if !self.is_only_copied(&mark).unwrap_or(false) {
                return Ok(None);
            }
        } else if let Some(former) = self.later_original(&mark)? {
            self.catalog = former;
        } else {
            return Ok(None);
        }

        self.unfinished_move = Some(mark);
        Ok(Some(self.catalog.store.url().into()))
    }

    fn other_catalog(&self, url: &str) -> crate::Result<Catalog> {
        let Catalog { store, runtime, signer, .. } = &self.catalog;
        let other = store.beside(url, store.address().endpoint)?;
        let other = other.ok_or_else(|| Error::other("`[backup]` does not name its server"))?;
        Ok(Catalog::new(other, runtime.clone(), *signer))
    }

    /// Whether the store that `mark` names is a copy of this store that no front end has used.
    fn is_only_copied(&self, mark: &Move) -> crate::Result<bool> {
        // A mark names the server only after a front end has used that store.
        if mark.to.server.is_some() {
            return Ok(false);
        }

        let successor = self.other_catalog(&mark.to.url)?;
        Ok(standing_mark(&successor)?.as_ref() == Some(mark)
            && successor.newest_number()? <= self.catalog.newest_number()?)
    }

    /// Opens the former store, of which this store is a copy. Returns `None` if this store has a
    /// later generation, and so has been used.
    fn later_original(&self, mark: &Move) -> Result<Option<Catalog>> {
        // If both stores have the same URL, the mark was written after the new one came into use.
        if mark.from == self.catalog.store.url() {
            return Ok(None);
        }

        let own = newest_generation(&self.catalog)?;
        let read = || {
            let former = self.other_catalog(&mark.from)?;
            let newest = newest_generation(&former)?;
            let newest =
                newest.ok_or_else(|| Error::other("it has no backup of this installation"))?;
            crate::Result::Ok((Some(newest) >= own).then_some(former))
        };
        read().map_err(|cause| RestoreError::OnlyCopied {
            generation: own,
            from: mark.from.clone(),
            cause: cause.to_string(),
        })
    }

    /// Fails if a move mark says that another store has later writes. A restore to a time before
    /// the move is allowed.
    pub(super) fn check_not_moved(&self, generation: u64, at: Option<UnixMillis>) -> Result<()> {
        match self.catalog.mark(&self.catalog.claims()?)? {
            Marked::Moved(mark)
                if !mark.to.may_be(self.catalog.store.address())
                    && self.unfinished_move.as_ref() != Some(&mark)
                    && at.is_none_or(|at| at > mark.time) =>
            {
                Err(RestoreError::Moved(generation, mark.to.to_string()))
            }
            Marked::Unverified(fault) => Err(RestoreError::UnverifiedMove(generation, fault)),
            Marked::Moved(_) | Marked::No => Ok(()),
        }
    }
}
