//! Injects a fault, heals it, and waits for the cluster to recover.

use std::path::PathBuf;
use std::time::Duration;

use nix::sys::signal::Signal;

use crate::cluster::{Cluster, name};
use crate::error::Error;
use crate::history::now;
use crate::hsm::Hsm;
use crate::network::{Drops, Network};
use crate::schedule::{Kind, Planned, Target};
use crate::writes;

/// Packet delay in milliseconds, and loss in percent.
const SLOW: (u64, u64) = (15, 3);
const DISTANT: (u64, u64) = (150, 0);
/// How soon dropped flows must be replaced.
const RECONNECT: Duration = Duration::from_secs(5);
/// How long applications may still be affected after the cluster has recovered.
const AFTERMATH: Duration = Duration::from_millis(500);

/// The network and the cluster under test.
#[derive(Debug)]
pub(crate) struct Testbed {
    pub(crate) network: Network,
    pub(crate) cluster: Cluster,
    /// The program that delays packets.
    pub(crate) relay: PathBuf,
}

/// The record of an injected fault.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Injected {
    pub(crate) kind: Kind,
    pub(crate) target: Target,
    pub(crate) hsm: u8,
    /// Since 1970.
    pub(crate) began: Duration,
    /// When the fault was removed.
    pub(crate) healed: Duration,
    /// When all HSMs were healthy again.
    pub(crate) well: Duration,
    /// When there was a leader again, and so a majority.
    pub(crate) led: Duration,
}

impl Testbed {
    /// Injects and heals a fault. Fails if the cluster does not recover.
    pub(crate) fn inject(&mut self, planned: &Planned) -> Result<Injected, Error> {
        let leader = self.cluster.wait_until_healthy()?;
        let followers = self.cluster.hsms.iter().map(|hsm| hsm.number);
        let followers: Vec<u8> = followers.filter(|number| *number != leader).collect();
        let hsm = match planned.target {
            Target::Leader => leader,
            Target::Follower(turn) => {
                followers.get(turn % followers.len().max(1)).copied().unwrap_or(leader)
            }
        };
        let (kind, target) = (planned.kind, planned.target);
        let began = now();
        match kind {
            Kind::Calm => std::thread::sleep(planned.lasts),
            Kind::Kill | Kind::Stop | Kind::RestartOfAll => self.processes(planned, hsm)?,
            Kind::FullDisk | Kind::FailingDisk => self.disk(planned, hsm)?,
            Kind::DroppedFlows => self.dropped_flows(hsm)?,
            Kind::LowBandwidth => self.low_bandwidth()?,
            Kind::HighLatency => self.high_latency(hsm)?,
            Kind::Replacement => self.replacement(planned, hsm)?,
            Kind::Partition | Kind::Isolation | Kind::Deaf | Kind::Mute | Kind::SlowNetwork => {
                self.wires(planned, hsm)?;
            }
        }
        let healed = now();
        self.cluster.wait_for_leader()?;
        let led = now();
        self.cluster.wait_until_healthy()?;
        let well = now();
        std::thread::sleep(AFTERMATH);
        Ok(Injected { kind, target, hsm, began, healed, well, led })
    }

    fn processes(&mut self, planned: &Planned, hsm: u8) -> Result<(), Error> {
        if planned.kind == Kind::Stop {
            let hsm = self.cluster.hsm(hsm)?;
            hsm.signal(Signal::SIGSTOP)?;
            std::thread::sleep(planned.lasts);
            return hsm.signal(Signal::SIGCONT);
        }
        let all = planned.kind == Kind::RestartOfAll;
        let dying = |number: u8| all || number == hsm;
        // Kill all before waiting for any, so that they die together.
        for hsm in self.cluster.hsms.iter().filter(|hsm| dying(hsm.number)) {
            hsm.signal(Signal::SIGKILL)?;
        }
        for hsm in self.cluster.hsms.iter_mut().filter(|hsm| dying(hsm.number)) {
            hsm.reap()?;
        }
        std::thread::sleep(planned.lasts);
        let mut dead = self.cluster.hsms.iter_mut().filter(|hsm| dying(hsm.number));
        dead.try_for_each(Hsm::start)
    }

    fn wires(&mut self, planned: &Planned, hsm: u8) -> Result<(), Error> {
        match planned.kind {
            Kind::SlowNetwork => {
                self.network.slow(hsm, &self.relay, SLOW)?;
                std::thread::sleep(planned.lasts);
                return self.network.remove_relay(hsm);
            }
            Kind::Partition => {
                Network::link(hsm, false)?;
                std::thread::sleep(planned.lasts);
                return Network::link(hsm, true);
            }
            Kind::Deaf => self.network.filter(hsm, Drops::Received)?,
            Kind::Mute => self.network.filter(hsm, Drops::Sent)?,
            _ => self.network.filter(hsm, Drops::BetweenHsms)?,
        }
        std::thread::sleep(planned.lasts);
        Network::unfilter(hsm)
    }

    fn dropped_flows(&mut self, hsm: u8) -> Result<(), Error> {
        let reconnections = |hsm: &Hsm| hsm.log().matches("peer is reachable again").count();
        let total = |cluster: &Cluster| cluster.hsms.iter().map(reconnections).sum::<usize>();
        let (before, links) = (total(&self.cluster), 2 * (self.cluster.hsms.len() - 1));
        Network::drop_flows(hsm)?;
        std::thread::sleep(RECONNECT);
        let replaced = total(&self.cluster) - before;
        if replaced < links {
            return Err(Error::Machine(format!(
                "{replaced} of {links} links reconnected in {RECONNECT:?}"
            )));
        }
        self.cluster.wait_until_healthy()?;
        Network::unfilter(hsm)
    }

    fn low_bandwidth(&self) -> Result<(), Error> {
        let throttle = |limited| {
            self.cluster.hsms.iter().try_for_each(|hsm| Network::throttle(hsm.number, limited))
        };
        throttle(true)?;
        writes::expect_progress(&self.cluster, 60_000)?;
        throttle(false)
    }

    fn high_latency(&mut self, hsm: u8) -> Result<(), Error> {
        self.network.slow(hsm, &self.relay, DISTANT)?;
        writes::expect_progress(&self.cluster, 32)?;
        self.network.remove_relay(hsm)
    }

    fn disk(&mut self, planned: &Planned, number: u8) -> Result<(), Error> {
        let full = planned.kind == Kind::FullDisk;
        let hsm = self.cluster.hsm(number)?;
        let filler = hsm.filler();
        if full {
            Hsm::fill_disk(&filler)?;
        } else {
            hsm.fail_syncs(true)?;
        }
        // A fault that the HSM did not notice would prove nothing.
        self.cluster.wait_for(number, "the HSM's notice of its disk", |hsm| {
            // Log compaction may have freed space, so fill it again.
            let _filled = full && Hsm::fill_disk(&filler).is_ok();
            ["failed", "read-only"].contains(&hsm.said.health.as_str())
        })?;
        std::thread::sleep(planned.lasts);
        let hsm = self.cluster.hsm(number)?;
        if full {
            return hsm.free_disk();
        }
        hsm.fail_syncs(false)?;
        // After a failed fsync, only a restart makes the disk writable again.
        hsm.signal(Signal::SIGTERM)?;
        hsm.reap()?;
        hsm.start()
    }

    fn replacement(&mut self, planned: &Planned, number: u8) -> Result<(), Error> {
        let module = name(&self.cluster.wait_for(number, "the name of an HSM", |_| true)?);
        let hsm = self.cluster.hsm(number)?;
        hsm.signal(Signal::SIGKILL)?;
        hsm.reap()?;
        std::thread::sleep(planned.lasts);
        self.cluster.replace(number, &module)
    }
}
