//! The dependencies of a pass over one cluster. The reconciler and a restore both run such passes.

use std::sync::Arc;

use casemate_sdk::admin::backup::RecoveryKey;

use super::service::Service;
use crate::access::service::ServiceAccess;
use crate::agreed_clock::AgreedClock;
use crate::backups::Backups;
use crate::backups::copies::Copies;
use crate::clusters::Clusters;
use crate::clusters::hand_over::HandOvers;
use crate::context::Context;

/// The parts of the installation that a pass uses.
pub(crate) struct Passes {
    pub(crate) context: Arc<Context>,
    pub(crate) clusters: Arc<Clusters>,
    pub(crate) access: Arc<ServiceAccess>,
    pub(crate) clock: Arc<AgreedClock>,
    pub(crate) backups: Arc<Backups>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) hand_overs: Arc<HandOvers>,
}

impl Passes {
    /// Prepares passes over the service cluster `name`. `recovery_keys` is empty except in a
    /// restore.
    pub(crate) const fn service<'a>(
        &'a self,
        name: &'a str,
        recovery_keys: &'a [RecoveryKey],
    ) -> Service<'a> {
        Service { passes: self, name, recovery_keys }
    }
}
