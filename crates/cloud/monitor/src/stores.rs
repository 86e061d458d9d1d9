//! Checks periodically that the object stores support conditional writes, which keep one upload
//! from replacing another, and that their Object Lock, if they have it, locks the uploads.

use std::sync::Arc;
use std::time::Duration;

use casemate_backup::Store;
use casemate_installation::Backend;
use casemate_trail::TrailConfig;

use crate::monitor::Monitor;

const PASSED_PAUSE: Duration = Duration::from_secs(8 * 3600);
const RETRY_PAUSE: Duration = Duration::from_secs(60);

async fn keep_testing(monitor: Arc<Monitor>, name: &str, store: Store) {
    loop {
        let fault = store.conditional_write_fault().await;
        let locks_nothing = store.locks_nothing().await;
        let has_passed = matches!((&fault, &locks_nothing), (Ok(None), Ok(false)));
        let pause = if has_passed { PASSED_PAUSE } else { RETRY_PAUSE };

        // An unreachable store keeps its last results. Another finding reports the outage.
        monitor.update(|seen| {
            if let Ok(fault) = fault {
                seen.unsupported_stores.remove(name);
                seen.unsupported_stores.extend(fault.map(|it| (name.into(), it)));
            }
            if let Ok(locks_nothing) = locks_nothing {
                seen.unlocked_stores.remove(name);
                seen.unlocked_stores.extend(locks_nothing.then(|| name.into()));
            }
        });
        tokio::time::sleep(pause).await;
    }
}

/// Tests the backup store and the trail's store for as long as the process runs.
pub(crate) fn follow(monitor: &Arc<Monitor>, Backend { config, runtime, .. }: &Backend) {
    let trail = config.trail.as_ref().map(TrailConfig::store);
    for (name, table) in [("backup", config.backup.as_ref()), ("trail", trail)] {
        // A store with invalid settings is skipped, because other code refuses to start with them.
        if let Some(Ok(store)) = table.map(Store::open) {
            runtime.spawn(keep_testing(Arc::clone(monitor), name, store));
        }
    }
}
