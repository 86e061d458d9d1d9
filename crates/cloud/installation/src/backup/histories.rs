//! Gives commands access to the histories in the installation's backup store. A history is the
//! database's writes in one generation of the store; a rollback of the database leaves some of them
//! only there.

use crate::Backend;
use crate::error::Result;
use crate::recovery_key;
use casemate_backup::{Decision, Histories, Store, StoredHistory};

/// Opens the histories, or returns `None` if no backup store is configured.
pub fn open(Backend { config, database, runtime, .. }: &Backend) -> Result<Option<Histories>> {
    let Some(store) = &config.backup else { return Ok(None) };
    let store = Store::open(store)?;
    let identity = recovery_key::identity(&config.hsms)?;
    Ok(Some(Histories::open(store, identity, database, runtime.handle())?))
}

/// Lists the histories, or none if no store is configured. It reads the store itself, so it also
/// finds a loss that no front end has noticed yet.
pub fn list(backend: &Backend) -> Result<Vec<StoredHistory>> {
    Ok(open(backend)?.map(|it| it.list()).transpose()?.unwrap_or_default())
}

/// Calls [`Histories::record`], if a backup store is configured.
pub fn record(backend: &Backend, decision: Option<Decision<'_>>) -> Result<()> {
    Ok(open(backend)?.map_or(Ok(()), |it| it.record(decision))?)
}
