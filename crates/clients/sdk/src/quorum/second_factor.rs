//! Logins with a second factor.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use casemate_client::{Client, ClientError, LoggedIn};
use casemate_protocol::quorum::Service;

use super::Token;
use crate::{Credentials, Refusal};

type Sign = dyn Fn(Token) -> Result<Token, String> + Send + Sync;

/// Signs login tokens, or says why it cannot.
pub(crate) struct SecondFactor(pub(crate) AssertUnwindSafe<Arc<Sign>>);

impl Clone for SecondFactor {
    fn clone(&self) -> Self {
        Self(AssertUnwindSafe(Arc::clone(&self.0)))
    }
}

/// Logs in, with the second factor if the cluster asks for it. The outer error is the signer's.
pub(crate) fn log_in(
    client: &Client,
    credentials: &Credentials,
) -> Result<Result<LoggedIn, ClientError>, String> {
    let (user, role) = (credentials.user(), credentials.role());
    let attempt = || client.log_in(user, credentials.password(), Some(role));
    let sign = match (attempt(), &credentials.second_factor) {
        (Err(ClientError::Refused(Refusal::MfaRequired)), Some(SecondFactor(sign))) => sign,
        (result, _) => return Ok(result),
    };
    let challenge = match client.login_challenge(user, role) {
        Ok(challenge) => Token::unsigned(challenge),
        Err(error) => return Ok(Err(error)),
    };
    // The same key may approve commands, so it signs nothing but a login here.
    let Some(challenge) = challenge.filter(|it| it.statement().service == Service::Login) else {
        return Ok(Err(ClientError::Unexpected));
    };
    Ok(client.with_approvals(vec![(sign.0)(challenge)?.to_wire()], attempt).0)
}
