//! Publishes each front end's version, settings and state in the database, so that the others can
//! compare them with their own. An announcement is JSON in a lease, so it expires if the front end
//! stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_control_plane::pool::FRONT_END_LEASES;
use casemate_database::Database;
use casemate_health::observation::Announcement;
use casemate_installation::Backend;
use casemate_installation::error::Result;
use serde_json::json;

use crate::monitor::Monitor;
use crate::zone;

const LOG_TARGET: &str = "casemate_cloud::announcement";
const PREFIX: &str = "front-end-settings/";
const PAUSE: Duration = Duration::from_secs(1);
const RENEWAL: Duration = Duration::from_secs(10);
const TERM: Duration = Duration::from_secs(60);

/// Starts a task that keeps announcing this front end. `authority` returns the CA that the front
/// end's clients must trust.
pub fn start(
    backend: &Backend,
    authority: impl Fn() -> String + Send + 'static,
    monitor: Arc<Monitor>,
) -> Result<()> {
    let database = backend.database.clone();
    let name = backend.lease_holder()?;
    let settings = backend.config.shared.clone();
    let pool = backend.config.pool().ok();
    let mut own = Announcement {
        version: Some(env!("CARGO_PKG_VERSION").into()),
        settings,
        ..Announcement::default()
    };

    backend.runtime.spawn(async move {
        let mut announced = None::<Instant>;
        loop {
            let secrets = monitor.secrets();
            let served = monitor.observe().served_clusters();
            // A change is announced at once, so that the other front ends' findings about this
            // machine end soon after their cause does.
            let is_unchanged = secrets == own.secrets && served == own.served_clusters;
            if is_unchanged && announced.is_some_and(|at| at.elapsed() < RENEWAL) {
                tokio::time::sleep(PAUSE).await;
                continue;
            }

            own.authority = Some(authority());
            own.zone = pool.as_ref().and_then(zone::own);
            own.secrets = secrets;
            own.served_clusters = served;

            let announce = async {
                if let Some(pool) = &pool {
                    pool.announce(&database, &name).await?;
                }
                database.announce(PREFIX, &name, &json!(own).to_string(), TERM).await
            };
            if let Err(error) = announce.await {
                tracing::debug!(target: LOG_TARGET, %error, "cannot announce this front end's settings");
            }
            announced = Some(Instant::now());
        }
    });
    Ok(())
}

/// Returns the announcement of each running front end, by name. A front end without a readable
/// announcement gets an empty one.
pub async fn read(database: &Database) -> Result<BTreeMap<String, Announcement>> {
    let announced = BTreeMap::from_iter(database.leases(PREFIX).await?);
    let running = database.leases(FRONT_END_LEASES).await?.into_iter().map(|(name, _)| {
        let announcement = announced.get(&name).and_then(|text| serde_json::from_str(text).ok());
        (name, announcement.unwrap_or_default())
    });
    Ok(running.collect())
}
