//! The ends of the store's chains, with which a source is compared before it supersedes them.

use casemate_aws_wire::UnixMillis;

use crate::Result;
use crate::catalog::{Catalog, is_unreadable};
use crate::layout::Stream;

/// The newest restore point of a chain whose header is intact.
#[derive(Clone, Debug)]
pub struct Tip {
    /// The name of its stream.
    pub stream: String,
    /// The generation that holds it.
    pub generation: u64,
    pub(crate) chain: u64,
    /// Where the source stood. It is empty if the stream has ended.
    pub cursor: String,
    /// When it was written, by its database's clock.
    pub time: UnixMillis,
    /// The front end that wrote it. Releases before 0.6.0 recorded none.
    pub writer: Option<String>,
    /// For the files: what [`Host::credentials_version`](crate::Host::credentials_version) returned.
    pub lineage: Option<String>,
}

impl Tip {
    /// The chain's folder in the store.
    #[must_use]
    pub fn folder(&self) -> String {
        Stream::new(self.generation, &self.stream).chain_folder(self.chain)
    }
}

impl Catalog {
    pub(crate) fn tip(&self, stream: &Stream, chain: u64) -> Result<Option<Tip>> {
        let last = self.first_intact(self.listing(stream, chain)?.values().rev())?;
        let Some(header) = last.map(|it| it.header) else { return Ok(None) };
        // Each header repeats the cursor of its chain's newest restore point.
        Ok(header.cursor.map(|cursor| Tip {
            stream: stream.name.clone(),
            generation: stream.generation,
            chain,
            cursor,
            time: header.time,
            writer: header.writer,
            lineage: header.lineage,
        }))
    }

    /// Whether the store cannot return a stream's last object, so that its tip may be a later one.
    pub(crate) fn has_unreadable_end(&self, stream: &Stream) -> Result<bool> {
        let Some(chain) = self.chains(stream)?.pop_last() else { return Ok(false) };
        let Some((_, last)) = self.listing(stream, chain)?.pop_last() else { return Ok(false) };
        Ok(is_unreadable(&self.header(&last)?))
    }

    /// Up to `count` tips of a stream, the newest first, in `newest` and the generations before it.
    pub(crate) fn tips(&self, name: &str, newest: u64, count: usize) -> Result<Vec<Tip>> {
        let mut tips = Vec::new();
        for &generation in self.generations()?.range(..=newest).rev() {
            let stream = Stream::new(generation, name);
            for chain in self.chains(&stream)?.into_iter().rev() {
                tips.extend(self.tip(&stream, chain)?);
                if tips.len() == count {
                    return Ok(tips);
                }
            }
        }
        Ok(tips)
    }
}
