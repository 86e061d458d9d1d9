//! What the planner decides and the executor carries out.

use casemate_sdk::provider::JoinRequest;

use super::observation::Unknown;
use super::record::{Deployment, Instance};
use crate::driver::Vacancy;

/// Actions that run in order. A crash may end the step after any of them.
#[derive(Clone, Debug)]
pub(super) struct Step {
    /// The step's name in the log, and the daemon that it concerns. `None` for a step that is not
    /// logged.
    pub(super) label: Option<(&'static str, String)>,
    pub(super) actions: Vec<Action>,
    /// Whether this pass ends and the next one follows at once. Otherwise this pass goes on to the
    /// next rule.
    pub(super) ends_pass: bool,
}

impl Step {
    pub(super) fn new(name: &'static str, daemon: &str, actions: Vec<Action>) -> Self {
        Self { label: Some((name, daemon.to_owned())), actions, ends_pass: true }
    }

    pub(super) fn bookkeeping(actions: Vec<Action>) -> Self {
        Self { label: None, actions, ends_pass: true }
    }

    /// Lets the pass go on after this step. This suits a step that takes a moment to show its
    /// effect, which an immediate next pass would not see yet.
    pub(super) fn continuing_pass(self) -> Self {
        Self { ends_pass: false, ..self }
    }
}

/// One effect. `via` is the HSM that is asked.
#[derive(Clone, Debug)]
pub(super) enum Action {
    /// Stores the record, except for its revision and backup, unless another reconciler has written
    /// it meanwhile. An instance whose address is unspecified gets a free one.
    Save(Deployment),
    /// Like `Save`, but the instance with the unspecified address gets this pool host, unless the
    /// host has been taken meanwhile.
    Place(Deployment, Vacancy),
    Start(Instance),
    Stop(String),
    EndBootstrap(String),
    /// Zeroizes a daemon and deletes its data. No other action loses data.
    Destroy(Instance),
    /// Checks that an unknown daemon still exists. Then suspends deletions, because the daemon
    /// shows that the database is stale.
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
        pool_signature: Vec<u8>,
    },
    /// Removes a member, and also succeeds if it was already gone. If the cluster refuses because
    /// it needs the member, `leaving` returns to the phase `Member`.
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
    },
    RaiseFeatureLevel {
        via: Instance,
        level: u32,
    },
}
