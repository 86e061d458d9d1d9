//! What the planner decides and the executor carries out.

use casemate_sdk::provider::JoinRequest;

use super::observation::Unknown;
use super::record::{Deployment, Instance};
use crate::driver::Vacancy;

/// Actions that run in order. A crash may end the step after any of them.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// Its name in the log, and the daemon that it concerns. Bookkeeping has none.
    pub(super) label: Option<(&'static str, String)>,
    pub(super) actions: Vec<Action>,
    /// Whether the next pass should follow at once. If not, this pass goes on.
    pub(super) ends_pass: bool,
}

impl Step {
    pub(super) fn new(name: &'static str, daemon: &str, actions: Vec<Action>) -> Self {
        Self { label: Some((name, daemon.to_owned())), actions, ends_pass: true }
    }

    pub(super) fn bookkeeping(actions: Vec<Action>) -> Self {
        Self { label: None, actions, ends_pass: true }
    }

    /// For a step whose effect takes a moment to show.
    pub(super) fn without_haste(self) -> Self {
        Self { ends_pass: false, ..self }
    }
}

/// One effect. `via` is the HSM that is asked.
#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Stores the record, except for its revision and backup, unless another reconciler has written
    /// it meanwhile. An instance whose address is unspecified gets a free one.
    Save(Deployment),
    /// Like `Save`, but that instance gets this pool host, unless another has taken it meanwhile.
    Place(Deployment, Vacancy),
    Start(Instance),
    Stop(String),
    EndBootstrap(String),
    /// Zeroizes a daemon and deletes its data. No other action loses data.
    Destroy(Instance),
    /// Checks that an unknown daemon still exists, and suspends deletions: the database is stale.
    PrepareAdoption(String),
    /// Adds the HSM of an unknown daemon to the customer's cluster.
    Enlist(Box<Unknown>),
    Bind {
        via: Instance,
    },
    RotateAuthority {
        via: Instance,
    },
    RotateRecipient {
        via: Instance,
        key: Vec<u8>,
    },
    Admit {
        via: Instance,
        hsm: Box<JoinRequest>,
    },
    /// Succeeds if the member is gone afterwards. `leaving` becomes a member again if the cluster
    /// needs it.
    Remove {
        via: Instance,
        member: String,
        leaving: Option<Box<Instance>>,
    },
    Close {
        via: Instance,
    },
    /// Takes, stores, verifies and records a backup of the view's state.
    BackUp,
    Restore {
        target: Instance,
        identity: Box<JoinRequest>,
    },
    RaiseFeatureLevel {
        via: Instance,
        level: u32,
    },
}
