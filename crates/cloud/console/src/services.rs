//! What the console needs from the front end that serves it.

use casemate_aws_wire::{Region, Result};
use casemate_iam::policy::ActionScope;
use casemate_iam::{Call, CallLog, Federation, Reply};

/// A combination of key spec and key usage that KMS offers.
#[derive(Clone)]
pub struct KeyType {
    /// The API's name for the `KeySpec`.
    pub spec: &'static str,
    /// The API's name for the `KeyUsage`.
    pub usage: &'static str,
    /// The length of a generated secret key, or `None` for a key pair.
    pub secret_bytes: Option<usize>,
    /// The cryptographic operations that such a key supports, as policies and grants name them.
    pub operations: Vec<&'static str>,
}

/// The console's only access to the cloud's services.
pub trait Services: Send + Sync {
    /// Makes a call with the API's authorization, rate limits and event log.
    fn call<'a>(&'a self, service: &'static str, call: &'a Call<'a>) -> Reply<'a>;

    /// Fails while the front end refuses calls.
    fn check_health(&self) -> Result<()>;

    /// Where sign-ins are recorded.
    fn events(&self) -> &CallLog;

    /// The service that signs people in through an OpenID Connect issuer.
    fn federation(&self) -> &Federation;

    /// The regions that the installation serves. An empty list means that it serves any region.
    fn regions(&self) -> &[Region];

    /// The root of the API's TLS certificate in PEM, if the front end has it.
    fn certificate_authority(&self) -> Option<String>;

    /// Every type of key, grouped by usage. The default comes first.
    fn key_types(&self) -> &[KeyType];

    /// The resources to which each known action applies. The console uses them to warn about
    /// policies that do not work as written.
    fn action_scopes(&self) -> &[ActionScope];
}
