//! Lists what the store holds (generations, streams and chains), and verifies objects' headers.
//!
//! Nothing here needs the recovery key, because headers are signed but not encrypted. All methods
//! block. Many return a nested result: the outer error means that the store did not answer, and the
//! inner `Fault` means that one object is unusable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use casemate_restore_rules::histories::Claim;
use futures_util::{StreamExt as _, stream};
use tokio::runtime::Handle;

use crate::endorsement::Endorsement;
use crate::layout::{self, BACKUPS, CLAIMS, CONTENTS, Stream};
use crate::object::{self, Fault, Signer, Verified};
use crate::store::Listed;
use crate::{Result, Store};

/// How much of an object is read at first. Most headers fit, and so need only one request.
const FIRST_READ_BYTES: u64 = 8 << 10;
pub(crate) const PARALLEL_REQUESTS: usize = 16;
/// After this many unreadable objects, the rest of a chain counts as unreadable. Each such object
/// costs several requests, and a whole generation may have been moved to archive storage.
pub(crate) const UNREADABLE_MAX: usize = 4;

/// A verified header, or the reason why the object is unusable.
pub(crate) type Checked = std::result::Result<Verified, Fault>;

/// The objects of a chain, by sequence number.
pub(crate) type Listing = BTreeMap<u64, Listed>;

/// A read-only view of a store that trusts one signer, and the objects that this signer endorses.
#[derive(Clone)]
pub(crate) struct Catalog {
    pub(crate) store: Store,
    pub(crate) runtime: Handle,
    pub(crate) signer: Signer,
    /// What `signer` accepts from retired signers. It is read from the store on first use.
    endorsement: Arc<OnceLock<Endorsement>>,
}

/// The content of the store's `claims` folder, by the objects' names only.
#[derive(Default)]
pub(crate) struct Claims {
    pub(crate) claimed: BTreeSet<u64>,
    /// Maps a generation to an older generation whose writer was still running after the newer one
    /// was claimed.
    pub(crate) contested: BTreeMap<u64, u64>,
    /// The number of the newest move mark, or zero if there is none.
    pub(crate) last_move: u64,
}

pub(crate) const fn is_unreadable(checked: &Checked) -> bool {
    matches!(checked, Err(Fault::Unreadable(_)))
}

/// Whether an object is missing at the start or in the middle of a chain.
pub(crate) fn has_gap(listing: &Listing) -> bool {
    !listing.keys().copied().eq(0..listing.len() as u64)
}

/// If `start` holds only a part of the object's header, returns the offset at which it ends.
fn longer_header(start: &Bytes) -> Option<u64> {
    object::header_end(start).filter(|end| *end > start.len()).map(|end| end as u64)
}

impl Catalog {
    pub(crate) fn new(store: Store, runtime: Handle, signer: Signer) -> Self {
        Self { store, runtime, signer, endorsement: Arc::default() }
    }

    /// The objects of retired signers that the current signer accepts, as its newest claim lists
    /// them.
    pub(crate) fn endorsement(&self) -> Result<&Endorsement> {
        self.endorsement_or(|| Ok(Endorsement::default()))
    }

    /// Like `endorsement`, but calls `first` to create the endorsement if the signer has no claim
    /// yet. The result is cached either way.
    pub(crate) fn endorsement_or(
        &self,
        first: impl FnOnce() -> Result<Endorsement>,
    ) -> Result<&Endorsement> {
        if let Some(known) = self.endorsement.get() {
            return Ok(known);
        }

        let found = match self.newest_own_claim()? {
            Some(claim) => claim.header.endorsement.unwrap_or_default(),
            None => first()?,
        };
        Ok(self.endorsement.get_or_init(|| found))
    }

    /// The newest claim that the current signer has signed.
    pub(crate) fn newest_own_claim(&self) -> Result<Option<Verified>> {
        for generation in self.claims()?.claimed.into_iter().rev() {
            let name = layout::claim(generation);
            if let Ok(claim) =
                self.get(&name)?.and_then(|it| object::verify(&name, &it, self.signer))
            {
                return Ok(Some(claim));
            }
        }
        Ok(None)
    }

    /// Returns who signed `claim`, or `None` if the store does not have exactly this claim.
    ///
    /// Any signer is accepted, because the digest that the caller knows already identifies the
    /// object.
    pub(crate) fn signer_of(&self, claim: &Claim) -> Result<Option<Signer>> {
        let found = self.claim_by_anyone(claim.generation)?;
        Ok(found.ok().filter(|it| it.digest == claim.digest).map(|it| it.signer))
    }

    /// Reads a generation's claim, whoever has signed it.
    pub(crate) fn claim_by_anyone(&self, generation: u64) -> Result<Checked> {
        let name = layout::claim(generation);
        Ok(self.get(&name)?.and_then(|it| match object::verify(&name, &it, self.signer) {
            Err(Fault::Foreign(signer)) => object::verify(&name, &it, signer),
            checked => checked,
        }))
    }

    /// The highest generation that has a claim or backups, or zero.
    pub(crate) fn newest_number(&self) -> Result<u64> {
        Ok(self.claims()?.claimed.pop_last().max(self.generations()?.pop_last()).unwrap_or(0))
    }

    /// Verifies a header by the current signer or by a retired one. The caller must still pass an
    /// object by a retired signer to [`Endorsement::limit`].
    fn verify(&self, name: &str, start: &[u8], endorsement: &Endorsement) -> Checked {
        match object::verify(name, start, self.signer) {
            Err(Fault::Foreign(signer)) if endorsement.names(signer) => {
                object::verify(name, start, signer)
            }
            checked => checked,
        }
    }

    pub(crate) fn claims(&self) -> Result<Claims> {
        let mut claims = Claims::default();
        for object in self.runtime.block_on(self.store.list(CLAIMS))? {
            match layout::parse_claim(&object.name) {
                Some((generation, None)) => drop(claims.claimed.insert(generation)),
                Some((generation, Some(by))) => drop(claims.contested.insert(generation, by)),
                None => {
                    let number = layout::parse_move_mark(&object.name).unwrap_or(0);
                    claims.last_move = claims.last_move.max(number);
                }
            }
        }
        Ok(claims)
    }

    fn numbered_folders(&self, folder: &str) -> Result<BTreeSet<u64>> {
        let names = self.runtime.block_on(self.store.folders(folder))?;
        Ok(names.iter().filter_map(|name| layout::number(name)).collect())
    }

    /// The generations that hold backups.
    pub(crate) fn generations(&self) -> Result<BTreeSet<u64>> {
        self.numbered_folders(BACKUPS)
    }

    /// The names of a generation's streams. The `contents` stream is left out, because it has no
    /// restore points of its own.
    pub(crate) fn streams(&self, generation: u64) -> Result<Vec<String>> {
        let folder = layout::generation_folder(generation);
        let mut names = self.runtime.block_on(self.store.folders(&folder))?;
        names.retain(|name| layout::is_stream(name) && name != CONTENTS);
        Ok(names)
    }

    pub(crate) fn chains(&self, stream: &Stream) -> Result<BTreeSet<u64>> {
        self.numbered_folders(&stream.folder())
    }

    pub(crate) fn listing(&self, stream: &Stream, chain: u64) -> Result<Listing> {
        let folder = stream.chain_folder(chain);
        let objects = self.runtime.block_on(self.store.list(&folder))?;
        let sequence = |name: &str| layout::number(name.strip_prefix(&folder)?.strip_prefix('/')?);
        Ok(objects.into_iter().filter_map(|it| Some((sequence(&it.name)?, it))).collect())
    }

    async fn read_header(&self, object: &Listed, endorsement: &Endorsement) -> Result<Checked> {
        let mut start = self.store.fetch(object, FIRST_READ_BYTES).await?;
        if let Some(end) = start.as_ref().ok().and_then(longer_header) {
            start = self.store.fetch(object, end).await?;
        }
        Ok(start.and_then(|it| self.verify(&object.name, &it, endorsement)))
    }

    /// Reads and verifies one object's header.
    ///
    /// In a retired signer's chain, this accepts only the last object. The earlier ones are
    /// endorsed through their links, so they must be read with `headers`.
    pub(crate) fn header(&self, object: &Listed) -> Result<Checked> {
        let endorsement = self.endorsement()?;
        let mut checked = self.runtime.block_on(self.read_header(object, endorsement))?;
        endorsement.limit(std::slice::from_mut(&mut checked));
        Ok(checked)
    }

    /// The first intact header among `objects`.
    pub(crate) fn first_intact<'a>(
        &self,
        objects: impl Iterator<Item = &'a Listed>,
    ) -> Result<Option<Verified>> {
        let mut unreadable = 0;
        for object in objects {
            let checked = self.header(object)?;
            unreadable += usize::from(is_unreadable(&checked));
            if checked.is_ok() || unreadable == UNREADABLE_MAX {
                return Ok(checked.ok());
            }
        }
        Ok(None)
    }

    /// Reads and verifies the headers of a whole chain, in order.
    pub(crate) fn headers(&self, listing: &Listing) -> Result<Vec<Checked>> {
        let endorsement = self.endorsement()?;
        let reads = stream::iter(listing.values()).map(|it| self.read_header(it, endorsement));
        let mut reads = std::pin::pin!(reads.buffered(PARALLEL_REQUESTS));

        let mut chain = Vec::new();
        let mut unreadable = 0;
        while let Some(checked) = self.runtime.block_on(reads.next()).transpose()? {
            unreadable += usize::from(is_unreadable(&checked));
            if unreadable == UNREADABLE_MAX {
                chain.resize(listing.len(), checked);
                break;
            }
            chain.push(checked);
        }

        endorsement.limit(&mut chain);
        Ok(chain)
    }

    fn get(&self, name: &str) -> Result<std::result::Result<Bytes, Fault>> {
        self.runtime.block_on(self.store.fetch_named(name, object::OBJECT_BYTES_MAX))
    }

    /// Whether the store has an object. It reads no content.
    pub(crate) fn has(&self, name: &str) -> Result<bool> {
        Ok(self.runtime.block_on(self.store.fetch_named(name, 0))?.is_ok())
    }

    /// Reads and verifies a small object that may be absent, such as a claim or a mark.
    pub(crate) fn find(&self, name: &str) -> Result<Checked> {
        let endorsement = self.endorsement()?;
        let bytes = self.get(name)?;
        let mut checked = bytes.and_then(|it| self.verify(name, &it, endorsement));
        endorsement.limit(std::slice::from_mut(&mut checked));
        Ok(checked)
    }

    /// Like `find`, for an object of any size. It reads only the header, and accepts only the
    /// current signer.
    pub(crate) fn find_header(&self, name: &str) -> Result<Checked> {
        let fetch = |limit| self.runtime.block_on(self.store.fetch_named(name, limit));
        let mut start = fetch(FIRST_READ_BYTES)?;
        if let Some(end) = start.as_ref().ok().and_then(longer_header) {
            start = fetch(end)?;
        }
        Ok(start.and_then(|it| object::verify(name, &it, self.signer)))
    }

    /// Whether a generation was claimed with credentials that a rotation had already retired. A
    /// thief may have made such a claim, so restores ignore the generation.
    pub(crate) fn is_disowned(&self, generation: u64) -> Result<bool> {
        Ok(!self.endorsement()?.is_empty()
            && matches!(self.find(&layout::claim(generation))?, Err(Fault::Retired)))
    }
}
