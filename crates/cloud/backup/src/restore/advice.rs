//! Reads what an operator must know to get a restore going: which generations there are, which
//! point a key still opens, who has signed the backups, and whether their host was sealed.
//!
//! The free functions work before any signer is trusted. Whoever can write to the store can choose
//! their results, so those may lead to advice, and never to a decision.

use casemate_sdk::admin::backup::RecoveryKey;
use tokio::runtime::Handle;

use super::walk::Object;
use super::{Archive, Selection};
use crate::catalog::Catalog;
use crate::files::SEALED_SUFFIX;
use crate::layout::{FILES, METADATA};
use crate::object::{Verified, fingerprint};
use crate::{Result, Signer, Store};

/// How many of the newest generations are listed or searched.
const GENERATIONS_MAX: usize = 16;

/// The store's intact claims, the newest first, whoever has signed them.
fn claims(catalog: &Catalog) -> Result<impl Iterator<Item = Result<Verified>>> {
    let generations = catalog.claims()?.claimed.into_iter().rev();
    Ok(generations.filter_map(|it| catalog.claim_by_anyone(it).map(|it| it.ok()).transpose()))
}

/// Lists the signers of the generations that are encrypted for one of `keys`, the newest first.
pub fn signers_for(store: Store, runtime: Handle, keys: &[RecoveryKey]) -> Result<Vec<Signer>> {
    let recipients = Vec::from_iter(keys.iter().map(|key| fingerprint(&key.recipient("").key)));
    let mut signers = Vec::new();
    for claim in claims(&Catalog::new(store, runtime, Signer::NOBODY))? {
        let Verified { header, signer, .. } = claim?;
        if recipients.contains(&header.recipient) && !signers.contains(&signer) {
            signers.push(signer);
        }
    }
    Ok(signers)
}

/// Like [`Archive::was_sealed`] for the newest backup, whoever has signed it.
pub fn seems_sealed(store: Store, runtime: Handle) -> Result<bool> {
    let unsigned = Catalog::new(store.clone(), runtime.clone(), Signer::NOBODY);
    let Some(newest) = claims(&unsigned)?.next().transpose()? else { return Ok(false) };
    Archive::new(store, runtime, newest.signer, &[])?.was_sealed(u64::MAX)
}

impl Archive {
    /// Whether the host that last backed up the credentials, up to `generation`, kept them sealed.
    /// Releases before 0.10.0 did not record that.
    pub fn was_sealed(&self, generation: u64) -> Result<bool> {
        let tips = self.catalog.tips(FILES, generation, 1)?;
        Ok(tips.iter().any(|it| it.cursor.ends_with(SEALED_SUFFIX)))
    }

    /// Describes the newest generations, each with its host and its times.
    pub fn describe_generations(&self) -> Result<Vec<String>> {
        let generations = self.catalog.generations()?.into_iter().rev().take(GENERATIONS_MAX);
        generations.map(|it| self.catalog.describe(it)).collect()
    }

    /// Finds the newest undamaged point that the recovery keys decrypt, up to the selected time and
    /// generation. The result names a generation only if its time alone would not lead to that point.
    pub fn last_readable_point(&self, selection: Selection) -> Result<Option<Selection>> {
        let generations = self.catalog.generations()?;
        let older = generations.range(..=selection.generation.unwrap_or(u64::MAX)).rev();
        for &generation in older.take(GENERATIONS_MAX) {
            let choice = self.planner(generation, selection.at).choose()?;
            let is_complete = [FILES, METADATA].iter().all(|it| choice.streams.contains_key(*it));
            let is_readable = choice.streams.values().flatten().all(|it| self.can_open(it));
            if !is_complete || !is_readable || !choice.damage.is_empty() {
                continue;
            }

            let at = choice.streams.values().filter_map(|it| it.last()).map(Object::time).max();
            let by_time = Selection { at, generation: None, partial: false };
            let is_enough = self.choose(by_time).is_ok_and(|(chosen, ..)| chosen == generation);
            return Ok(Some(Selection {
                generation: (!is_enough).then_some(generation),
                ..by_time
            }));
        }
        Ok(None)
    }
}
