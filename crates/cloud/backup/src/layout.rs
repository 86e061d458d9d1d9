//! The names of the objects in the store. Names consist of counters, so that the order of objects
//! does not depend on any clock.
//!
//! ```text
//! claims/GENERATION                            who writes this generation
//! claims/GENERATION.contested-by-GENERATION    the writer of an older generation still ran
//! claims/move-NUMBER                           in which store the backup continues
//! marks/NUMBER                                 which histories are discarded
//! backups/GENERATION/STREAM/CHAIN/SEQUENCE
//! ```

use serde::{Deserialize, Serialize};

/// The stream of the installation's credentials and certificates.
pub const FILES: &str = "files";
/// The stream of the database.
pub const METADATA: &str = "metadata";
/// The stream of the database's blobs. Every other stream is named after its cluster.
pub(crate) const CONTENTS: &str = "contents";

pub(crate) const BACKUPS: &str = "backups";
pub(crate) const CLAIMS: &str = "claims";
pub(crate) const MARKS: &str = "marks";
const DIGITS: usize = 10;

/// The place of an object in its stream. Later objects compare greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) chain: u64,
    pub(crate) sequence: u64,
}

/// One stream of one generation.
#[derive(Clone, Debug)]
pub(crate) struct Stream {
    pub(crate) generation: u64,
    pub(crate) name: String,
}

impl Stream {
    pub(crate) fn new(generation: u64, name: &str) -> Self {
        Self { generation, name: name.into() }
    }

    /// Whether the stream backs up a customer's cluster. A front end may have to restore such a
    /// cluster on its own, without the recovery key.
    pub(crate) fn is_customers(&self) -> bool {
        self.name.starts_with("cluster-")
    }

    pub(crate) fn folder(&self) -> String {
        format!("{}/{}", generation_folder(self.generation), self.name)
    }

    pub(crate) fn chain_folder(&self, chain: u64) -> String {
        format!("{}/{chain:0DIGITS$}", self.folder())
    }

    pub(crate) fn object(&self, place: Place) -> String {
        format!("{}/{:0DIGITS$}", self.chain_folder(place.chain), place.sequence)
    }
}

pub(crate) fn generation_folder(generation: u64) -> String {
    format!("{BACKUPS}/{generation:0DIGITS$}")
}

pub(crate) fn claim(generation: u64) -> String {
    format!("{CLAIMS}/{generation:0DIGITS$}")
}

pub(crate) fn marks(number: u64) -> String {
    format!("{MARKS}/{number:0DIGITS$}")
}

/// The name of a move mark. It is in the `claims` folder, because front ends list that folder
/// anyway, and a bucket's policy already allows writes there.
pub(crate) fn move_mark(number: u64) -> String {
    format!("{CLAIMS}/move-{number:0DIGITS$}")
}

pub(crate) fn parse_move_mark(name: &str) -> Option<u64> {
    number(name.strip_prefix(CLAIMS)?.strip_prefix("/move-")?)
}

/// The name of the object that says that the writer of the older generation `by` was still running
/// after `generation` was claimed.
pub(crate) fn contest(generation: u64, by: u64) -> String {
    format!("{}.contested-by-{by:0DIGITS$}", claim(generation))
}

/// Parses the name of a claim or of a contest. Returns the claimed generation and, for a contest,
/// the older generation that contests it.
pub(crate) fn parse_claim(name: &str) -> Option<(u64, Option<u64>)> {
    let name = name.strip_prefix(CLAIMS)?.strip_prefix('/')?;
    match name.split_once(".contested-by-") {
        Some((generation, by)) => Some((number(generation)?, Some(number(by)?))),
        None => Some((number(name)?, None)),
    }
}

pub(crate) fn number(name: &str) -> Option<u64> {
    (name.len() == DIGITS && name.bytes().all(|it| it.is_ascii_digit()))
        .then(|| name.parse().ok())?
}

/// Whether `name` is a valid name of a stream. A restore uses the name for a local file, so it must
/// not contain a path.
pub(crate) fn is_stream(name: &str) -> bool {
    (1..=64).contains(&name.len())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'-')
}
