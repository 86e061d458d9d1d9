//! Claims the generation to which this installation writes, and detects a second installation that
//! writes to the same store.
//!
//! If there are two writers, neither stops, because either may be the one in production. Each keeps
//! its own generation and reports the other, and a restore asks the operator to choose.

use bytes::Bytes;
use casemate_crypto::Secret;
use casemate_database::Database;
use casemate_restore_rules::histories::Claim;

use super::chain::Writer;
use crate::catalog::{Catalog, Claims};
use crate::endorsement::Endorsement;
use crate::layout;
use crate::object::{Fault, Header};
use crate::{Error, Result};

/// The database note that holds the own generation and the digest of its claim. A restored database
/// does not have this note, so it claims a new generation.
const NOTE: &str = "backup/generation";

/// Makes the shipper claim a new generation, with a full backup of every stream.
pub async fn claim_new_generation(database: &Database) -> Result<()> {
    Ok(database.set_note(NOTE, None).await?)
}

/// The generation that this database has claimed.
pub async fn own_generation(database: &Database) -> Result<Option<u64>> {
    Ok(own_claim(database).await?.map(|it| it.generation))
}

/// The claim that this database has made, according to its note.
pub(crate) async fn own_claim(database: &Database) -> Result<Option<Claim>> {
    let note = database.note(NOTE).await?.unwrap_or_default();
    let (number, digest) = note.split_once(' ').unwrap_or((&note, ""));
    Ok(number.parse().ok().map(|generation| Claim { generation, digest: digest.into() }))
}

/// After a rotation of the credentials, endorses what the previous signer has written so far.
///
/// This must precede every other read of the store, because the first read caches the endorsement,
/// even an empty one.
pub(crate) fn endorse_predecessor(writer: &Writer) -> Result<()> {
    let catalog = &writer.catalog;
    let identity = &writer.identity;
    let endorse = || {
        for (signer, _) in identity.retired.iter().filter(|_| identity.may_endorse) {
            let retired = Catalog::new(catalog.store.clone(), catalog.runtime.clone(), *signer);
            if retired.newest_own_claim()?.is_some() {
                return Endorsement::of(&retired);
            }
        }
        Ok(Endorsement::default())
    };
    catalog.endorsement_or(endorse).map(drop)
}

/// Fails if the store's newest claim is by a signer that has replaced the writer's.
pub(crate) fn check_not_retired(writer: &Writer) -> Result<()> {
    let Catalog { store, runtime, signer, .. } = &writer.catalog;
    let newest = writer.catalog.claims()?.claimed.last().copied().map(layout::claim);
    if let Some(Err(Fault::Foreign(other))) =
        newest.map(|it| writer.catalog.find(&it)).transpose()?
        && Catalog::new(store.clone(), runtime.clone(), other).endorsement()?.names(*signer)
    {
        return Err(Error::Retired);
    }
    Ok(())
}

/// Returns the database's claim if shipping can continue under it: the store must have the claim,
/// and the claim must use the current signer and recovery key.
pub(super) fn current(writer: &Writer, database: &Database) -> Result<Option<Claim>> {
    let Some(own) = writer.catalog.runtime.block_on(own_claim(database))? else { return Ok(None) };
    let claim = writer.catalog.find(&layout::claim(own.generation))?;
    let signer = writer.catalog.signer;
    let recipient = writer.identity.recipient();
    Ok(claim
        .is_ok_and(|it| {
            it.digest == own.digest && it.signer == signer && it.header.recipient == recipient
        })
        .then_some(own))
}

/// Builds a claim or a contest with this name. Returns the object and its digest.
pub(crate) fn build_claim(writer: &Writer, name: &str) -> Result<(Bytes, String)> {
    // The random bytes make the claims of two copies of an installation differ.
    let cursor = Some(hex::encode(Secret::random(16).expose()));
    let time = (writer.clock)()?;
    let recovery_key = Some(hex::encode(writer.identity.recovery_key()));
    let endorsement = Some(writer.catalog.endorsement()?.clone()).filter(|it| !it.is_empty());

    let header =
        Header { name: name.into(), time, cursor, recovery_key, endorsement, ..Header::default() };
    let header = Header { writer: Some(writer.name.clone()), ..header };
    let sealed = writer.identity.seal(header, &[], false)?;
    Ok((sealed.bytes.into(), sealed.digest))
}

/// Claims a generation that is higher than any in the store, and at least `generation`. Fails if
/// the newest claim belongs to another installation.
pub(super) fn claim(
    writer: &Writer,
    database: &Database,
    generation: Option<u64>,
) -> Result<Claim> {
    let catalog = &writer.catalog;
    let claimed = catalog.claims()?.claimed.last().copied();
    let newest = claimed.map(|newest| catalog.find(&layout::claim(newest))).transpose()?;
    if let Some(Err(Fault::Foreign(signer))) = newest
        && writer.identity.retired.iter().all(|(retired, _)| *retired != signer)
    {
        return Err(Error::Store(format!(
            "it holds the backups of another installation, {signer}: if that one is lost and this one \
             was created by mistake, remove this one and run `casemate-cloud restore all`; \
             otherwise choose another `backup.url`"
        )));
    }

    let generation = generation.unwrap_or(0).max(catalog.newest_number()? + 1);
    let name = layout::claim(generation);
    let (bytes, digest) = build_claim(writer, &name)?;
    writer.put(&name, bytes)?;

    catalog
        .runtime
        .block_on(database.set_note(NOTE, Some(&format!("{generation} {digest}"))))?;
    tracing::info!(generation, "claimed a generation of the backup store");
    Ok(Claim { generation, digest })
}

/// Describes the other installation that writes to the store, if there is one.
///
/// If the other one has the newer generation, this also writes a contest, from which that
/// installation and a restore learn that this one is still running.
pub(super) fn second_writer(
    writer: &Writer,
    generation: u64,
    claims: &Claims,
) -> Result<Option<String>> {
    const REMEDY: &str = "stop one of them, and run `casemate-cloud backup claim` on the other";

    let Some(&newer) = claims.claimed.last().filter(|newest| **newest > generation) else {
        let Some(&older) = claims.contested.get(&generation) else { return Ok(None) };
        let own = writer.catalog.describe(generation)?;
        let other = writer.catalog.describe(older)?;
        return Ok(Some(format!(
            "this installation writes {own}, and the one that writes {other} was still running: {REMEDY}"
        )));
    };

    if writer.catalog.is_disowned(newer)? {
        return Ok(Some(format!(
            "someone has claimed generation {newer} with retired credentials, and no restore uses it: replace the store's own credentials, and run `casemate-cloud backup claim`"
        )));
    }

    if !claims.contested.contains_key(&newer) {
        let name = layout::contest(newer, generation);
        writer.put(&name, build_claim(writer, &name)?.0)?;
    }
    let own = writer.catalog.describe(generation)?;
    let other = writer.catalog.describe(newer)?;
    Ok(Some(format!("this installation writes {own}, and another has claimed {other}: {REMEDY}")))
}
