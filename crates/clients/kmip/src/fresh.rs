//! Clears the attribute Fresh after a key's first Get.
//!
//! Fresh guards nothing, so a cluster that cannot write must not delay the key. The write runs on a
//! thread of its own, and Get waits for it only briefly.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use casemate_sdk::Client;

use crate::attributes::rules;
use crate::limits::{FRESH_WAIT_MS, FRESH_WRITES_MAX};
use crate::store::cluster::Hsms;
use crate::store::{Store, Uid};
use crate::ttlv::Date;

pub(crate) type SharedClient = Arc<dyn AsRef<Client> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct FreshWrites {
    client: SharedClient,
    progress: Arc<Mutex<Progress>>,
}

#[derive(Default)]
struct Progress {
    running: BTreeSet<Uid>,
    /// The running writes that a Get has given up on. While there is one, no Get waits.
    overdue: BTreeSet<Uid>,
}

impl FreshWrites {
    pub(crate) fn new(client: SharedClient) -> Self {
        Self { client, progress: Arc::default() }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn finish(&self, uid: &Uid) {
        let mut progress = self.progress();
        progress.running.remove(uid);
        progress.overdue.remove(uid);
    }

    /// If the write fails, the key stays Fresh until a later Get.
    pub(crate) fn clear(&self, uid: Uid, now: Date) {
        let mut progress = self.progress();
        if progress.running.len() == FRESH_WRITES_MAX || !progress.running.insert(uid.clone()) {
            return;
        }
        let wait =
            Duration::from_millis(if progress.overdue.is_empty() { FRESH_WAIT_MS } else { 0 });
        drop(progress);
        let ((running, ended), writes, own) = (mpsc::channel::<()>(), self.clone(), uid.clone());
        let write = move || {
            drop(Store::new(Hsms::new((*writes.client).as_ref())).update(
                &own,
                now,
                |attributes| {
                    attributes.set(rules::FRESH, false);
                    Ok(())
                },
            ));
            writes.finish(&own);
            drop(running);
        };
        if std::thread::Builder::new().name("kmip-fresh".into()).spawn(write).is_err() {
            return self.finish(&uid);
        }
        if ended.recv_timeout(wait) == Err(mpsc::RecvTimeoutError::Timeout) && !wait.is_zero() {
            let mut progress = self.progress();
            if progress.running.contains(&uid) {
                progress.overdue.insert(uid);
            }
        }
    }
}
