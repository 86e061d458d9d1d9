//! Recognizes the store of yesterday, and accounts for the others that the database has used. The
//! rules are those of [`casemate_restore_rules::histories::Stores`].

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

/// Where else the installation's writes may be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OtherStores {
    /// The URL that the store names as its successor.
    pub moved_to: Option<String>,
    /// What is wrong with the store's mark of a move.
    pub unverified_move: Option<String>,
    /// The former stores that are neither marked nor given up.
    pub former: Vec<FormerStore>,
}

/// A store that the database has left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FormerStore {
    /// As it was in `backup.url`.
    pub url: String,
    /// Its server, if the present store has the same URL on another one.
    pub server: Option<String>,
    /// Whether another store has that address now.
    pub is_replaced: bool,
    /// Why no front end has marked it.
    pub obstacle: Option<String>,
}

/// Apart from [`Memory`], whose new members release 0.7.0 would drop.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Remembered {
    stores: Stores,
}

impl Remembered {
    const ID: &str = "stores";
}

impl Record for Remembered {
    const TABLE: &'static str = Ledger::TABLE;

    fn id(&self) -> String {
        Self::ID.into()
    }

    fn scope(&self) -> String {
        String::new()
    }
}

pub(crate) async fn read(database: &Database) -> Result<Stores> {
    Ok(database.get::<Remembered>(Remembered::ID).await?.unwrap_or_default().stores)
}

async fn change<T>(database: &Database, change: impl FnOnce(&mut Stores) -> T) -> Result<T> {
    let mut tx = database.begin_named(Ledger::TABLE).await?;
    let before = tx.get::<Remembered>(Remembered::ID).await?.unwrap_or_default().stores;
    let mut stores = before.clone();
    let result = change(&mut stores);
    if stores != before {
        tx.put(&Remembered { stores }).await?;
    }
    tx.commit().await?;
    Ok(result)
}

/// The remembered claims that this store has.
fn present_claims(catalog: &Catalog, stores: &Stores) -> Result<Vec<Claim>> {
    let mut present = Vec::new();
    for claim in stores.claims_at(catalog.store.url()) {
        present.extend(catalog.signer_of(claim)?.map(|_| claim.clone()));
    }
    Ok(present)
}

/// Records that the database ships to this store, under `claim`.
pub(crate) fn remember(catalog: &Catalog, database: &Database, claim: &Claim) -> Result<()> {
    let (Catalog { store, runtime, .. }, _context) = (catalog, catalog.runtime.enter());
    let stores = runtime.block_on(read(database))?;
    let (url, endpoint) = (store.url().to_owned(), store.address().endpoint.map(String::from));
    let is_known = |it: &KnownStore| {
        it.url == url && it.endpoint == endpoint && it.claims.last() == Some(claim)
    };
    if stores.current().is_some_and(is_known) {
        return Ok(());
    }
    let (present, incarnation) =
        (present_claims(catalog, &stores)?, runtime.block_on(database.incarnation())?);
    let store =
        KnownStore { url, endpoint, incarnation, claims: vec![claim.clone()], retirement: None };
    runtime.block_on(change(database, |stores| stores.enter(store, &present)))
}

/// The generation to claim, if this is not the store that the database has used last, or if it has
/// lost the database's last claim.
pub(crate) fn arrive(catalog: &Catalog, database: &Database) -> Result<Option<u64>> {
    let runtime = &catalog.runtime;
    let stores = match runtime.block_on(read(database)) {
        // A database from before a rotation must still be compared with the store.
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

/// Adds the database's last shipment to its ancestry, because this store cannot tell of that. It
/// does not if the store may have other writes under the same generation.
fn end_line(
    catalog: &Catalog,
    database: &Database,
    generation: u64,
    has_claim: bool,
) -> Result<()> {
    let (runtime, _context) = (&catalog.runtime, catalog.runtime.enter());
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
