//! `backup drill`, which proves that a backup can be restored.
//!
//! A drill takes the steps of a real restore in a scratch installation on loopback addresses, and
//! deletes that installation afterwards. It only reads the backup store, and contacts none of
//! production's HSMs. `casemate_restore_rules::steps` says which steps it leaves out, and why.

use std::path::Path;

use casemate_backup::Selection;
use casemate_control_plane::CredentialsFile;
use casemate_events::Shortage;
use casemate_installation::backup::{drills, store_config};
use casemate_installation::config::Config;
use casemate_installation::error::{Result, reword};
use casemate_installation::report::Report;
use casemate_restore_rules::steps::Mode;
use casemate_secrets::disks;
use ipnet::Ipv4Net;

use crate::scratch::{self, Scratch, Settings};
use crate::source::Source;
use crate::steps::Job;

/// The former path of this module, which operators' log filters may name.
const LOG_TARGET: &str = "casemate_procedures::drill";

/// Restores `source` in a new directory under `parent`, with HSMs in `network`, and records the
/// result. `file` is the path of `cloud.toml`, which need not describe an installation.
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
        production: file,
        prefix: &parent.join("casemate-drill"),
        state: ".",
        network,
        program,
        credentials: None,
    };

    // Only a drill of the newest backup of this machine's installation is compared with that
    // installation's database, and recorded there.
    let is_own =
        |it: &&Config| CredentialsFile::exists(&it.hsms) && source.is_newest_of(it.backup.as_ref());
    let own = production.as_ref().filter(is_own);
    let store = store_config::load(file)?;

    // A mistake in the options or on this machine says nothing about the backup. Such a failure
    // returns through `?` and is not recorded, unlike the inner result of the steps.
    source.check_usable(store.as_ref())?;
    let result = Scratch::with(&settings, |scratch| {
        report.note(format!("Working in {}.", scratch.directory.display()));
        casemate_secrets::keys::use_transient_key(&scratch.directory)?;
        if !production.as_ref().is_some_and(|it| CredentialsFile::exists(&it.hsms)) {
            warn_of_remnants(source, &scratch.directory);
        }

        let job = Job {
            mode: Mode::Drill,
            store: store.as_ref(),
            source,
            is_behind: false,
            production: own,
            report,
        };
        let config = scratch.config()?;
        let result = scratch::unrecorded(|| job.run(config));
        unless_machine_failed(result, &scratch.directory, report)
    })?;

    record(&result, own, source, report);
    result
}

/// Passes on the `result` of the steps, or fails if they have failed while this machine lacked
/// space in `scratch`, files, threads or memory.
///
/// Both the errors and the machine are examined. A failed download is deleted, so its space is free
/// again, and an HSM on a full disk cannot log why it exits.
fn unless_machine_failed(
    result: Result<()>,
    scratch: &Path,
    report: &Report,
) -> Result<Result<()>> {
    let quoted = result.as_ref().err().and_then(Shortage::behind).or_else(|| report.shortage());
    let has_failed = result.is_err() || report.outcome().failure().is_some();
    let measured = || Shortage::measure(&[scratch]).into_keys().next();
    let Some(shortage) = has_failed.then(|| quoted.or_else(measured)).flatten() else {
        return Ok(result);
    };

    let advice = match (shortage, scratch.parent()) {
        (Shortage::Space, Some(parent)) => {
            format!("free the disk of {}, or name another with --scratch", parent.display())
        }
        _ => "raise the limit, or use another machine".into(),
    };
    let cause = result.err().unwrap_or_else(|| "see above".into());
    Err(reword(cause, |cause| {
        format!(
            "the drill has run out of {shortage}, which says nothing about the backup: {advice} \
             ({cause})"
        )
    }))
}

/// Warns of what would let a thief of this machine's disk read the deleted scratch installation: a
/// recovery key without a passphrase on the same disk, and unencrypted swap space.
fn warn_of_remnants(source: &Source, scratch: &Path) {
    for file in source.keys.unprotected().iter().filter(|it| disks::share_a_disk(it, scratch)) {
        tracing::warn!(target: LOG_TARGET,
            "{} is on the drill's disk, whose free blocks keep a copy of the backup: treat this disk as holding every key",
            file.display()
        );
    }
    for area in disks::unencrypted_swap().unwrap_or_default() {
        tracing::warn!(target: LOG_TARGET,
            "the swap space {area} is not encrypted, so it may keep the credentials"
        );
    }
}

/// Fails unless `network` is a block of loopback addresses in which production has no HSM.
fn check_network(network: Ipv4Net, production: Option<&Config>) -> Result<()> {
    if !network.addr().is_loopback() || !(16..=26).contains(&network.prefix_len()) {
        return Err("--network must be a /16 to a /26 inside 127.0.0.0/8".into());
    }

    let is_in_use = |config: &Config| match config.pool() {
        // A pool is compared host by host, because an `hsms.network` that covers hosts at distant
        // sites can be as large as 0.0.0.0/0.
        Ok(pool) => pool.hosts.iter().any(|it| network.contains(&it.address)),
        Err(_) => config.hsms.network.contains(&network) || network.contains(&config.hsms.network),
    };
    if production.is_some_and(is_in_use) {
        return Err("--network overlaps `hsms.network`: choose another".into());
    }
    Ok(())
}

/// Records the result in the database of `own`, where `status` finds it. After a drill of the
/// newest backup has passed on another machine, it prints the command that records the result on
/// a front end.
fn record(result: &Result<()>, own: Option<&Config>, source: &Source, report: &Report) {
    let failure =
        result.as_ref().err().map(ToString::to_string).or_else(|| report.outcome().failure());
    let outcome = failure.map_or_else(|| source.keys.read_copied(), |it| Err(it.into()));
    let outcome = outcome.map(|keys| drills::fingerprints(&keys));

    let first_files = Vec::from_iter(source.keys.first_files().map(|it| it.display().to_string()));
    if outcome.is_ok() && !first_files.is_empty() {
        report.advise(format!(
            "This drill has read the file in memory to which the key was first written ({}), and a \
             reboot deletes that. Copy the key offline, and drill that copy: only then are the keys safe.",
            first_files.join(", ")
        ));
    }

    if let Some(config) = own {
        if let Err(error) = drills::record_drill(config, &outcome) {
            report.advise(format!("`casemate-cloud status` will not show this drill: {error}."));
        }
    } else if let (Ok(keys), Selection { at: None, generation: None, .. }) =
        (outcome, source.selection())
        && !keys.is_empty()
    {
        let keys = keys.join(" ");
        report.advise(format!("Run `casemate-cloud backup record-drill {keys}` on a front end, so that it knows of this drill."));
    }
}
