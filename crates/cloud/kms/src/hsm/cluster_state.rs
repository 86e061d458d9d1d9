//! Requests about the state of a whole cluster. These functions block.

use casemate_aws_wire::UnixSeconds;
use casemate_sdk::admin::Admin;
use casemate_sdk::{Client, Credentials};

/// These requests need no login, so the credentials are never used.
fn anonymous(client: &Client) -> Admin {
    client.admin(Credentials::new("", ""))
}

/// Asks a majority of the HSMs to confirm the cluster's state, and returns false if none does.
///
/// After a confirmation, this client's searches are answered only by HSMs that have all earlier
/// writes.
pub(crate) fn confirm(client: &Client) -> bool {
    anonymous(client).poll_unconfirmed().is_ok()
}

/// Returns when the cluster was activated, and the earlier expiry of its certificate and its CA.
pub(crate) fn validity(client: &Client) -> Option<(UnixSeconds, UnixSeconds)> {
    let status = anonymous(client).status().ok()?;
    let ends = [status.certificate_expiry, status.trust_anchor_expiry];
    let end = ends.into_iter().filter(|it| *it > 0).min()?;
    let start = UnixSeconds(status.activated_at.try_into().ok()?);
    Some((start, UnixSeconds(end.try_into().ok()?)))
}
