//! What the operator is told.
//!
//! ```text
//! monitor ─▶ observation ─┬─▶ findings ─▶ /healthz, /readyz, `status`
//!                         └─▶ gauges ───▶ /metrics
//! ```
//!
//! Background threads do everything that can wait, so the endpoints answer from memory.

mod agreement;
mod caches;
mod continuity;
mod dependencies;
mod finding;
pub(crate) mod findings;
pub(crate) mod gauges;
mod headline;
pub(crate) mod monitor;
mod network;
pub(crate) mod observation;
mod obstacles;
mod outages;
mod proxies;
mod records;
pub(crate) mod socket;
pub(crate) mod summary;
mod verification;
