//! Runs the membership loop ([`casemate_cluster::daemon`]) with this process's clock, files and peer links.

use std::fs::File;
use std::path::Path;
use std::sync::Weak;
use std::sync::mpsc::Sender;

use casemate_cluster::daemon::{Exit, FenceReason, Host, follow_blocking};
use casemate_cluster::{Cluster, Status};
use casemate_hsm::{DaemonStatus, Reader, Time};
use casemate_protocol::messages::Lifecycle;

use super::hsm_handler::HsmHandler;
use super::link::Links;
use crate::isolation::Isolation;
use crate::start::StopReason;
use crate::{memory_lock, probe};

/// Exits with the code for corrupt data when this HSM's state has diverged from the cluster's.
#[expect(clippy::exit, reason = "it must not answer another request")]
fn exit_diverged() -> ! {
    std::process::exit(3)
}

struct Daemon<'a> {
    reader: &'a Reader,
    links: &'a Links<HsmHandler>,
    isolation: &'a Isolation,
    directory: &'a Path,
}

impl Host for Daemon<'_> {
    fn begin_round(&self, cluster: &Cluster, status: &Status) {
        if self.reader.lifecycle() == Some(Lifecycle::Zeroized) {
            crate::zeroize::with_cluster(self.directory);
        }
        probe::report(cluster.lease().lost_for().is_none(), status.write_health);
        self.isolation.tick();
    }

    fn now(&self) -> Option<Time> {
        self.links.greeting().clock().compared_now()
    }

    fn away(&self) -> Vec<u64> {
        self.links.away()
    }

    fn disk_space(&self) -> Option<(u64, u64)> {
        let file = File::open(self.directory).ok()?;
        let found = nix::sys::statvfs::fstatvfs(&file).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        Some((bytes(found.blocks_available()), bytes(found.blocks())))
    }

    fn save_peers(&self) {
        self.links.greeting().save_history();
    }

    fn fenced(&self) -> Option<FenceReason> {
        self.links.greeting().peers().fenced()
    }

    fn status(&self) -> DaemonStatus {
        let handler = self.links.greeting();
        DaemonStatus {
            kept_out: handler.kept_out(),
            clocks: handler.clock().differences(),
            memory_unlocked: !memory_lock::is_locked(),
            ..DaemonStatus::default()
        }
    }
}

/// Runs the loop on its own thread until the cluster is dropped. Sends to `stop` if this HSM is fenced.
pub(crate) fn follow(
    reader: &Reader,
    cluster: &Weak<Cluster>,
    links: &Links<HsmHandler>,
    isolation: &Isolation,
    directory: &Path,
    stop: &Sender<StopReason>,
) {
    match follow_blocking(reader, cluster, &Daemon { reader, links, isolation, directory }) {
        Some(Exit::Diverged(index)) => {
            tracing::error!(index, "stopping: this HSM's state has diverged");
            exit_diverged();
        }
        Some(Exit::Fenced(fault)) => {
            // The daemon may be stopping already.
            let _delivered = stop.send(StopReason::Fenced(fault)).is_ok();
        }
        None => {}
    }
}
