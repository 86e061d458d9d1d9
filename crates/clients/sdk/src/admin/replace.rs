//! Replacing an HSM: the old one is removed once the new one has caught up, unless the cluster is full.

use std::time::{Duration, Instant};

use casemate_protocol::Error;
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{HsmReplacement, QuorumAsk};

use super::connection::Admin;
use super::customer::CustomerKey;
use super::error::AdminError;
use super::members::{PendingHsm, Removal};
use super::status::Survey;

/// Under load, this many entries may be in flight to an HSM that has caught up.
const LAG_MAX: u64 = 1_000;
/// Below this feature level, each step takes a quorum token of its own.
const ONE_APPROVAL_LEVEL: u32 = 3;

/// A replacement whose new HSM has been admitted.
#[derive(Clone, Copy, Debug)]
pub struct Replacement {
    old: HsmId,
    new: HsmId,
    removal: Option<Removal>,
}

impl Replacement {
    /// Resumes an interrupted replacement, in which both HSMs are members.
    #[must_use]
    pub const fn resume(old: HsmId, new: HsmId) -> Self {
        Self { old, new, removal: None }
    }

    /// Whether the old HSM had to be removed first because the cluster was full.
    #[must_use]
    pub const fn removed_first(&self) -> bool {
        self.removal.is_some()
    }
}

impl Admin {
    /// Admits `new` as the replacement of `old`. Use a connection to an HSM other than `old`.
    ///
    /// From feature level 3, one quorum token for this call also covers [`Self::finish_replacement`].
    ///
    /// # Errors
    /// As [`Self::add_hsm`] and [`Self::remove_hsm`].
    pub fn begin_replacement(
        &self,
        old: HsmId,
        new: &PendingHsm,
        customer: &CustomerKey,
    ) -> Result<Replacement, AdminError> {
        self.approve_replacement(old, new)?;
        match self.add_hsm(new, customer) {
            // The HSM checks the limit last, so nothing else stands in the way of `new`.
            Err(error) if error.refusal() == Some(Error::HsmLimit) => {}
            added => return added.map(|()| Replacement::resume(old, new.id)),
        }
        let removal = Some(self.remove_hsm(old)?);
        self.add_hsm(new, customer).map_err(|error| AdminError::Incomplete(format!("{old} was removed first because the cluster was full, but adding the new HSM failed: {error}; fix that and run `casemate cluster add-hsm --hsm {} --customer-key FILE --customer-cert FILE`", new.id)))?;
        Ok(Replacement { old, new: new.id, removal })
    }

    fn approve_replacement(&self, old: HsmId, new: &PendingHsm) -> Result<(), AdminError> {
        if self.status()?.feature_level < ONE_APPROVAL_LEVEL {
            return Ok(());
        }
        let values = self.quorum().settings()?;
        if values.user.max(values.quorum).max(values.cluster) < 2 {
            return Ok(());
        }
        let (old, new) = (old.as_bytes().to_vec(), Some(new.request.clone()));
        let request = Box::new(HsmReplacement { old, new });
        match self.quorum().call(QuorumAsk::ApproveReplacement(request)) {
            // The caller may have a token that is bound to each step.
            Err(error) if error.refusal() == Some(Error::QuorumTokenBound) => Ok(()),
            approved => approved.map(drop),
        }
    }

    /// Waits for the new HSM to catch up, then removes the old one.
    ///
    /// # Errors
    /// [`AdminError::Incomplete`] after `timeout`; otherwise as [`Self::remove_hsm`].
    pub fn finish_replacement(
        &self,
        replacement: Replacement,
        timeout: Duration,
    ) -> Result<Removal, AdminError> {
        let Replacement { old, new, removal } = replacement;
        let start = Instant::now();
        let ready = || check_ready(&self.survey().map_err(|error| error.to_string())?, new);
        while let Err(cause) = ready() {
            if start.elapsed() > timeout {
                return Err(AdminError::Incomplete(match removal {
                    None => format!(
                        "{new} was added, but {old} was not removed because {cause}: fix that and repeat the command"
                    ),
                    Some(_) => format!(
                        "{old} was removed and {new} was added, but {cause}: check `casemate cluster status`"
                    ),
                }));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        removal.map_or_else(|| self.remove_hsm(old), Ok)
    }
}

fn check_ready(survey: &Survey, new: HsmId) -> Result<(), String> {
    let member = survey.cluster.member(new).ok_or("the new HSM has not joined yet")?;
    let lag =
        member.lag.ok_or_else(|| format!("the new HSM does not answer ({})", member.reason))?;
    if lag > LAG_MAX {
        return Err(format!("the new HSM is {lag} entries behind"));
    }
    survey.leader().ok_or("the cluster has no leader")?;
    // With a full voter set, it is promoted when the old HSM is removed.
    let voters = survey.cluster.voters();
    if !member.voter && voters.current < voters.target {
        return Err("the new HSM is not a voter yet".to_owned());
    }
    Ok(())
}
