//! How a chain of the database refers to the blobs that its full backup leaves out.
//!
//! A busy database starts a new chain every few hours, but its blobs, the contents of customers'
//! backups, rarely change. So they have a stream of their own, to which each full backup adds only
//! the difference. That stream has no restore points: a reader takes it up to the object that the
//! database's chain names, and continues with that chain.

use serde::{Deserialize, Serialize};

use crate::layout::Place;
use crate::object::Header;

/// The object of the contents' stream up to which that has exactly the blobs of a full backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) place: Place,
    pub(crate) digest: String,
}

impl Reference {
    pub(crate) fn in_cursor(cursor: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Cursor {
            contents: Reference,
        }
        serde_json::from_str::<Cursor>(cursor).ok().map(|it| it.contents)
    }

    /// Only a chain's first restore point is certain to have it.
    pub(crate) fn in_header(header: &Header) -> Option<Self> {
        Self::in_cursor(header.cursor.as_ref()?)
    }
}
