//! The histories in the installation's own store.

use crate::Backend;
use crate::error::Result;
use crate::recovery_key;
use casemate_backup::{Decision, Histories, Store, StoredHistory};

/// `None` without a store.
pub fn open(Backend { config, database, runtime, .. }: &Backend) -> Result<Option<Histories>> {
    let Some(store) = &config.backup else { return Ok(None) };
    let store = Store::open(store)?;
    let identity = recovery_key::identity(&config.hsms)?;
    Ok(Some(Histories::open(store, identity, database, runtime.handle())?))
}

/// It asks the store, so no front end need have noticed a loss. Without a store, there are none.
pub fn list(backend: &Backend) -> Result<Vec<StoredHistory>> {
    Ok(open(backend)?.map(|it| it.list()).transpose()?.unwrap_or_default())
}

/// See [`Histories::record`].
pub fn record(backend: &Backend, decision: Option<Decision<'_>>) -> Result<()> {
    Ok(open(backend)?.map_or(Ok(()), |it| it.record(decision))?)
}
