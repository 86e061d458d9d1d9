//! How a chain of the database refers to the blobs that its full backup leaves out.
//!
//! The blobs are the contents of customers' backups. They rarely change, while a busy database
//! starts a new chain every few hours. So the blobs have a stream of their own, `contents`, to
//! which each full backup adds only the difference. That stream has no restore points. A restore
//! reads it up to the object that the database's chain names, and then continues with the
//! database's chain.

use serde::{Deserialize, Serialize};

use crate::layout::Place;
use crate::object::Header;

/// Names an object of the `contents` stream. Reading that object's chain up to and including the
/// object yields exactly the blobs of one full backup of the database.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) place: Place,
    pub(crate) digest: String,
}

impl Reference {
    /// Reads the reference from a cursor of the database's stream, if the cursor has one.
    pub(crate) fn in_cursor(cursor: &str) -> Option<Self> {
        #[derive(Deserialize)]
        struct Cursor {
            contents: Reference,
        }
        serde_json::from_str::<Cursor>(cursor).ok().map(|it| it.contents)
    }

    /// Reads the reference from a header's cursor. Only the first restore point of a chain is
    /// certain to have the reference.
    pub(crate) fn in_header(header: &Header) -> Option<Self> {
        Self::in_cursor(header.cursor.as_ref()?)
    }
}
