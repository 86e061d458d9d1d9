//! Runs a write first on the rows that this front end remembers, which takes one round trip, and
//! again under the lock if the database does not confirm those rows. See [`Database::attempt`].

use casemate_aws_wire::{Code, Result};
use casemate_database::{Attempted, Database};

use crate::Call;

/// The frequent writes, by service. Each does nothing before its first commit that must not be done
/// twice, such as a login to a cluster that counts toward a lockout.
const REPEATABLE: [(&str, &[&str]); 3] = [
    (
        "kms",
        &[
            "CreateAlias",
            "CreateGrant",
            "CreateKey",
            "DisableKey",
            "EnableKey",
            "PutKeyPolicy",
            "TagResource",
            "UntagResource",
            "UpdateKeyDescription",
        ],
    ),
    ("sts", &["AssumeRole", "AssumeRoleWithWebIdentity", "GetFederationToken", "GetSessionToken"]),
    ("tagging", &["TagResources", "UntagResources"]),
];

pub(crate) fn is_repeatable(service: &str, operation: &str) -> bool {
    REPEATABLE
        .iter()
        .any(|(name, operations)| *name == service && operations.contains(&operation))
}

impl Call<'_> {
    /// Runs `write` as an attempt, and runs it again if the attempt's result is not confirmed.
    pub async fn attempt<T, F: Future<Output = Result<T>>>(
        &self,
        database: &Database,
        write: impl Fn() -> F,
    ) -> Result<T> {
        let steps = self.budget().remaining();
        match database.attempt(&self.caller.account, write()).await {
            Attempted::Final(result) => return result,
            // Throttling reveals nothing about the rows, and the call has been charged already.
            Attempted::Unconfirmed(Err(error)) if error.code == Code::ThrottlingException => {
                return Err(error);
            }
            Attempted::Unconfirmed(_) => {}
        }

        self.forget_run(steps);
        write().await
    }

    /// Forgets the decisions of a run that has written nothing, so that the handler can run again.
    /// `steps` is what remained of the [budget](Self::budget) before that run.
    pub fn forget_run(&self, steps: usize) {
        self.budget().rewind(steps);
        self.details().forget_run();
    }
}
