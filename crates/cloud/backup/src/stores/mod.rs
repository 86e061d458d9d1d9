//! Detects that the backup store has been moved or replaced, and keeps track of the former stores.
//!
//! The database remembers each store by its address and by the claims that it has made there. The
//! decisions are made by [`casemate_restore_rules::histories::Stores`], and this module does the
//! I/O for them.

mod leaving;
pub(crate) mod mark;

use casemate_database::{Database, Ledger, Record};
use casemate_restore_rules::histories::{Claim, KnownStore, Line, Stores};
use serde::{Deserialize, Serialize};

pub use self::leaving::Departure;
pub(crate) use self::leaving::{leave_former, recognize_former, withdraw_mark};
use crate::catalog::Catalog;
use crate::histories::memory::Memory;
use crate::layout::METADATA;
use crate::ship::generation::own_claim;
use crate::{Error, Result};

/// The other stores that may hold writes of this installation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherStores {
    /// The successor that the current store's move mark names, if it has such a mark.
    pub moved_to: Option<String>,
    /// Why the current store's move mark cannot be verified, if it cannot.
    pub unverified_move: Option<String>,
    /// The former stores that are neither marked nor given up.
    pub former: Vec<FormerStore>,
}

/// A store that the database has left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FormerStore {
    /// The store's former `backup.url`.
    pub url: String,
    /// The store's server, if the current store has the same URL on another server.
    pub server: Option<String>,
    /// Whether a different store is now at the same address.
    pub is_replaced: bool,
    /// Why the last attempt to write a move mark into the store failed.
    pub obstacle: Option<String>,
}

/// The database's record of its stores. It is separate from [`Memory`], because release 0.7.0
/// rewrites that record and would drop a new member.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct StoresRecord {
    stores: Stores,
}

impl StoresRecord {
    const ID: &str = "stores";
}

impl Record for StoresRecord {
    const TABLE: &'static str = Ledger::TABLE;

    fn id(&self) -> String {
        Self::ID.into()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

pub(crate) async fn read(database: &Database) -> Result<Stores> {
    Ok(database.get::<StoresRecord>(StoresRecord::ID).await?.unwrap_or_default().stores)
}

/// Applies `change` to the database's record of its stores, in one transaction.
async fn change<T>(database: &Database, change: impl FnOnce(&mut Stores) -> T) -> Result<T> {
    let mut tx = database.begin_named(Ledger::TABLE).await?;
    let before = tx.get::<StoresRecord>(StoresRecord::ID).await?.unwrap_or_default().stores;

    let mut stores = before.clone();
    let result = change(&mut stores);
    if stores != before {
        tx.put(&StoresRecord { stores }).await?;
    }

    tx.commit().await?;
    Ok(result)
}

/// Looks in the store for each claim that the database remembers for its URL, and returns those
/// found.
fn present_claims(catalog: &Catalog, stores: &Stores) -> Result<Vec<Claim>> {
    let mut present = Vec::new();
    for claim in stores.claims_at(catalog.store.url()) {
        present.extend(catalog.signer_of(claim)?.map(|_| claim.clone()));
    }
    Ok(present)
}

/// Records that the database ships to this store, under `claim`.
pub(crate) fn remember(catalog: &Catalog, database: &Database, claim: &Claim) -> Result<()> {
    let Catalog { store, runtime, .. } = catalog;
    let _context = catalog.runtime.enter();
    let stores = runtime.block_on(read(database))?;
    let url = store.url().to_owned();
    let endpoint = store.address().endpoint.map(String::from);

    let is_known = |it: &KnownStore| {
        it.url == url && it.endpoint == endpoint && it.claims.last() == Some(claim)
    };
    if stores.current().is_some_and(is_known) {
        return Ok(());
    }

    let present = present_claims(catalog, &stores)?;
    let incarnation = runtime.block_on(database.incarnation())?;
    let store =
        KnownStore { url, endpoint, incarnation, claims: vec![claim.clone()], retirement: None };
    runtime.block_on(change(database, |stores| stores.enter(store, &present)))
}

/// Checks whether this is the store that the database last used, with the database's last claim in
/// it. If it is not, returns the generation to claim here.
pub(crate) fn detect_change(catalog: &Catalog, database: &Database) -> Result<Option<u64>> {
    let runtime = &catalog.runtime;
    let stores = match runtime.block_on(read(database)) {
        // The record is refused if the database is from before a rotation of the credentials. Such
        // a database must still be compared with the store.
        Err(Error::Database(casemate_database::Error::Refused(_))) => Stores::default(),
        stores => stores?,
    };

    let own = runtime.block_on(own_claim(database))?;
    let Some(last) = own.as_ref().or_else(|| stores.current()?.claims.last()) else {
        return Ok(None);
    };
    let has_claim = catalog.signer_of(last)?.is_some();
    if has_claim && stores.current().is_none_or(|it| stores.is_at(it, catalog.store.address())) {
        return Ok(None);
    }

    if let Some(own) = &own {
        end_line(catalog, database, own.generation, has_claim)?;
    }

    let mut random = [0; 8];
    casemate_crypto::random::fill(&mut random);
    let newest = catalog.newest_number()?;
    Ok(Some(stores.distant_generation(last.generation, newest, u64::from_be_bytes(random))))
}

/// Adds the database's last shipment to its ancestry when the database arrives at another store,
/// which cannot show what was shipped to the previous one.
///
/// Nothing is added if this store may have different writes under the same generation number.
fn end_line(
    catalog: &Catalog,
    database: &Database,
    generation: u64,
    has_claim: bool,
) -> Result<()> {
    let runtime = &catalog.runtime;
    let _context = catalog.runtime.enter();
    if !has_claim && catalog.claims()?.claimed.contains(&generation) {
        return Ok(());
    }
    if let Some(tip) = catalog.tips(METADATA, generation, 1)?.pop()
        && tip.generation == generation
        && runtime.block_on(database.lacks(&serde_json::from_str(&tip.cursor)?))?
    {
        return Ok(());
    }

    runtime.block_on(async {
        let incarnation = database.incarnation().await?;
        let mut stored = database.stored_positions().await?.into_iter();
        let Some(shipped) = stored.find(|it| it.incarnation == incarnation) else { return Ok(()) };

        let mut tx = database.begin_named(Ledger::TABLE).await?;
        let before: Memory = tx.get(Memory::ID).await?.unwrap_or_default();
        let mut memory = before.clone();
        memory.ancestry.add(&Line { generation, incarnation }, shipped.number);
        if memory != before {
            tx.put(&memory).await?;
        }
        Ok(tx.commit().await?)
    })
}
