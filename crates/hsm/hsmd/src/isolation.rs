//! Tracks how long this HSM has been without a majority, across restarts.
//!
//! **Invariant:** restarting never resets the isolation time. The system time of the last contact is stored in an
//! authenticated file that only this HSM can write: when contact is lost, and once a minute before that in case of a
//! crash. A missing or corrupt file counts as isolation forever, until there is contact. This bounds how long a
//! forgotten, partitioned HSM serves. It does not stop someone who controls the machine's clock.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use casemate_cluster::daemon;
use casemate_hsm::{Contact, Reader, Time};
use casemate_keyfile::PendingFile;
use casemate_protocol::canonical::{CanonicalError, Reader as CanonicalReader, Writer};
use casemate_protocol::messages::Lifecycle;

use crate::clock::Clock;

const FILE: &str = "last-contact";
const DOMAIN: &str = "casemate/last-contact/v1";
/// How often the time is stored while there is contact.
const STORE_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Isolation {
    reader: Reader,
    /// How long this HSM has been without a lease, or `None` while it holds one.
    lost_for: Box<dyn Fn() -> Option<Duration> + Send + Sync>,
    note: PathBuf,
    /// Milliseconds of isolation before this process started. Reset by the first contact.
    before_ms: AtomicU64,
    /// When the file was last written, and in which lifecycle state, because activation changes its key. `None` while
    /// isolated.
    stored: Mutex<Option<(Instant, Option<Lifecycle>)>>,
}

impl Isolation {
    /// Resumes from the stored time of the last contact.
    pub(crate) fn start(
        reader: Reader,
        lost_for: impl Fn() -> Option<Duration> + Send + Sync + 'static,
        directory: &Path,
    ) -> Self {
        let note = directory.join(FILE);
        let last = std::fs::read(&note).ok().and_then(|bytes| read(&reader, &bytes));
        let before_ms = last.map_or(u64::MAX, |last| Clock::machine().ms_since(last));
        let (before_ms, stored) = (AtomicU64::new(before_ms), Mutex::default());
        Self { reader, lost_for: Box::new(lost_for), note, before_ms, stored }
    }

    pub(crate) fn contact(&self) -> Contact {
        daemon::contact((self.lost_for)(), || self.before_ms.load(Ordering::Relaxed))
    }

    /// Stores the time of the last contact when due. Call it several times a second, from a thread that may block.
    pub(crate) fn tick(&self) {
        let mut stored = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let contact = self.contact();
        let held = contact.is_held();
        if held {
            self.before_ms.store(0, Ordering::Relaxed);
        }
        let lifecycle = self.reader.lifecycle();
        let due = match *stored {
            None => held,
            Some((stored, then)) => {
                !held || stored.elapsed() >= STORE_INTERVAL || then != lifecycle
            }
        };
        if due {
            // After a suspension, contact may have been lost long before this call.
            let lost_ms = if let Contact::Lost { ms } = contact { ms } else { 0 };
            let last = Time(Clock::machine().0.saturating_sub(lost_ms));
            if let Err(error) = self.write(last) {
                tracing::debug!(%error, "failed to record the time of the last contact");
            }
            *stored = held.then(|| (Instant::now(), lifecycle));
        }
    }

    fn write(&self, last: Time) -> io::Result<()> {
        PendingFile::create(&self.note, 0o600)?.commit(&encode(&self.reader, last))
    }
}

/// Encodes the file. It names the HSM, so that a copy from a connected peer is rejected.
fn encode(reader: &Reader, last: Time) -> Vec<u8> {
    reader.note(&Writer::new(DOMAIN).fixed(reader.this().id.as_bytes()).u64(last.0).finish())
}

fn read(reader: &Reader, note: &[u8]) -> Option<Time> {
    let content = reader.read_note(note)?;
    let read = || {
        let mut fields = CanonicalReader::new(content, DOMAIN)?;
        let (hsm, last) = (fields.fixed()?, fields.u64()?);
        fields.finish()?;
        Ok::<_, CanonicalError>((hsm, Time(last)))
    };
    read().ok().filter(|(hsm, _)| hsm == reader.this().id.as_bytes()).map(|(_, last)| last)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use casemate_hsm::{Settings, SystemEntropy, ThisHsm};
    use casemate_protocol::identity::HsmId;

    use super::*;

    fn lost(seconds: u64) -> impl Fn() -> Option<Duration> {
        move || Some(Duration::from_secs(seconds))
    }

    /// An HSM in a new cluster.
    fn module() -> Reader {
        let this = ThisHsm {
            id: HsmId::from_bytes([1; 10]),
            address: "127.0.0.1:2223".to_owned(),
            peer_address: "127.0.0.1:2224".to_owned(),
            zone: "1".to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protection: String::new(),
            has_pool_key: false,
        };
        let settings = Settings::default();
        let (secrets, _) =
            casemate_hsm::create(&settings, &this, &SystemEntropy, Clock::machine()).unwrap();
        casemate_hsm::start(secrets, this, Box::new(SystemEntropy)).unwrap().0
    }

    #[test]
    fn isolation_time_survives_a_restart_and_resets_on_contact() {
        let directory = tempfile::tempdir().unwrap();
        let module = module();
        let start = |seconds| Isolation::start(module.clone(), lost(seconds), directory.path());
        let in_contact = || Isolation::start(module.clone(), || None, directory.path()).tick();

        in_contact();
        let hour_ago = Time(Clock::machine().0 - 3_600_000);
        std::fs::write(directory.path().join(FILE), encode(&module, hour_ago)).unwrap();
        let isolated = start(5);
        isolated.tick();
        let Contact::Lost { ms } = isolated.contact() else { panic!("it is in contact") };
        assert!((3_605_000..3_900_000).contains(&ms), "{ms}");
        // Just after startup, it may be about to reach its peers.
        assert_eq!(start(1).contact(), Contact::Lost { ms: 1_000 });

        in_contact();
        let Contact::Lost { ms } = start(5).contact() else { panic!("it is in contact") };
        assert!(ms < 300_000, "{ms}");
    }

    #[test]
    fn suspension_counts_as_isolation_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let module = module();
        let slept = Arc::new(AtomicU64::new(0));
        let asked = Arc::clone(&slept);
        let lost_for = move || {
            let seconds = asked.load(Ordering::Relaxed);
            (seconds > 0).then(|| Duration::from_secs(seconds))
        };
        let awake = Isolation::start(module.clone(), lost_for, directory.path());
        awake.tick();
        slept.store(3_600, Ordering::Relaxed);
        awake.tick();
        let again = Isolation::start(module, lost(5), directory.path());
        let Contact::Lost { ms } = again.contact() else { panic!("it is in contact") };
        assert!((3_605_000..3_900_000).contains(&ms), "{ms}");
    }

    /// Otherwise deleting the file before each start would keep the HSM serving forever.
    #[test]
    fn a_missing_or_forged_file_means_isolation_for_ever() {
        let directory = tempfile::tempdir().unwrap();
        let (module, other) = (module(), module());
        let start = || Isolation::start(module.clone(), lost(5), directory.path());
        let never = start();
        never.tick();
        assert_eq!(never.contact(), Contact::Lost { ms: u64::MAX });
        let now = Clock::machine();
        for forged in [encode(&other, now), now.0.to_string().into_bytes(), Vec::new()] {
            std::fs::write(directory.path().join(FILE), forged).unwrap();
            assert_eq!(start().contact(), Contact::Lost { ms: u64::MAX });
        }
        std::fs::write(directory.path().join(FILE), encode(&module, now)).unwrap();
        assert_ne!(start().contact(), Contact::Lost { ms: u64::MAX });
    }
}
