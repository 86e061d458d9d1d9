//! A list of writes that can be built without I/O. The same code can therefore decide the writes
//! for a transaction and for a merge.

use crate::records::Stored;
use crate::unknown::Type;
use crate::{Record, Result};

pub(crate) enum Write {
    /// Inserts or replaces a row. The row's body is the record's JSON, without a MAC.
    Put(Type, Stored),
    Delete(&'static str, String),
}

impl Write {
    /// The table and the id of the row that is written.
    pub(crate) const fn row(&self) -> (&str, &String) {
        match self {
            Self::Put(record_type, row) => (record_type.table, &row.id),
            Self::Delete(table, id) => (table, id),
        }
    }
}

/// An ordered list of writes, for [`crate::Transaction::apply`] or [`crate::Draft::apply`].
#[derive(Default)]
#[must_use]
pub struct Writes(pub(crate) Vec<Write>);

impl Writes {
    /// Inserts or replaces a record.
    pub fn put<R: Record>(&mut self, record: &R) -> Result<()> {
        self.0.push(Write::Put(Type::of::<R>(), Stored::of_record(record)?));
        Ok(())
    }

    /// Deletes a record if it exists.
    pub fn delete<R: Record>(&mut self, id: &str) {
        self.0.push(Write::Delete(R::TABLE, id.into()));
    }
}
