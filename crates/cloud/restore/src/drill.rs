//! A restore into a scratch installation.

use std::path::Path;

use casemate_backup::{Selection, StoreConfig};
use casemate_control_plane::CredentialsFile;
use casemate_installation::Backend;
use casemate_installation::backup::{drills, store_config};
use casemate_installation::config::Config;
use casemate_installation::error::Result;
use casemate_restore_rules::Fact;
use casemate_secrets::disks;
use ipnet::Ipv4Net;
use tokio::runtime::Runtime;

use crate::scratch::{Scratch, Settings};
use crate::source::{Downloaded, Source};
use crate::{completeness, hand_over, restore, scratch};
use casemate_installation::keys;
use casemate_installation::report::Report;

/// The former path of this module, which operators' log filters may name.
const LOG_TARGET: &str = "casemate_procedures::drill";

/// Restores `source` in a directory under `parent`, with HSMs in `network`, and records the result.
pub fn run(
    file: &Path,
    source: &Source,
    (parent, network): (&Path, Ipv4Net),
    report: &Report,
) -> Result<()> {
    let production = Config::load(file).ok();
    check_network(network, production.as_ref())?;

    let program = production.as_ref().and_then(|it| it.hsms.program.as_deref());
    let settings = Settings {
        prefix: &parent.join("casemate-drill"),
        state: ".",
        network,
        program,
        credentials: None,
    };

    let is_own =
        |it: &&Config| CredentialsFile::exists(&it.hsms) && source.is_newest_of(it.backup.as_ref());
    let own = production.as_ref().filter(is_own);
    let store = store_config::load(file)?;

    // A mistake in the options or on this machine says nothing about the backup, so it is not recorded.
    source.signer()?;
    let result = Scratch::with(&settings, |scratch| {
        report.note(format!("Working in {}.", scratch.directory.display()));
        casemate_secrets::keys::use_transient_key(&scratch.directory)?;
        if !production.as_ref().is_some_and(|it| CredentialsFile::exists(&it.hsms)) {
            warn_of_remnants(source, &scratch.directory);
        }
        Ok(scratch::unrecorded(|| restore_into(scratch, store.as_ref(), own, source, report)))
    })?;

    record(&result, own, source, report);
    result
}

/// Names what would let the thief of a spare machine's disk open what the drill has left there.
fn warn_of_remnants(source: &Source, scratch: &Path) {
    for file in source.keys.unprotected().iter().filter(|it| disks::share_a_disk(it, scratch)) {
        tracing::warn!(target: LOG_TARGET,
            "{} is on the drill's disk, whose free blocks keep a copy of the backup: treat this disk as holding every key",
            file.display()
        );
    }
    for area in disks::unencrypted_swap().unwrap_or_default() {
        tracing::warn!(target: LOG_TARGET, "the swap space {area} is not encrypted, so it may keep the credentials");
    }
}

fn check_network(network: Ipv4Net, production: Option<&Config>) -> Result<()> {
    if !network.addr().is_loopback() || !(16..=26).contains(&network.prefix_len()) {
        return Err("--network must be a /16 to a /26 inside 127.0.0.0/8".into());
    }
    let is_in_use = |config: &Config| match config.pool() {
        // A block that has the hosts of distant sites can be as large as 0.0.0.0/0.
        Ok(pool) => pool.hosts.iter().any(|it| network.contains(&it.address)),
        Err(_) => config.hsms.network.contains(&network) || network.contains(&config.hsms.network),
    };
    if production.is_some_and(is_in_use) {
        return Err("--network overlaps `hsms.network`: choose another".into());
    }
    Ok(())
}

/// Tells `status` of the drill, or tells the operator how to do that on a front end.
fn record(result: &Result<()>, own: Option<&Config>, source: &Source, report: &Report) {
    let failure =
        result.as_ref().err().map(ToString::to_string).or_else(|| report.outcome().failure());
    let outcome = failure.map_or_else(|| source.keys(), |it| Err(it.into()));
    let outcome = outcome.map(|keys| drills::fingerprints(&keys));

    if let Some(config) = own {
        if let Err(error) = drills::record_drill(config, &outcome) {
            report.advise(format!("`casemate-cloud status` will not show this drill: {error}."));
        }
    } else if let (Ok(keys), Selection { at: None, generation: None, .. }) =
        (outcome, source.selection())
    {
        let keys = keys.join(" ");
        report.advise(format!("Run `casemate-cloud backup record-drill {keys}` on a front end, so that it knows of this drill."));
    }
}

/// `own` is the installation on this machine, if the drill is of its newest backup.
fn restore_into(
    scratch: &Scratch,
    store: Option<&StoreConfig>,
    own: Option<&Config>,
    source: &Source,
    report: &Report,
) -> Result<()> {
    let config = scratch.config()?;
    let runtime = Runtime::new()?;
    let Downloaded { plan, archive, caught_up } =
        source.download(store, &runtime, &scratch.directory.join("restore"), report)?;

    let mut import = restore::begin(&config, &runtime, &plan)?;
    restore::load(&config, &runtime, &mut import, &plan, report)?;
    if let Some(production) = own {
        completeness::compare(production, (import.database(), &plan.position), &runtime, report);
    }

    let backend = Backend::with_database(config, runtime, import.database().clone())?;
    caught_up.accept(&backend.installation.credentials)?;
    hand_over::accept(&backend, report)?;

    restore::relocate_clusters(&backend)?;
    let waiting = restore::restore_clusters(&backend, &plan, archive, source, report)?;

    completeness::check_references(&backend, report)?;
    restore::check_keys(&backend, &waiting, report)?;
    keys::outer_key_notes(&backend)?.iter().for_each(|note| report.advise(note));
    for stream in &backend.diverged_streams()? {
        report.add(Fact::Loss { stream, what: "it awaits `casemate-cloud restore merge`" });
    }
    Ok(())
}
