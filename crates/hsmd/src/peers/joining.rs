//! Joining a cluster: repeats the join request until an admin approves it.

use std::sync::mpsc::Receiver;
use std::time::Duration;

use casemate_hsm::{Joiner, MemberAddress, Secrets};
use casemate_protocol::identity::HsmId;
use casemate_protocol::messages::{Challenge, JoinAnswer, JoinRequest, Joining, Seat};
use casemate_protocol::{Error, Retry};
use nix::sys::signal::Signal;
use prost::Message as _;
use tokio::runtime::Runtime;

use super::link::ask_to_join;
use super::tls::PeerTls;
use crate::configuration::Address;
use crate::notify::notify;
use crate::start::StopReason;
use crate::tpm::{Tpm, TpmError};

/// Why joining failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("failed to create the join request")]
    Request(#[from] casemate_hsm::StartError),
    #[error("the cluster rejected the join request: {0}")]
    Refused(Error),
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

/// Sends the request to one address. The error is a text for the log.
fn ask(
    runtime: &Runtime,
    tls: &PeerTls,
    address: &Address,
    request: &JoinRequest,
) -> Result<Joining, String> {
    let asked = runtime.block_on(ask_to_join(tls, address.as_str(), request.encode_to_vec()));
    let (_, answer) = asked.map_err(|error| error.to_string())?;
    let answer = JoinAnswer::decode(answer.as_slice()).ok().and_then(|answer| answer.joining);
    answer.ok_or_else(|| "invalid response".to_owned())
}

/// A rejection is final, unless another member might accept the request.
fn refused(error: Error) -> Result<String, JoinError> {
    if error.retry() == Retry::Elsewhere {
        Ok(error.to_string())
    } else {
        Err(JoinError::Refused(error))
    }
}

const NEEDS_APPROVAL: &str =
    "an admin must approve the id in this line: `casemate cluster add-hsm`";
const UNEXPECTED_RESPONSE: &str = "unexpected response for this kind of member";

fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()
}

/// Tries the addresses in turn until the witness is admitted. Returns `None` if a signal arrives first.
pub(crate) fn join_as_witness(
    (hsm, request): (HsmId, &JoinRequest),
    tls: &PeerTls,
    addresses: &[Address],
    signals: &Receiver<Signal>,
) -> Result<Option<Seat>, JoinError> {
    let runtime = runtime()?;
    notify(WAITING);
    for (attempt, address) in addresses.iter().cycle().enumerate() {
        let cause = match ask(&runtime, tls, address, request) {
            Ok(Joining::Seat(seat)) => return Ok(Some(seat)),
            Ok(Joining::Refused(error)) => refused(error.into())?,
            Ok(Joining::Pending(_)) => NEEDS_APPROVAL.to_owned(),
            Ok(Joining::Handover(_) | Joining::Challenge(_) | Joining::HostChallenge(_)) => {
                UNEXPECTED_RESPONSE.to_owned()
            }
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
    tls: &PeerTls,
    addresses: &[Address],
    mut tpm: Option<Tpm>,
    stop: &Receiver<StopReason>,
) -> Result<(Secrets, Vec<MemberAddress>), JoinError> {
    let runtime = runtime()?;
    notify(WAITING);
    let ask = |address, request: &JoinRequest| ask(&runtime, tls, address, request);
    for (attempt, address) in addresses.iter().cycle().enumerate() {
        let mut answer = ask(address, &joiner.request()?);
        let mut waits_for = NEEDS_APPROVAL;
        if let (Ok(Joining::Challenge(challenge)), Some(tpm)) = (&answer, &mut tpm) {
            // Only the HSM that generated the nonce can verify it.
            answer = ask(address, &attested(joiner, tpm, challenge)?);
            waits_for = "attestation submitted";
        }
        let cause = match answer {
            Ok(Joining::Handover(handover)) => match joiner.take(&handover) {
                Ok(joined) => return Ok(joined),
                Err(error) => error.to_string(),
            },
            Ok(Joining::Refused(error)) => refused(error.into())?,
            Ok(Joining::Pending(_)) => waits_for.to_owned(),
            Ok(Joining::Seat(_) | Joining::HostChallenge(_)) => UNEXPECTED_RESPONSE.to_owned(),
            Ok(Joining::Challenge(_)) => {
                "the cluster requires a TPM quote: add `[attestation]` to the configuration"
                    .to_owned()
            }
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
