//! The checks of a CloudHSM key store that only the console gets. As at AWS, the API stores any
//! password, and keeps a store `CONNECTED` after its cluster is gone.

use casemate_aws_wire::{Error, Result};
use casemate_database::Record as _;
use casemate_sdk::{Credentials, Refusal};

use super::store_requests::{require_state, store_not_found};
use crate::hsm::Clusters;
use crate::model::records::{ConnectionState, Store};
use crate::request::Request;
use crate::wire::Password;

/// Returns the `ConnectionErrorCode` that connecting would give, if the store's cluster is deleted
/// or has no active HSM.
pub(super) async fn outage(request: &Request<'_>, store: &Store) -> Result<Option<&'static str>> {
    let Store { account, region, cluster_id, .. } = store.clone();
    let describe = move |clusters: &dyn Clusters| clusters.describe(&account, &region, &cluster_id);
    Ok(match request.kms.hsms.control_plane(describe).await? {
        None => Some("CLUSTER_NOT_FOUND"),
        Some(cluster) => (cluster.active_zones == 0).then_some("INSUFFICIENT_CLOUDHSM_HSMS"),
    })
}

/// Fails unless `kmsuser` can log in with `password`. KMS has replaced the password that the
/// customer knows, so storing a wrong one would destroy the only copy of the right one.
pub(super) async fn try_password(
    request: &Request<'_>,
    id: &str,
    password: &Password,
) -> Result<()> {
    let store = request.kms.database.get::<Store>(id).await?;
    let store = store.filter(|it| it.scope() == request.scope());
    let store = store.ok_or_else(|| store_not_found(id))?;
    require_state(id, store.state, &[ConnectionState::Disconnected])?;

    let credentials = Credentials::new("kmsuser", password.0.as_str());
    let log_in = move |clusters: &dyn Clusters| {
        let client = clusters.attach(&store.id, &store.cluster_id)?;
        client.login(&credentials).and_then(|()| client.logout()).map_err(|it| refusal(&it))
    };
    request.kms.hsms.control_plane(log_in).await
}

fn refusal(error: &casemate_sdk::Error) -> Error {
    let cause = match error.refusal() {
        Some(Refusal::PasswordIncorrect | Refusal::PasswordLength) => "it is wrong".into(),
        _ => error.to_string(),
    };
    Error::validation(format!(
        "KMS keeps its stored password, because kmsuser cannot log in with this one: {cause}."
    ))
}
