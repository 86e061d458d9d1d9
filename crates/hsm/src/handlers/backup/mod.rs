//! Backups: the whole state as one sealed file for recipients that the customer named, and how a module without a cluster takes it in.
//!
//! ```text
//! file   = header ‖ piece 1 … piece n ‖ end
//! header = cluster, incarnation, index, head, time, certificate, and the file's key sealed for each recipient
//! piece  = AES-256-GCM (file's key; digest of the header and number of the piece are bound to it)
//!            1: the masking keys     2 … n: the chunks of a snapshot
//! end    = how many pieces, and the signature of the cluster's key on all that stands before
//! ```
//!
//! An increment is a file of the same form under the full backup's key. Its header names the digest of the previous header, and its pieces
//! hold the difference in state ([`crate::state::increment`]).
//!
//! Whoever knows a recipient's public key can make a file that he opens, but not one that the cluster's key signed. The root of the
//! incarnation is never in it, and neither is what hangs on it: log-ins, session keys, request ids.
//!
//! The recipient's private key stays with the customer. His software takes the file's key out of the header and seals it for one module
//! ([`crate::handlers::backup::empty_module::EmptyModule`]), which so gets this file and no other. That module seals every key anew, under a masking key and an incarnation of its
//! own: what opens the old cluster's disks opens nothing of the new one.

pub(crate) mod create;
pub(crate) mod drill;
pub(crate) mod empty_module;
pub(crate) mod escrow;
pub(crate) mod restoration;

use casemate_protocol::Error;
use casemate_protocol::messages::NameRecipients;

use crate::commands::Change;
use crate::commands::recipients::check;
use crate::permissions::Action;
use crate::runtime::context::Context;
use crate::runtime::outcome::Outcome;

/// Proposes to name recipients: the early check is a courtesy, `apply` checks the same.
pub(crate) fn name(context: &Context<'_>, request: NameRecipients) -> Result<Outcome, Error> {
    let incarnation = context.reader.shared().secrets().incarnation();
    check(context.state, &request, incarnation, context.state.time.max(context.now))?;
    let change = Change::Recipients(Box::new(request));
    Ok(context.propose(Action::NameRecipients, change))
}
