//! Lets running front ends follow a rotation of the credentials, and shows how far each has come.
//!
//! Each front end holds a lease under its own name, whose holder is its credentials' fingerprint.

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use casemate_control_plane::ActiveCredentials;
use casemate_control_plane::pool::FRONT_END_LEASES;
use casemate_database::Database;
use tokio::runtime::Handle;

use crate::Backend;
use crate::error::Result;

const LOG_TARGET: &str = "casemate_cloud::front_ends";
/// How long a front end that was killed still counts as running.
pub const LEASE_TERM: Duration = Duration::from_secs(10);
const RENEWAL: Duration = Duration::from_secs(3);
const RELOAD_PAUSE: Duration = Duration::from_millis(500);

/// The name of each running front end, and the fingerprint of its credentials.
pub fn running(backend: &Backend) -> Result<Vec<(String, String)>> {
    Ok(backend.runtime.block_on(backend.database.leases(FRONT_END_LEASES))?)
}

/// This front end's entry among the running ones.
pub struct Presence {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Presence {
    /// Starts the thread that renews the entry and follows the credentials file.
    pub fn start(backend: &Backend) -> Result<Self> {
        // It may have been down during a rotation.
        backend.installation.credentials.publish_roots()?;

        let mut follower = Follower {
            credentials: Arc::clone(&backend.installation.credentials),
            database: backend.database.clone(),
            runtime: backend.runtime.handle().clone(),
            lease: format!("{FRONT_END_LEASES}{}", backend.lease_holder()?),
            renewed: None,
            complaint: None,
        };

        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::Builder::new().name("credentials".into()).spawn(move || {
            follower.tick();
            while stopped.recv_timeout(RELOAD_PAUSE) == Err(RecvTimeoutError::Timeout) {
                follower.tick();
            }
            if let Err(error) = follower.release() {
                tracing::debug!(target: LOG_TARGET, %error, "cannot release this front end's lease");
            }
        })?;
        Ok(Self { stop, thread })
    }

    /// Removes the entry.
    pub fn stop(self) {
        drop(self.stop);
        if self.thread.join().is_err() {
            tracing::error!(target: LOG_TARGET, "the thread that follows the credentials panicked");
        }
    }
}

struct Follower {
    credentials: Arc<ActiveCredentials>,
    database: Database,
    runtime: Handle,
    lease: String,
    /// When the lease was renewed, and for which fingerprint.
    renewed: Option<(Instant, String)>,
    /// Why the file was last refused.
    complaint: Option<String>,
}

impl Follower {
    fn tick(&mut self) {
        let complaint = self.credentials.reload().err().map(|it| it.to_string());
        if let Some(error) = complaint.as_ref().filter(|_| complaint != self.complaint) {
            tracing::error!(target: LOG_TARGET, error, "cannot follow the credentials file; keeping those in use");
        }
        self.complaint = complaint;
        if let Err(error) = self.renew() {
            tracing::debug!(target: LOG_TARGET, %error, "cannot renew this front end's lease");
        }
    }

    fn renew(&mut self) -> Result<()> {
        let asked = Instant::now();
        let fingerprint = self.credentials.fingerprint();
        match &self.renewed {
            Some((at, held)) if *held == fingerprint && at.elapsed() < RENEWAL => return Ok(()),
            Some((_, held)) if *held == fingerprint => {}
            _ => self.release()?,
        }
        let acquire = self.database.acquire_lease(&self.lease, &fingerprint, LEASE_TERM);
        self.renewed = self.runtime.block_on(acquire)?.then_some((asked, fingerprint));
        Ok(())
    }

    /// Also ends the lease that a crashed predecessor at this address has left.
    fn release(&self) -> Result<()> {
        if let Some(holder) = self.runtime.block_on(self.database.lease_holder(&self.lease))? {
            self.runtime.block_on(self.database.release_lease(&self.lease, &holder))?;
        }
        Ok(())
    }
}
