//! Requests about a cluster as a whole. They block.

use casemate_aws_wire::UnixSeconds;
use casemate_sdk::admin::Admin;
use casemate_sdk::{Client, Credentials};

/// These requests need no login, so the credentials are never used.
fn anonymous(client: &Client) -> Admin {
    client.admin(Credentials::new("", ""))
}

/// Has a majority confirm the cluster's state. Afterwards, no HSM that lacks an earlier write
/// answers this client's searches. Returns false without such a majority.
pub(crate) fn confirm(client: &Client) -> bool {
    anonymous(client).poll_unconfirmed().is_ok()
}

/// When the cluster was activated, and when its certificate or its CA expires.
pub(crate) fn validity(client: &Client) -> Option<(UnixSeconds, UnixSeconds)> {
    let status = anonymous(client).status().ok()?;
    let ends = [status.certificate_expiry, status.trust_anchor_expiry];
    let end = ends.into_iter().filter(|it| *it > 0).min()?;
    let start = UnixSeconds(status.activated_at.try_into().ok()?);
    Some((start, UnixSeconds(end.try_into().ok()?)))
}
