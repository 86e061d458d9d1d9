//! Gives the customers' HSMs their addresses before a restore starts them.
//!
//! The restored records hold the addresses of the installation that wrote the backup. That
//! installation may still run, and its HSMs accept the restored credentials. So a staging copy and
//! a drill replace every such address, while a real restore keeps as many as it can for the
//! customers' clients.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_control_plane::model::{Cluster, HsmState};
use casemate_installation::Backend;
use casemate_installation::error::Result;
use casemate_installation::report::Report;
use casemate_restore_rules::Fact;
use casemate_restore_rules::restore::Scope;
use casemate_restore_rules::steps::Mode;

/// A note in a staging copy's database, which is set once its HSMs have new addresses. A restore
/// that continues after an interruption must not take those for the original's.
const RELOCATED_NOTE: &str = "restore-relocated";

/// The cluster, the id and the client address of each customer's HSM.
pub(super) type Addresses = BTreeSet<(String, String, Ipv4Addr)>;

/// Reads the addresses that the database records now.
pub(super) fn list(backend: &Backend) -> Result<Addresses> {
    let clusters = backend.runtime.block_on(backend.database.all::<Cluster>())?.into_iter();
    let hsms = |Cluster { id, hsms, .. }| {
        hsms.into_iter().map(move |hsm| (id.clone(), hsm.id, hsm.eni_ip))
    };
    Ok(clusters.flat_map(hsms).collect())
}

/// Replaces the recorded addresses that this installation cannot or must not use.
pub(super) fn assign(backend: &Backend, mode: Mode) -> Result<()> {
    match mode {
        Mode::Drill => move_into_own_network(backend),
        Mode::Restore(Scope::Copy) => leave_the_original(backend),
        Mode::Restore(_) => {
            Ok(backend.installation.clusters.relocate_hsms(backend.fabric.is_some())?)
        }
    }
}

/// Reports each HSM whose address is no longer the one in `former`.
pub(super) fn report_moves(backend: &Backend, former: &Addresses, report: &Report) -> Result<()> {
    for (cluster, hsm, address) in list(backend)?.difference(former) {
        report.add(Fact::Moved { cluster, hsm, address: *address });
    }
    Ok(())
}

/// Moves a staging copy's HSMs into its own network, and fails if the original has an HSM there.
/// On the original's machine, the copy would otherwise reach and maintain the original's HSMs.
fn leave_the_original(backend: &Backend) -> Result<()> {
    let Backend { config, database, installation, runtime, .. } = backend;
    if runtime.block_on(database.note(RELOCATED_NOTE))?.is_some() {
        return Ok(());
    }

    let mut addresses = installation.clusters.placements()?.into_iter().map(|it| it.address);
    if let Some(address) = addresses.find(|it| config.hsms.network.contains(it)) {
        return Err(format!(
            "the original has an HSM at {address}: give the copy another `hsms.network`, empty its \
             `hsms.directory`, and repeat"
        )
        .into());
    }

    move_into_own_network(backend)?;
    Ok(runtime.block_on(database.set_note(RELOCATED_NOTE, Some("")))?)
}

/// Reduces each customer's cluster to one HSM, and gives that HSM an address in `hsms.network`, so
/// that nothing connects to the original. The addresses are taken from the end of the network,
/// because the provider's own addresses are allocated from its start.
fn move_into_own_network(backend: &Backend) -> Result<()> {
    let mut addresses = backend.config.hsms.network.hosts().rev().skip(1);
    for mut cluster in backend.runtime.block_on(backend.database.all::<Cluster>())? {
        // Prefer an HSM that is not being deleted.
        cluster.hsms.sort_by_key(|hsm| hsm.state == HsmState::DeleteInProgress);
        cluster.hsms.truncate(1);

        for hsm in &mut cluster.hsms {
            hsm.eni_ip = addresses.next().ok_or("the network is too small")?;
        }
        backend.runtime.block_on(backend.database.put(&cluster))?;
    }
    Ok(())
}
