//! What a provider passes on to the first HSM of a cluster under attested custody.

use casemate_evidence::SignedList;
use casemate_protocol::messages::Custody;

use crate::admin::custody::{SignedAcceptList, certificates_in};

/// Whether a PEM text is meant as an accept list, and not as a certificate.
#[must_use]
pub fn is_accept_list(pem: &str) -> bool {
    pem.contains(&format!("-----BEGIN {}-----", SignedList::PEM_LABEL))
}

/// Returns the terms of a new cluster, from the customer's signed list and root CA.
///
/// # Errors
/// Why the first HSM would refuse them.
pub fn first_custody(accept_list_pem: &str, trust_anchor_pem: &str) -> Result<Custody, String> {
    let list = SignedAcceptList::from_pem(accept_list_pem).map_err(|error| error.to_string())?;
    let anchors = certificates_in(trust_anchor_pem);
    let trust_anchor = list.anchor_among(&anchors).map_err(|error| error.to_string())?.to_vec();
    Ok(Custody { trust_anchor, accept_list: list.encode(), cluster_key_sha256: Vec::new() })
}
