//! The state that [maintenance](crate::maintenance) keeps for each HSM.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::dial::Dialing;
use crate::link::Pending;
use crate::resolver::Resolver;
use crate::session::Session;

/// A new client delays its first health check and further connections this long, because many exit after one call.
pub(crate) const WARM_UP: Duration = Duration::from_millis(500);

/// The maintenance in progress for one HSM, and what persists between its steps.
#[derive(Default)]
pub(crate) struct Maintenance {
    pub(crate) task: Task,
    /// When the task began, and the number of the login at that time.
    pub(crate) begun: Option<(Instant, u64)>,
    /// Whether a task has succeeded since the HSM was last marked ready.
    pub(crate) succeeded: bool,
    /// When the HSM last answered a health check.
    pub(crate) checked: Option<Instant>,
    pub(crate) name: Resolver,
}

#[derive(Default)]
pub(crate) enum Task {
    #[default]
    None,
    /// If the new connection replaces silent ones, with the time since when they have been silent.
    Dialing(Box<Dialing>, Option<Instant>),
    LogIn(Pending, Arc<Session>, Instant),
    HealthCheck(Pending, Instant),
}
