//! Whether the gateway can serve, and what is wrong with it.

use casemate_aws_wire::UnixSeconds;

/// What is observed.
pub(crate) struct Health {
    pub(crate) now: UnixSeconds,
    pub(crate) cluster_answers: bool,
    pub(crate) users: usize,
    pub(crate) users_logged_in: usize,
    /// Of each interface's certificate.
    pub(crate) expiries: Vec<(&'static str, UnixSeconds)>,
    pub(crate) access_log_fails: bool,
    pub(crate) reload_failed: bool,
}

impl Health {
    /// One user's wrong password must not take the gateway from the others.
    pub(crate) const fn is_ready(&self) -> bool {
        self.cluster_answers && self.users_logged_in > 0
    }

    /// These name no user, host or file, because the probes need no credentials. The log does.
    pub(crate) fn problems(&self) -> Vec<&'static str> {
        let expired = self.expiries.iter().any(|(_, expiry)| *expiry < self.now);
        let all = [
            (!self.cluster_answers, "No HSM answers."),
            (self.users_logged_in < self.users, "A crypto user is not logged in."),
            (expired, "A server certificate has expired."),
            (self.access_log_fails, "The access log cannot be written."),
            (self.reload_failed, "The last reload failed."),
        ];
        all.into_iter().filter_map(|(present, problem)| present.then_some(problem)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_with_problems_stays_ready_while_it_can_serve_someone() {
        let health = Health {
            now: UnixSeconds(100),
            cluster_answers: true,
            users: 2,
            users_logged_in: 1,
            expiries: vec![("kmip", UnixSeconds(99)), ("xks", UnixSeconds(101))],
            access_log_fails: false,
            reload_failed: false,
        };
        assert!(health.is_ready());
        let expected = ["A crypto user is not logged in.", "A server certificate has expired."];
        assert_eq!(health.problems(), expected);
        assert!(!Health { cluster_answers: false, ..health }.is_ready());
    }
}
