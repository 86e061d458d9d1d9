//! Marks the hosts that the operator wants emptied. A mark is stored as an allocation of the host's
//! address, which also keeps the host from getting a new daemon.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_database::{Database, Result};

use crate::network::{PROVIDER_POOL, addresses_of, release_address, reserve_address};

pub(super) fn owner(host: Ipv4Addr) -> String {
    format!("drain/{host}")
}

/// Returns the drained hosts among `hosts`.
pub(crate) async fn among(database: &Database, hosts: Vec<Ipv4Addr>) -> Result<BTreeSet<Ipv4Addr>> {
    addresses_of(database, PROVIDER_POOL, hosts.into_iter().map(owner)).await
}

pub(crate) async fn set(database: &Database, host: Ipv4Addr, is_drained: bool) -> Result<()> {
    let mut transaction = database.begin().await?;
    transaction.lock(PROVIDER_POOL);
    if is_drained {
        reserve_address(&mut transaction, PROVIDER_POOL, &owner(host), host).await?;
    } else {
        release_address(&mut transaction, PROVIDER_POOL, &owner(host)).await?;
    }
    transaction.commit().await
}
