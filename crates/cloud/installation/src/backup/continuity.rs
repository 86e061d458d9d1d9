//! Detects that a cluster or the credentials have lost writes which the backup store still has.
//!
//! A restore uses the newest backup chain, so a new chain hides the previous one. Before a new
//! chain begins, the current state is therefore compared with the end of the previous chain. If the
//! state lacks some of that chain's writes, the chain is recorded as *abandoned*, which keeps it
//! available for `restore merge`.

use crate::error::Result;
use casemate_backup::{FILES, Files, Tip};
use casemate_control_plane::copies::Histories;
use casemate_control_plane::{AbandonedChain, AbandonedChains, ChainState, RestoredCredentials};
use casemate_restore_rules::CredentialsVersion;
use casemate_restore_rules::merge::Continuity;
use casemate_sdk::backup_chain::Link;

use crate::backup::installation_files::CREDENTIALS;

/// Decodes the cursor of a cluster's chain. The cursor is a backup's header in hex, and identifies
/// a point in the cluster's history.
pub fn link_at(cursor: &str) -> Result<Link> {
    Ok(Link::from_header(hex::decode(cursor)?)?)
}

/// Parses the credentials file in a backup of the installation's files.
pub fn credentials_in(files: &Files) -> Result<RestoredCredentials> {
    let content = files.0.get(CREDENTIALS).ok_or("the backup has no credentials")?;
    Ok(RestoredCredentials::parse(content)?)
}

/// Returns the version of the credentials in `files`, which tells how far they have been rotated.
pub fn version_of(files: &Files) -> Result<CredentialsVersion> {
    Ok(CredentialsVersion(credentials_in(files)?.rotations()?))
}

/// Builds the record that marks the chain ending at `tip` as abandoned and awaiting a merge.
pub fn record_of(tip: &Tip) -> AbandonedChain {
    AbandonedChain {
        stream: tip.stream.clone(),
        folder: tip.folder(),
        time: tip.time,
        writer: tip.writer.clone(),
        version: tip.lineage.clone().filter(|_| tip.stream == FILES),
        state: ChainState::Open,
        given_up: None,
    }
}

/// Whether `chain` has a rotation that credentials of version `own` lack.
fn lacks(own: CredentialsVersion, chain: &AbandonedChain) -> bool {
    chain
        .version
        .as_deref()
        .and_then(CredentialsVersion::parse)
        .is_some_and(|it| own.lacks(it))
}

/// Settles each abandoned chain of the files stream that has no rotation beyond version `own`.
/// Nothing is left to merge from such a chain.
pub fn settle_credentials(chains: &AbandonedChains, own: CredentialsVersion) -> Result<()> {
    for chain in chains.open()?.iter().filter(|it| it.stream == FILES && !lacks(own, it)) {
        chains.settle(chain, ChainState::Settled)?;
    }
    Ok(())
}

/// Records the chain that ends at `tip` as abandoned, unless `state` continues that chain. `state`
/// is the credentials' version or a cluster's cursor. See [`casemate_backup::Host::supersede`].
pub(crate) fn supersede(
    chains: &AbandonedChains,
    histories: &Histories,
    tip: &Tip,
    state: &str,
) -> Result<()> {
    let chain = record_of(tip);
    let has_diverged = if tip.stream == FILES {
        let own = CredentialsVersion::parse(state).ok_or("the credentials have no version")?;
        settle_credentials(chains, own)?;
        lacks(own, &chain)
    } else {
        let copy = link_at(&tip.cursor)?;
        let newest = link_at(state)?;
        histories.continuity(&tip.stream, &copy, Some(&newest))? == Continuity::Diverged
    };

    if has_diverged {
        chains.abandon(&chain)?;
    }
    Ok(())
}
