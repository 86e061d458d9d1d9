//! How a handler looks up the principals that a trust policy names. They can be in any account, so
//! the caller's directory does not have them all.

use std::sync::{Mutex, PoisonError};

use casemate_aws_wire::Result;
use casemate_database::{Database, Found, Reads};

use crate::policy::{Principal, PrincipalIds};
use crate::principals;

pub(super) enum Lookups<'a> {
    /// A read asks the database.
    Direct(&'a Database),
    /// The first run of a write only notes the records, because its outcome is discarded.
    Noted(Mutex<Reads>),
    /// The second run has those records from the round trip that took the lock.
    Fetched(&'a Database, Found<'a>),
}

fn note(noted: &Mutex<Reads>, reads: Reads) {
    let mut noted = noted.lock().unwrap_or_else(PoisonError::into_inner);
    *noted = std::mem::take(&mut *noted).and(reads);
}

impl Lookups<'_> {
    /// Takes the records that have been noted.
    pub(super) fn take_noted(&self) -> Reads {
        let Self::Noted(noted) = self else { return Reads::default() };
        std::mem::take(&mut *noted.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// See [`principals::bind`]. Returns `None` in the first run of a write.
    pub(super) async fn bind(&self, named: &[&Principal]) -> Result<Option<PrincipalIds>> {
        let binding = match self {
            Self::Direct(database) => principals::bind(database, named).await?,
            Self::Fetched(database, found) => principals::bind_with(database, found, named).await?,
            Self::Noted(noted) => {
                note(noted, principals::reads_to_bind(named));
                return Ok(None);
            }
        };
        Ok(Some(binding.ids))
    }

    /// See [`principals::deleted_of_each`]. Returns nothing in the first run of a write.
    pub(super) async fn deleted(&self, bindings: &[&PrincipalIds]) -> Result<Vec<PrincipalIds>> {
        match self {
            Self::Direct(database) => principals::deleted_of_each(database, bindings).await,
            Self::Fetched(database, found) => {
                principals::deleted_with(database, found, bindings).await
            }
            Self::Noted(noted) => {
                note(noted, principals::reads_of_bound(bindings));
                Ok(Vec::new())
            }
        }
    }
}
