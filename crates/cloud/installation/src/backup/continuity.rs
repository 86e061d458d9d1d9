//! Compares a cluster or the credentials with the chain that their next backup supersedes.

use crate::error::Result;
use casemate_backup::{FILES, Files, Tip};
use casemate_control_plane::copies::Histories;
use casemate_control_plane::{AbandonedChain, AbandonedChains, ChainState, RestoredCredentials};
use casemate_restore_rules::CredentialsVersion;
use casemate_restore_rules::merge::Continuity;
use casemate_sdk::backup_chain::Link;

use crate::backup::installation_files::CREDENTIALS;

/// The point of a cluster's history at which a chain's cursor stands.
pub fn link_at(cursor: &str) -> Result<Link> {
    Ok(Link::from_header(hex::decode(cursor)?)?)
}

/// The credentials among a backup's files.
pub fn credentials_in(files: &Files) -> Result<RestoredCredentials> {
    let content = files.0.get(CREDENTIALS).ok_or("the backup has no credentials")?;
    Ok(RestoredCredentials::parse(content)?)
}

/// How far the credentials among a backup's files have been rotated.
pub fn version_of(files: &Files) -> Result<CredentialsVersion> {
    Ok(CredentialsVersion(credentials_in(files)?.rotations()?))
}

/// The record that keeps a superseded chain open for a merge.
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

fn lacks(own: CredentialsVersion, chain: &AbandonedChain) -> bool {
    chain
        .version
        .as_deref()
        .and_then(CredentialsVersion::parse)
        .is_some_and(|it| own.lacks(it))
}

/// Closes the chains of the files with which these credentials have caught up.
pub fn settle_credentials(chains: &AbandonedChains, own: CredentialsVersion) -> Result<()> {
    for chain in chains.open()?.iter().filter(|it| it.stream == FILES && !lacks(own, it)) {
        chains.settle(chain, ChainState::Settled)?;
    }
    Ok(())
}

/// See [`casemate_backup::Host::supersede`].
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
