//! Deletes whole chains that no restore within the retention period needs.
//!
//! A chain expires when a complete later chain of its stream is older than the retention period.
//! Two clocks must agree on that: the time in the signed header, and the store's own modification
//! time. The newest chain of a stream therefore never expires by this rule.
//!
//! An old generation expires as a whole once a later generation covers the period. But a cluster
//! that has HSMs keeps its last chain there until a later generation covers that cluster too. A
//! chain of the `contents` stream stays as long as a chain of the database refers to it.

use std::collections::BTreeSet;

use casemate_aws_wire::UnixMillis;
use casemate_restore_rules::histories::KeptGenerations;

use crate::catalog::{Catalog, has_gap};
use crate::contents::Reference;
use crate::layout::{CONTENTS, METADATA, Stream};
use crate::{Error, Result};

pub(crate) struct Retention<'a> {
    pub(crate) catalog: &'a Catalog,
    /// The start of the retention period.
    pub(crate) cutoff: UnixMillis,
    /// Called with the folder of each deleted chain.
    pub(crate) deleted: &'a dyn Fn(&str),
    /// Whether a stream's cluster has HSMs.
    pub(crate) is_hosted: &'a dyn Fn(&str) -> bool,
    /// The folders of chains that never expire.
    pub(crate) kept: &'a [String],
    /// The generations that a merge may still need.
    pub(crate) spared: KeptGenerations,
}

impl Retention<'_> {
    /// Deletes the expired chains of the generation `current`, and of older generations if
    /// `with_older` is set. A failed deletion does not stop the others.
    pub(crate) fn prune(&self, current: u64, with_older: bool) -> Result<()> {
        let oldest = if with_older { 0 } else { current };
        // Whether a later generation has backups of the database for the whole period.
        let mut is_superseded = false;
        // The streams that later generations hold for the whole period.
        let mut covered = BTreeSet::new();
        let mut result = Ok(());

        for &generation in self.catalog.generations()?.range(oldest..=current).rev() {
            if self.spared.whole.contains(&generation) {
                continue;
            }

            let mut covers_period = false;
            for name in self.catalog.streams(generation)? {
                let stream = Stream::new(generation, &name);
                let is_needed =
                    !is_superseded || (self.is_hosted)(&name) && !covered.contains(&name);
                let kept = if is_needed { self.oldest_needed(&stream)? } else { Some(u64::MAX) };
                covers_period |= name == METADATA && kept.is_some();

                // A write-once store refuses a deletion until its own lock expires. The loop goes
                // on after an error, because other streams may have older objects.
                if name != METADATA || !self.spared.bases.contains(&generation) {
                    let deleted = self.delete_before(&stream, kept.unwrap_or(0));
                    result = result.and(deleted);
                }
                covered.extend(kept.map(|_| name));
            }

            let deleted = self.delete_contents(generation);
            result = result.and(deleted);
            is_superseded |= covers_period;
        }
        result
    }

    /// The oldest chain that a restore within the period needs. That is the newest chain that was
    /// already complete at the cutoff, if there is one.
    fn oldest_needed(&self, stream: &Stream) -> Result<Option<u64>> {
        let mut needed = None;
        for chain in self.catalog.chains(stream)? {
            let listing = self.catalog.listing(stream, chain)?;
            let Some(last) = listing.values().next_back().filter(|_| !has_gap(&listing)) else {
                continue;
            };
            let Some(base) = self.catalog.header(last)?.ok().and_then(|it| it.header.base) else {
                continue;
            };

            if listing.get(&base.sequence).is_none_or(|it| it.modified >= self.cutoff) {
                break;
            }
            if base.time < self.cutoff {
                needed = Some(chain);
            }
        }
        Ok(needed)
    }

    /// Deletes the chains of the `contents` stream that are older than the cutoff, and to which no
    /// chain of the database refers.
    fn delete_contents(&self, generation: u64) -> Result<()> {
        let [contents, metadata] = [CONTENTS, METADATA].map(|it| Stream::new(generation, it));
        let mut unused = BTreeSet::new();
        for chain in self.catalog.chains(&contents)? {
            if self.catalog.listing(&contents, chain)?.values().any(|it| it.modified >= self.cutoff)
            {
                break;
            }
            unused.insert(chain);
        }

        for chain in self.catalog.chains(&metadata)? {
            if unused.is_empty() {
                break;
            }
            let listing = self.catalog.listing(&metadata, chain)?;
            let Some(last) = listing.values().next_back() else { continue };
            // A chain that cannot be verified may refer to any contents, so nothing is deleted.
            let Ok(last) = self.catalog.header(last)? else { return Ok(()) };
            let Some(base) = last.header.base else { continue };
            let base = listing.get(&base.sequence).map(|it| self.catalog.header(it)).transpose()?;
            let Some(Ok(base)) = base else { return Ok(()) };
            if let Some(needed) = Reference::in_header(&base.header) {
                unused.remove(&needed.place.chain);
            }
        }

        self.delete(&contents, unused.iter())
    }

    fn delete_before(&self, stream: &Stream, kept: u64) -> Result<()> {
        self.delete(stream, self.catalog.chains(stream)?.range(..kept))
    }

    fn delete<'a>(&self, stream: &Stream, chains: impl Iterator<Item = &'a u64>) -> Result<()> {
        let Catalog { store, runtime, .. } = self.catalog;
        for &chain in chains {
            let listing = self.catalog.listing(stream, chain)?;
            let names: Vec<_> = listing.into_values().map(|object| object.name).collect();
            let folder = stream.chain_folder(chain);
            if self.kept.contains(&folder) {
                continue;
            }

            // The first object is deleted first, so that what remains after an interruption is
            // never mistaken for a shorter chain.
            if let Some((head, rest)) = names.split_at_checked(1) {
                runtime.block_on(store.delete(head))?;
                runtime.block_on(store.delete(rest))?;
                // A server may confirm a deletion that it has not made.
                if let Some(left) = self.catalog.listing(stream, chain)?.into_values().next() {
                    return Err(Error::Store(format!(
                        "it still lists {} after its deletion",
                        left.name
                    )));
                }
                (self.deleted)(&folder);
            }
            store.remove_empty_folder(&folder);
        }
        Ok(())
    }
}
