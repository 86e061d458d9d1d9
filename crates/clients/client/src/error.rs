//! The errors of a call and of its attempts.

use casemate_protocol::Error;

use crate::config::ConfigError;

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An HSM refused the request, and a retry would not help.
    #[error("{0}")]
    Refused(Error),
    /// Every HSM kept refusing connections.
    #[error("no HSM is running: {cause}")]
    NotRunning {
        /// The failure of each HSM.
        cause: String,
    },
    /// The deadline passed. A write may or may not have taken effect.
    #[error("no answer within {deadline_ms} ms: {cause}")]
    DeadlineExceeded {
        /// The deadline.
        deadline_ms: u64,
        /// Why the last attempt failed.
        cause: String,
    },
    /// The server is not the configured cluster.
    #[error("{address} is not trusted: {cause}")]
    Untrusted {
        /// The server's address.
        address: String,
        /// The check that failed.
        cause: String,
    },
    /// The reply does not match the request.
    #[error("unexpected reply from the HSM: it may run a different version")]
    Unexpected,
}

impl ClientError {
    /// Returns the HSM's refusal, if it is one.
    #[must_use]
    pub const fn refusal(&self) -> Option<Error> {
        match self {
            Self::Refused(error) => Some(*error),
            Self::Config(_)
            | Self::NotRunning { .. }
            | Self::DeadlineExceeded { .. }
            | Self::Untrusted { .. }
            | Self::Unexpected => None,
        }
    }
}

/// Why one attempt failed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum AttemptError {
    /// The connection failed or broke.
    #[error("{address} cannot be reached: {cause}")]
    Unreachable { address: String, cause: String },
    /// Nothing listens at the address.
    #[error("{address} refuses the connection")]
    Refuses { address: String },
    /// Nothing listens at any HSM's address.
    #[error("{cause}")]
    AllRefuse { cause: String },
    /// The server is not the configured cluster.
    #[error("{cause}")]
    Untrusted { address: String, cause: String },
    /// The HSM refused.
    #[error("{0}")]
    Refused(Error),
    /// No reply came in time.
    #[error("{address} does not answer")]
    Late { address: String },
    /// The reply cannot be read.
    #[error("{address} sent an invalid reply: it may be faulty or run a different version")]
    InvalidReply { address: String },
    /// The write was not sent, because an older one in flight would have left the retry window.
    #[error("too many earlier writes are still waiting for replies")]
    WriteWindowFull,
}
