//! `InitializeCluster`. The HSM checks the certificates again, but only later. Checking them here
//! too lets the call itself report an error.
//!
//! Under attested custody the customer calls the operation twice. The first call brings the trust
//! anchor and the accept list, which the first HSM needs before it generates the cluster key.

use casemate_aws_wire::{Error, Hidden, Output, Result, validate};
use casemate_iam::Call;
use casemate_sdk::provider::{first_custody, is_accept_list};
use casemate_x509::{Algorithms, CERTIFICATES_MAX, PathValidator, Validity, from_pem, parse_all};
use serde_json::json;
use x509_parser::prelude::{FromDer as _, X509CertificationRequest, parse_x509_pem};

use super::CloudHsm;
use super::access::{NO_TAGS, modify, owned};
use super::clusters::require_not_deleted;
use super::input::{invalid, require_state};
use super::output::Shape;
use crate::model::{Cluster, ClusterState, Custody, HsmState};

// The PEM members are kept out of the call's event, because a customer may paste a file that
// includes the CA's private key.
casemate_aws_wire::input! {
    struct Initialize {
        cluster_id: String,
        signed_cert: Hidden<String>,
        trust_anchor: Hidden<String>,
    }
}

/// The most characters that a signed accept list in PEM may have.
const ACCEPT_LIST_MAX: usize = 100_000;

/// Stores the accept list of an attested cluster that has no HSMs. If the cluster has a backup, the
/// list only selects the host on which the backup is offered for restoring.
fn set_first_list(cluster: &mut Cluster, request: &Initialize) -> Result<()> {
    require_not_deleted(cluster)?;
    if cluster.custody != Custody::Attested {
        return Err(invalid(
            "SignedCert is an accept list, but the cluster is not under attested custody.",
        ));
    }
    if !cluster.hsms.is_empty() {
        return Err(invalid(
            "A cluster with HSMs takes a new list from `casemate cluster accept-list set FILE`.",
        ));
    }

    validate::length("SignedCert", request.signed_cert.0.len(), 0..=ACCEPT_LIST_MAX)?;
    bundle("TrustAnchor", &request.trust_anchor.0)?;
    let terms = first_custody(&request.signed_cert.0, &request.trust_anchor.0);
    let terms =
        terms.map_err(|cause| invalid(format!("The accept list cannot be used: {cause}.")))?;
    cluster.attestation = Some((&terms).into());
    Ok(())
}

fn pending_csr(cluster: &Cluster) -> Result<&str> {
    require_state(&cluster.id, cluster.state, &[ClusterState::Uninitialized])?;
    let has_hsm = cluster.hsms.iter().any(|hsm| hsm.state == HsmState::Active);
    let csr = cluster.certificates.cluster_csr.as_deref().filter(|_| has_hsm);
    csr.ok_or_else(|| invalid("The cluster has no active HSM. Create one and sign its CSR."))
}

fn bundle(member: &str, pem: &str) -> Result<Vec<u8>> {
    validate::length(member, pem.len(), 0..=20_000)?;
    from_pem(pem)
        .filter(|der| parse_all(der).is_some_and(|all| all.len() <= CERTIFICATES_MAX))
        .ok_or_else(|| {
            invalid(format!("{member} must be 1 to {CERTIFICATES_MAX} certificates in PEM."))
        })
}

/// Returns the verified chain, cluster certificate first, and its root, both in PEM.
fn verify(request: &Initialize, csr: &str, now: Validity) -> Result<(String, String)> {
    let (_, csr) = parse_x509_pem(csr.as_bytes()).map_err(Error::internal)?;
    let (_, csr) = X509CertificationRequest::from_der(&csr.contents).map_err(Error::internal)?;
    let csr = csr.certification_request_info;
    let name =
        csr.subject.iter_common_name().find_map(|name| name.as_str().ok()).unwrap_or_default();

    let signed = bundle("SignedCert", &request.signed_cert.0)?;
    let trusted = bundle("TrustAnchor", &request.trust_anchor.0)?;
    let algorithms = Algorithms::All;
    let (anchors, mut others): (Vec<_>, Vec<_>) =
        parse_all(&trusted).into_iter().flatten().partition(|ca| ca.is_root(algorithms));
    if anchors.is_empty() {
        return Err(invalid("TrustAnchor must be a self-signed CA certificate."));
    }

    others.extend(parse_all(&signed).into_iter().flatten());
    let subject = others.iter().find(|it| it.spki() == csr.subject_pki.raw);
    let subject =
        subject.ok_or_else(|| invalid("SignedCert was not issued for this cluster's CSR."))?;
    if !subject.common_names().any(|other| other == name) {
        return Err(invalid(format!("SignedCert must keep the CSR's common name, {name}.")));
    }

    let path = PathValidator { anchors: &anchors, intermediates: &others, algorithms }
        .validate(subject, now)
        .map_err(|error| invalid(format!("SignedCert {error}.")))?;
    path.anchor
        .check_validity(now)
        .map_err(|error| invalid(format!("TrustAnchor {error}.")))?;

    let pem = |der: &[u8]| casemate_keyfile::certificates_to_pem(&[der.to_vec()]);
    Ok((path.chain.iter().map(|it| pem(it.der())).collect(), pem(path.anchor.der())))
}

impl CloudHsm {
    pub(super) async fn initialize_cluster(
        &self,
        call: &Call<'_>,
        request: Initialize,
    ) -> Result<Output> {
        let id = &request.cluster_id;
        if is_accept_list(&request.signed_cert.0) {
            let change = |cluster: &mut Cluster| {
                set_first_list(cluster, &request)?;
                let message = "The accept list is stored. Create the first HSM.";
                Ok(Shape::new(json!({ "State": cluster.state, "StateMessage": message })))
            };
            return modify(&self.database, call, id, NO_TAGS, change).await;
        }

        let checked: Cluster = owned(call, id, self.database.get(id).await?, NO_TAGS)?;
        let now = Validity::at(call.origin.time.seconds().0.unsigned_abs());
        let (chain, anchor) = verify(&request, pending_csr(&checked)?, now)?;
        if checked.attested_terms().is_some_and(|it| Some(it.trust_anchor) != from_pem(&anchor)) {
            return Err(invalid("TrustAnchor must be the one that came with the accept list."));
        }

        let change = |cluster: &mut Cluster| {
            if pending_csr(cluster)? != pending_csr(&checked)? {
                return Err(invalid("The cluster's CSR has changed. Sign the new one."));
            }
            cluster.certificates.cluster_certificate = Some(chain);
            cluster.trust_anchor = Some(anchor);
            cluster.state = ClusterState::InitializeInProgress;
            cluster.state_message = "The cluster certificate is being installed.".into();
            Ok(Shape::new(json!({ "State": cluster.state, "StateMessage": cluster.state_message })))
        };
        modify(&self.database, call, id, NO_TAGS, change).await
    }
}
