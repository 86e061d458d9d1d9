//! Backups: the whole state as one file, encrypted for the customer's recipients, and its restore onto an empty HSM.
//!
//! ```text
//! file   = header ‖ piece 1 … piece n ‖ end
//! header = cluster, incarnation, index, head, time, certificate, and the file key encrypted for each recipient
//! piece  = AES-256-GCM under the file key, with the header's digest and the piece number as AAD
//!            1: the masking keys     2 … n: the chunks of a snapshot
//! end    = the number of pieces, and the cluster key's signature over everything before
//! ```
//!
//! An increment is a file of the same form under the full backup's key. Its header names the digest of the previous
//! header, and its pieces hold the difference in state ([`crate::state::increment`]).
//!
//! Anyone with a recipient's public key can produce a file that the recipient decrypts, but not one signed by the
//! cluster key. A backup never contains the incarnation root, or what is valid only in that incarnation: logins,
//! session keys and request ids.
//!
//! The recipient's private key stays with the customer. Their software decrypts the file key and encrypts it for one
//! HSM ([`crate::handlers::backup::empty_module::EmptyModule`]), which can therefore read this backup and no other.
//! That HSM reseals every key under a new masking key and incarnation, so the old cluster's secrets unseal nothing in
//! the new one.

pub(crate) mod ancestry;
pub(crate) mod create;
pub(crate) mod drill;
pub(crate) mod empty_module;
pub(crate) mod escrow;
pub(crate) mod restoration;

use casemate_crypto::digest;
use casemate_protocol::Error;
use casemate_protocol::messages::provider::NO_RECIPIENT_SHA256;
use casemate_protocol::messages::{NameRecipients, Recipient};

use crate::commands::Change;
use crate::commands::recipients::check;
use crate::permissions::Action;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;
use crate::state::provider::is_service;

/// Proposes new recipients. `apply` repeats the checks, except for that of the pool key.
pub(crate) fn name(context: &Context<'_>, request: NameRecipients) -> Result<Outcome, Error> {
    // A service cluster's admin is the provider, who may only remove recipients.
    let is_somebody = |it: &Recipient| digest::sha256(&[&it.key]) != NO_RECIPIENT_SHA256;
    if context.reader.this().has_pool_key
        && is_service(context.state)
        && request.recipients.iter().any(is_somebody)
    {
        return Err(Error::RecipientNotNamed);
    }

    let incarnation = context.reader.shared().secrets().incarnation();
    check(context.state, &request, incarnation, context.state.time.max(context.now))?;
    let change = Change::Recipients(Box::new(request));
    Ok(context.propose(Action::NameRecipients, change))
}
