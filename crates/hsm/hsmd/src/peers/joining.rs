//! Joining a cluster: repeats the join request until a member admits it.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use casemate_hsm::{Attester, ExpectedCluster, Joiner, MemberAddress, Secrets};
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{Challenge, JoinAnswer, JoinRequest, Joining, Seat};
use casemate_protocol::{Error, Retry};
use nix::sys::signal::Signal;
use prost::Message as _;
use tokio::runtime::Runtime;

use super::link::ask_to_join;
use super::tls::PeerTls;
use crate::attester::{self, Unmeasured, WithoutEvidence};
use crate::configuration::Address;
use crate::notify::notify;
use crate::sealing_provider::SealingProvider;
use crate::start::StopReason;
use crate::tpm::{Tpm, TpmError};

/// Why joining failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("failed to create the join request")]
    Request(#[from] casemate_hsm::StartError),
    #[error("the cluster rejected the join request: {0}")]
    Refused(Error),
    #[error("the cluster's accept list does not cover this host: {0}")]
    NotAccepted(String),
    #[error(
        "this member's keys are not sealed for the cluster, so they get no evidence: release 0.4 wrote them, or someone prepared them earlier. Empty the data directory and join again"
    )]
    UnboundKeys,
    #[error("failed to send the join request")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Tpm(#[from] TpmError),
    #[error("stopped before this HSM was admitted")]
    Ended(StopReason),
}

/// Approval may take days, and systemd kills a service that is not ready within its start timeout.
const WAITING: &str = "READY=1";
const PAUSE: Duration = Duration::from_millis(200);
/// Attempts between two log lines.
const ATTEMPTS_PER_LOG_LINE: usize = 150;

/// How a new member reaches the cluster and, under attested custody, proves itself to it.
pub(crate) struct Applicant<'a> {
    tls: &'a PeerTls,
    attested: Option<(ExpectedCluster, Arc<dyn Attester>)>,
    /// Whether the keys are sealed for the expected cluster. If not, only an earlier admission lets them in.
    is_bound: bool,
}

impl<'a> Applicant<'a> {
    /// `expected` is that of the member's keys, whatever the configuration says now.
    pub(crate) fn new(
        tls: &'a PeerTls,
        expected: Option<ExpectedCluster>,
        provider: &SealingProvider,
    ) -> Result<Self, Unmeasured> {
        let attested = expected.map(|it| Ok((it, attester::of(provider).ok_or(Unmeasured)?)));
        Ok(Self { tls, attested: attested.transpose()?, is_bound: provider.is_bound() })
    }

    /// Sends the request to one address. The inner error is a text for the log, and the outer one is final.
    fn ask(
        &self,
        runtime: &Runtime,
        address: &Address,
        request: &JoinRequest,
    ) -> Result<Result<Joining, String>, JoinError> {
        let send = |request: &JoinRequest| {
            let asked = ask_to_join(self.tls, address.as_str(), request.encode_to_vec());
            let (_, answer) = runtime.block_on(asked).map_err(|error| error.to_string())?;
            JoinAnswer::decode(answer.as_slice()).map_err(|_error| INVALID_RESPONSE.to_owned())
        };
        let answer = match &self.attested {
            Some((cluster, attester)) if self.is_bound => {
                cluster.exchange(request, attester.as_ref(), send)
            }
            Some((cluster, attester)) => {
                let silent = WithoutEvidence::new(attester.as_ref());
                let answer = cluster.exchange(request, &silent, send);
                if silent.was_challenged() {
                    return Err(JoinError::UnboundKeys);
                }
                answer
            }
            None => send(request),
        };
        match answer {
            Ok(JoinAnswer { joining: Some(Joining::Refused(error)), cause, .. }) => {
                refused(error.into(), &cause).map(Err)
            }
            Ok(answer) => Ok(answer.joining.ok_or_else(|| INVALID_RESPONSE.to_owned())),
            Err(cause) => Ok(Err(cause)),
        }
    }

    const fn waits_for(&self) -> &'static str {
        if self.attested.is_some() { "the cluster has not admitted it yet" } else { NEEDS_APPROVAL }
    }
}

/// A rejection is final, unless another member might accept the request.
fn refused(error: Error, cause: &str) -> Result<String, JoinError> {
    match error {
        _ if error.retry() == Retry::Elsewhere => Ok(error.to_string()),
        // The peer is not authenticated, and its text goes into the log.
        Error::HostNotAccepted if !cause.is_empty() => {
            let printable = cause.chars().filter(|letter| !letter.is_control());
            Err(JoinError::NotAccepted(printable.take(CAUSE_CHARACTERS_MAX).collect()))
        }
        _ => Err(JoinError::Refused(error)),
    }
}

const CAUSE_CHARACTERS_MAX: usize = 1_000;
const INVALID_RESPONSE: &str = "invalid response";
const NEEDS_APPROVAL: &str = "an admin must approve the id in this line: `casemate cluster add-hsm --hsm ID --customer-key FILE --customer-cert FILE`";
const UNEXPECTED_RESPONSE: &str = "unexpected response for this kind of member";

fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// Tries the addresses in turn until the witness is admitted. Returns `None` if a signal arrives first.
pub(crate) fn join_as_witness(
    (hsm, request): (HsmId, &JoinRequest),
    applicant: &Applicant<'_>,
    addresses: &[Address],
    signals: &Receiver<Signal>,
) -> Result<Option<Seat>, JoinError> {
    let runtime = runtime()?;
    notify(WAITING);
    for (attempt, address) in addresses.iter().cycle().enumerate() {
        let cause = match applicant.ask(&runtime, address, request)? {
            Ok(Joining::Seat(seat)) => return Ok(Some(seat)),
            Ok(Joining::Pending(_)) => applicant.waits_for().to_owned(),
            Ok(_) => UNEXPECTED_RESPONSE.to_owned(),
            Err(cause) => cause,
        };
        if attempt % ATTEMPTS_PER_LOG_LINE == 0 {
            tracing::info!(%hsm, %address, cause, "the witness waits to join");
        }
        if signals.recv_timeout(PAUSE).is_ok() {
            break;
        }
    }
    Ok(None)
}

/// Tries the addresses in turn until one hands over the cluster's secrets, or the daemon must stop.
pub(crate) fn join(
    joiner: &Joiner,
    applicant: &Applicant<'_>,
    addresses: &[Address],
    mut tpm: Option<Tpm>,
    stop: &Receiver<StopReason>,
) -> Result<(Secrets, Vec<MemberAddress>), JoinError> {
    let runtime = runtime()?;
    notify(WAITING);
    let ask = |address, request: &JoinRequest| applicant.ask(&runtime, address, request);
    for (attempt, address) in addresses.iter().cycle().enumerate() {
        let mut answer = ask(address, &joiner.request()?)?;
        let mut waits_for = applicant.waits_for();
        if let (Ok(Joining::Challenge(challenge)), Some(tpm)) = (&answer, &mut tpm) {
            // Only the HSM that generated the nonce can verify it.
            answer = ask(address, &attested(joiner, tpm, challenge)?)?;
            waits_for = "attestation submitted";
        }
        let cause = match answer {
            Ok(Joining::Handover(handover)) => match joiner.take(&handover) {
                Ok(joined) => return Ok(joined),
                Err(error) => error.to_string(),
            },
            Ok(Joining::Pending(_)) => waits_for.to_owned(),
            Ok(Joining::Challenge(_)) => {
                "the cluster requires a TPM quote: add `[attestation]` to the configuration"
                    .to_owned()
            }
            Ok(_) => UNEXPECTED_RESPONSE.to_owned(),
            Err(cause) => cause,
        };
        if attempt % ATTEMPTS_PER_LOG_LINE == 0 {
            tracing::info!(hsm = %joiner.id(), %address, cause, "waiting to join");
        }
        if let Ok(stop) = stop.recv_timeout(PAUSE) {
            return Err(JoinError::Ended(stop));
        }
    }
    Err(JoinError::Io(std::io::ErrorKind::AddrNotAvailable.into()))
}

/// Builds a join request with a TPM quote.
fn attested(
    joiner: &Joiner,
    tpm: &mut Tpm,
    challenge: &Challenge,
) -> Result<JoinRequest, JoinError> {
    let (request, bound) = joiner.challenged(challenge)?;
    let evidence = Some(tpm.quote(challenge, bound)?);
    Ok(JoinRequest { evidence, ..request })
}
