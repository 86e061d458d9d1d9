//! Finds the *tip* of each chain: its newest restore point.
//!
//! Before a new chain supersedes the previous one, the shipper compares the source with that
//! chain's tip, to find out whether the source has lost writes.

use casemate_aws_wire::{Timestamp, UnixMillis};

use crate::Result;
use crate::catalog::{Catalog, is_unreadable};
use crate::layout::{self, Stream};

/// A chain's newest restore point, according to the chain's last intact header.
#[derive(Clone, Debug)]
pub struct Tip {
    /// The name of the chain's stream.
    pub stream: String,
    /// The generation that holds the chain.
    pub generation: u64,
    pub(crate) chain: u64,
    /// The source's position at the restore point. It is empty if the stream has ended.
    pub cursor: String,
    /// When the header was written, by the database's clock.
    pub time: UnixMillis,
    /// The front end that wrote the header. Releases before 0.6.0 recorded none.
    pub writer: Option<String>,
    /// In the `files` stream: what [`Host::credentials_version`](crate::Host::credentials_version)
    /// returned.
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

    /// Describes a generation for the operator: its last writer, and the times of its claim and its
    /// last write.
    pub(crate) fn describe(&self, generation: u64) -> Result<String> {
        let Ok(claim) = self.find(&layout::claim(generation))?.map(|it| it.header) else {
            return Ok(format!("generation {generation}"));
        };

        let tip = self.tips(layout::METADATA, generation, 1)?.pop();
        let tip = tip.filter(|it| it.generation == generation);
        let (host, last) = tip.map_or((claim.writer, claim.time), |it| (it.writer, it.time));

        let [first, last] = [claim.time, last].map(|it| Timestamp(it).iso8601());
        let host = host.unwrap_or_else(|| "an earlier release".into());
        Ok(format!("generation {generation} (from {first} to {last}, last by {host})"))
    }

    /// Whether the store lists the stream's last object but cannot return it. The real tip may then
    /// be later than the one that `tip` finds.
    pub(crate) fn has_unreadable_end(&self, stream: &Stream) -> Result<bool> {
        let Some(chain) = self.chains(stream)?.pop_last() else { return Ok(false) };
        let Some((_, last)) = self.listing(stream, chain)?.pop_last() else { return Ok(false) };
        Ok(is_unreadable(&self.header(&last)?))
    }

    /// Returns up to `count` tips of the stream `name`, the newest first. It searches the
    /// generation `newest` and the older ones.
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
