//! Renewal of the cluster certificate.

use prost::Message;

use super::backup::CustomersWord;

/// Installs a new certificate for the cluster's key.
#[derive(Clone, PartialEq, Message)]
pub struct RenewCertificate {
    /// The cluster certificate and its intermediate CAs, as concatenated DER.
    #[prost(bytes = "vec", tag = "1")]
    pub certificate: Vec<u8>,
    /// The new root CA, DER; empty to keep the current one.
    #[prost(bytes = "vec", tag = "2")]
    pub trust_anchor: Vec<u8>,
    /// Stop presenting the certificate issued under the previous root.
    #[prost(bool, tag = "3")]
    pub end_overlap: bool,
    /// A signature over [`crate::statements::certificate_renewal`], under the current root.
    #[prost(message, optional, tag = "4")]
    pub authorization: Option<CustomersWord>,
}
