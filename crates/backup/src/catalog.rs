//! Reads what the store holds: generations, streams, chains and verified headers. It blocks.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::runtime::Handle;

use crate::layout::{self, BACKUPS, CLAIMS, Stream};
use crate::object::{self, Fault, Signer, Verified};
use crate::store::Listed;
use crate::{Result, Store};

/// Covers most headers in one request.
const FIRST_READ_BYTES: u64 = 8 << 10;
pub(crate) const PARALLEL_REQUESTS: usize = 16;

pub(crate) type Checked = std::result::Result<Verified, Fault>;

/// The objects of a chain, by sequence number.
pub(crate) type Listing = BTreeMap<u64, Listed>;

#[derive(Clone)]
pub(crate) struct Catalog {
    pub(crate) store: Store,
    pub(crate) runtime: Handle,
    pub(crate) signer: Signer,
}

#[derive(Default)]
pub(crate) struct Claims {
    pub(crate) claimed: BTreeSet<u64>,
    /// Maps a generation to an older one whose writer still ran after it was claimed.
    pub(crate) contested: BTreeMap<u64, u64>,
}

pub(crate) fn has_gap(listing: &Listing) -> bool {
    !listing.keys().copied().eq(0..listing.len() as u64)
}

impl Catalog {
    pub(crate) fn claims(&self) -> Result<Claims> {
        let mut claims = Claims::default();
        for object in self.runtime.block_on(self.store.list(CLAIMS))? {
            match layout::parse_claim(&object.name) {
                Some((generation, None)) => drop(claims.claimed.insert(generation)),
                Some((generation, Some(by))) => drop(claims.contested.insert(generation, by)),
                None => {}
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

    pub(crate) fn streams(&self, generation: u64) -> Result<Vec<String>> {
        let folder = layout::generation_folder(generation);
        let mut names = self.runtime.block_on(self.store.folders(&folder))?;
        names.retain(|name| layout::is_stream(name));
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

    async fn read_header(&self, object: &Listed) -> Result<Checked> {
        let mut start = self.store.read(object, FIRST_READ_BYTES).await?;
        if let Some(end) = object::header_end(&start).filter(|end| *end > start.len()) {
            start = self.store.read(object, end as u64).await?;
        }
        Ok(object::verify(&object.name, &start, self.signer))
    }

    pub(crate) fn header(&self, object: &Listed) -> Result<Checked> {
        self.runtime.block_on(self.read_header(object))
    }

    pub(crate) fn headers(&self, listing: &Listing) -> Result<Vec<Checked>> {
        let reads = stream::iter(listing.values()).map(|object| self.read_header(object));
        self.runtime.block_on(reads.buffered(PARALLEL_REQUESTS).try_collect())
    }

    /// Reads an object that is small and may be absent.
    pub(crate) fn find(&self, name: &str) -> Result<Checked> {
        let bytes = self.runtime.block_on(self.store.get(name, object::OBJECT_BYTES_MAX))?;
        Ok(bytes.ok_or(Fault::Missing).and_then(|it| object::verify(name, &it, self.signer)))
    }
}
