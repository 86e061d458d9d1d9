//! Address pools: one per subnet, and one for the provider's network.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::net::Ipv4Addr;

use casemate_database::{Database, Record, Result, Transaction};
use ipnet::Ipv4Net;

/// The pool of the provider's network. A subnet's pool is named by the subnet's id.
pub const PROVIDER_POOL: &str = "provider";

#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Allocation {
    pub(crate) pool: String,
    pub(crate) owner: String,
    pub(crate) address: Ipv4Addr,
}

impl Record for Allocation {
    const TABLE: &'static str = "addresses";

    fn id(&self) -> String {
        format!("{}/{}", self.pool, self.owner)
    }

    fn scope(&self) -> String {
        self.pool.clone()
    }
}

/// The addresses that a pool hands out. A subnet reserves its first four and its last. The
/// provider's network reserves its first 16 and its last two, one of which is the front end's.
pub fn usable_addresses(pool: &str, range: Ipv4Net) -> impl Iterator<Item = Ipv4Addr> + use<> {
    let mut hosts = range.hosts();
    if pool == PROVIDER_POOL {
        hosts.next_back();
        return hosts.skip(15);
    }
    hosts.skip(3)
}

/// Returns the address of `owner`, and allocates one if `owner` has none. `None` if the pool is
/// exhausted.
pub async fn allocate_address(
    transaction: &mut Transaction,
    pool: &str,
    range: Ipv4Net,
    owner: &str,
) -> Result<Option<Ipv4Addr>> {
    claim_address(transaction, pool, range, owner, |free| free.next()).await
}

/// Like [`allocate_address`], but `choose` picks one of the free addresses, which come in ascending
/// order.
pub(super) async fn claim_address(
    transaction: &mut Transaction,
    pool: &str,
    range: Ipv4Net,
    owner: &str,
    choose: impl FnOnce(&mut dyn Iterator<Item = Ipv4Addr>) -> Option<Ipv4Addr> + Send,
) -> Result<Option<Ipv4Addr>> {
    transaction.lock(pool);
    let allocations = transaction.list::<Allocation>(pool).await?;
    if let Some(own) = allocations.iter().find(|allocation| allocation.owner == owner) {
        return Ok(Some(own.address));
    }

    let taken: HashSet<_> = allocations.iter().map(|allocation| allocation.address).collect();
    let free = choose(&mut usable_addresses(pool, range).filter(|it| !taken.contains(it)));
    if let Some(address) = free {
        transaction.put_new(&Allocation { pool: pool.into(), owner: owner.into(), address })?;
    }
    Ok(free)
}

/// The allocated addresses, by owner.
pub(crate) async fn allocations(
    database: &Database,
    pool: &str,
) -> Result<BTreeMap<String, Ipv4Addr>> {
    Ok(by_owner(database.list(pool).await?))
}

/// The addresses that are allocated to any of `owners`.
pub(crate) async fn addresses_of(
    database: &Database,
    pool: &str,
    owners: impl Iterator<Item = String>,
) -> Result<BTreeSet<Ipv4Addr>> {
    let ids: Vec<_> = owners.map(|owner| format!("{pool}/{owner}")).collect();
    let found = database.get_many::<Allocation>(&ids).await?;
    Ok(found.into_iter().map(|it| it.address).collect())
}

/// Like [`allocations`], and keeps other transactions from allocating until this one ends.
pub(crate) async fn lock_allocations(
    transaction: &mut Transaction,
    pool: &str,
) -> Result<BTreeMap<String, Ipv4Addr>> {
    transaction.lock(pool);
    Ok(by_owner(transaction.list(pool).await?))
}

fn by_owner(allocations: Vec<Allocation>) -> BTreeMap<String, Ipv4Addr> {
    allocations.into_iter().map(|it| (it.owner, it.address)).collect()
}

/// Records an address that `owner` already uses, even if a stale record claims it too.
pub(crate) async fn reserve_address(
    transaction: &mut Transaction,
    pool: &str,
    owner: &str,
    address: Ipv4Addr,
) -> Result<()> {
    transaction.put(&Allocation { pool: pool.into(), owner: owner.into(), address }).await
}

/// Reserves the addresses in `wanted`, by daemon name, for the daemons that no record names.
/// Releases every other such reservation.
pub(crate) async fn reserve_for_unknown_daemons(
    database: &Database,
    wanted: &BTreeMap<String, Ipv4Addr>,
) -> Result<()> {
    const PREFIX: &str = "unknown/";
    let allocations = database.list::<Allocation>(PROVIDER_POOL).await?.into_iter();
    let reserved: BTreeMap<_, _> = allocations
        .filter_map(|it| Some((it.owner.strip_prefix(PREFIX)?.to_owned(), it.address)))
        .collect();
    if reserved == *wanted {
        return Ok(());
    }

    let mut transaction = database.begin().await?;
    for name in reserved.keys().filter(|name| !wanted.contains_key(*name)) {
        release_address(&mut transaction, PROVIDER_POOL, &format!("{PREFIX}{name}")).await?;
    }
    for (name, address) in wanted {
        reserve_address(&mut transaction, PROVIDER_POOL, &format!("{PREFIX}{name}"), *address)
            .await?;
    }
    transaction.commit().await
}

/// Frees the address of `owner`, if it has one.
pub async fn release_address(transaction: &mut Transaction, pool: &str, owner: &str) -> Result<()> {
    transaction.delete::<Allocation>(&format!("{pool}/{owner}")).await
}
