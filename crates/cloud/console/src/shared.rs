//! The state that all of the console's requests share.

use std::sync::Arc;

use casemate_iam::RateLimiter;

use crate::services::Services;
use crate::sessions::Sessions;

pub(crate) struct Shared {
    pub(crate) services: Box<dyn Services>,
    pub(crate) sessions: Arc<Sessions>,
    /// Limits the sign-in attempts of each client address.
    pub(crate) sign_ins: RateLimiter,
}
