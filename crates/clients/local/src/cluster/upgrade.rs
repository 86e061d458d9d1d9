//! A rolling upgrade that keeps a majority at all times.

use std::path::Path;
use std::time::{Duration, Instant};

use casemate_sdk::admin::{Admin, Config, Survey, allow_expired_certificate};

use super::directory::{LocalCluster, Progress};
use crate::daemon::Daemon;
use crate::error::Error;

/// The outcome of [`LocalCluster::upgrade`].
#[derive(Clone, Debug)]
pub struct Upgraded {
    /// The daemons' numbers in the order of their restarts.
    pub order: Vec<u8>,
    /// The version that each member runs now.
    pub versions: Vec<String>,
}

impl LocalCluster {
    /// Restarts one daemon at a time with `program`, or with the installed daemon.
    ///
    /// # Errors
    /// If the cluster is not healthy within `timeout` of a restart, or a daemon fails to start and is rolled back.
    pub fn upgrade(
        &self,
        program: Option<&Path>,
        timeout: Duration,
        progress: Progress<'_>,
    ) -> Result<Upgraded, Error> {
        let admin = Admin::connect(allow_expired_certificate(&self.config()?));
        let mut remaining = Vec::from_iter(self.daemons()?);
        let mut order = Vec::new();
        while !remaining.is_empty() {
            let leader =
                wait_until_healthy(&admin, timeout)?.leader().map(|hsm| hsm.address.clone());
            // The leader goes last, because each election delays writes.
            let follower = remaining.iter().position(|(_, daemon)| daemon.address().ok() != leader);
            let (number, daemon) = remaining.remove(follower.unwrap_or(0));
            progress(&format!("upgrading HSM {number}"));
            let previous = daemon.program();
            daemon.set_program(program)?;
            if let Err(error) = restart(&daemon, admin.config()) {
                daemon.set_program(previous.as_deref())?;
                restart(&daemon, admin.config())?;
                return Err(Error::Daemon(format!(
                    "the upgrade stopped and HSM {number} was rolled back: {error}"
                )));
            }
            order.push(number);
        }
        let members = wait_until_healthy(&admin, timeout)?.cluster.members;
        Ok(Upgraded { order, versions: members.into_iter().map(|member| member.version).collect() })
    }
}

fn restart(daemon: &Daemon, config: &Config) -> Result<(), Error> {
    daemon.stop()?;
    daemon.start()?;
    daemon.wait_until_ready(config)
}

fn wait_until_healthy(admin: &Admin, timeout: Duration) -> Result<Survey, Error> {
    let start = Instant::now();
    loop {
        let cause = match admin.survey() {
            Ok(Survey { maintenance_blocker: Some(cause), .. }) => cause,
            Ok(survey) => return Ok(survey),
            Err(error) => error.to_string(),
        };
        if start.elapsed() > timeout {
            return Err(Error::Daemon(format!(
                "the upgrade stopped, and upgraded HSMs keep the new version: {cause}"
            )));
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
