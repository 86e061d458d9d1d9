//! Describes, claims and stops a pool host.
#![expect(clippy::missing_errors_doc, reason = "`ProviderError` covers them all")]

use casemate_protocol::messages::host::{Claim, Host, Operation};
use casemate_protocol::messages::{Answer, Empty};

use super::{Connection, ProviderError, Result};

impl Connection {
    /// Returns a pool host's claim and condition.
    pub fn describe_host(&mut self) -> Result<Host> {
        match self.call_host(Operation::Describe(Empty {}))? {
            Answer::Host(host) => Ok(*host),
            _ => Err(ProviderError::UnexpectedReply),
        }
    }

    /// Claims a host in standby, and returns once the claim is durable. Repeating a claim starts
    /// its daemon unless that is running.
    pub fn claim(&mut self, claim: Claim) -> Result<()> {
        self.call_host(Operation::Claim(Box::new(claim))).map(drop)
    }

    /// Asks whether the host would accept a claim if it were free.
    pub fn check_claim(&mut self, claim: Claim) -> Result<()> {
        self.call_host(Operation::Check(Box::new(claim))).map(drop)
    }

    /// Has the daemon of [`Self::for_claim`] stop until its claim is repeated. Its data is kept.
    pub fn stop(&mut self) -> Result<()> {
        self.call_host(Operation::Stop(Empty {})).map(drop)
    }
}
