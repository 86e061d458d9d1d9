//! Makes running front ends follow a rotation of the credentials, and lets the rotation see which
//! of them have done so.
//!
//! Each front end keeps reloading the credentials file, and holds a lease in the database that is
//! named after the front end. The lease's holder field is the fingerprint of the credentials in
//! use. These leases also serve as the list of running front ends.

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

/// Returns the name of each running front end, with the fingerprint of the credentials that it
/// uses.
pub fn running(backend: &Backend) -> Result<Vec<(String, String)>> {
    Ok(backend.runtime.block_on(backend.database.leases(FRONT_END_LEASES))?)
}

/// Keeps this front end in the list of running front ends.
pub struct Presence {
    stop: Sender<()>,
    thread: JoinHandle<()>,
}

impl Presence {
    /// Starts the thread that renews this front end's lease and reloads the credentials file.
    pub fn start(backend: &Backend) -> Result<Self> {
        // The root certificates on disk are outdated if this front end was down during a rotation.
        backend.installation.credentials.publish_roots()?;

        let mut follower = Follower {
            credentials: Arc::clone(&backend.installation.credentials),
            database: backend.database.clone(),
            runtime: backend.runtime.handle().clone(),
            lease: format!("{FRONT_END_LEASES}{}", backend.lease_holder()?),
            renewed: None,
            last_error: None,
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

    /// Stops the thread, which releases the lease.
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
    /// The error of the last reload. It is kept so that the same error is logged only once.
    last_error: Option<String>,
}

impl Follower {
    fn tick(&mut self) {
        let last_error = self.credentials.reload().err().map(|it| it.to_string());
        if let Some(error) = last_error.as_ref().filter(|_| last_error != self.last_error) {
            tracing::error!(target: LOG_TARGET, error, "cannot follow the credentials file; keeping those in use");
        }
        self.last_error = last_error;

        if let Err(error) = self.renew() {
            tracing::debug!(target: LOG_TARGET, %error, "cannot renew this front end's lease");
        }
    }

    /// Renews the lease when that is due. If the credentials have changed, it releases the lease
    /// and acquires it again under the new fingerprint.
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

    /// Releases the lease regardless of its holder, so it also ends a lease that a crashed front
    /// end with the same name has left.
    fn release(&self) -> Result<()> {
        if let Some(holder) = self.runtime.block_on(self.database.lease_holder(&self.lease))? {
            self.runtime.block_on(self.database.release_lease(&self.lease, &holder))?;
        }
        Ok(())
    }
}
