//! The requests and the rules that both types of custom key store share.

use casemate_aws_wire::{Code, Error, Result};
use casemate_database::{Reads, Transaction};
use casemate_iam::Quota;

use crate::errors::{ensure, invalid_store_state, limit_exceeded, unsupported};
use crate::model::external::ExternalStore;
use crate::model::records::{ConnectionState, KeyCount, Store};
use crate::request::Request;
use crate::wire::{Limit, Marker, Password, Sensitive, Text, Unsupported, enumeration, input};

pub(super) type StoreId = Text<1, 64>;

enumeration! {
    enum StoreType { CloudHsm = "AWS_CLOUDHSM", External = "EXTERNAL_KEY_STORE" }
    enum Connectivity { Public = "PUBLIC_ENDPOINT", Vpc = "VPC_ENDPOINT_SERVICE" }
}

input! {
    struct Named { pub(super) custom_key_store_id: StoreId }
    struct ProxyCredential {
        pub(super) access_key_id: Sensitive,
        pub(super) raw_secret_access_key: Sensitive,
    }
    struct Create {
        pub(super) custom_key_store_name: Text<1, 256>,
        pub(super) custom_key_store_type: Option<StoreType>,
        pub(super) cloud_hsm_cluster_id: Option<Text<19, 24>>,
        pub(super) trust_anchor_certificate: Option<Text<1, 5000>>,
        pub(super) key_store_password: Option<Password>,
        pub(super) xks_proxy_uri_endpoint: Option<Text<10, 128>>,
        pub(super) xks_proxy_uri_path: Option<Text<10, 128>>,
        pub(super) xks_proxy_connectivity: Option<Connectivity>,
        pub(super) xks_proxy_authentication_credential: Option<ProxyCredential>,
        xks_proxy_vpc_endpoint_service_name: Option<Text<0, 64>>,
        xks_proxy_vpc_endpoint_service_owner: Option<Unsupported>,
    }
    struct Update {
        pub(super) custom_key_store_id: StoreId,
        pub(super) new_custom_key_store_name: Option<Text<1, 256>>,
        pub(super) cloud_hsm_cluster_id: Option<Text<19, 24>>,
        pub(super) key_store_password: Option<Password>,
        pub(super) xks_proxy_uri_endpoint: Option<Text<10, 128>>,
        pub(super) xks_proxy_uri_path: Option<Text<10, 128>>,
        xks_proxy_connectivity: Option<Connectivity>,
        pub(super) xks_proxy_authentication_credential: Option<ProxyCredential>,
        xks_proxy_vpc_endpoint_service_name: Option<Text<0, 64>>,
        xks_proxy_vpc_endpoint_service_owner: Option<Unsupported>,
    }
    struct Describe {
        pub(super) custom_key_store_id: Option<StoreId>,
        pub(super) custom_key_store_name: Option<Text<1, 256>>,
        pub(super) marker: Marker,
        pub(super) limit: Limit,
    }
}

/// Which groups of members a request has, in order to check them against the store's type.
struct Given<'a> {
    cluster: bool,
    proxy: bool,
    connectivity: Option<Connectivity>,
    /// The name of a VPC endpoint service. An empty name counts as absent.
    vpc_service: &'a str,
}

impl Given<'_> {
    fn check(&self, kind: StoreType) -> Result<()> {
        let (is_foreign, members) = match kind {
            StoreType::CloudHsm => {
                (self.proxy || self.connectivity.is_some(), "XksProxy parameters")
            }
            StoreType::External => {
                (self.cluster, "CloudHsmClusterId, TrustAnchorCertificate and KeyStorePassword")
            }
        };
        ensure(!is_foreign, || {
            Error::validation(format!("{members} are not valid for a key store of type {kind}."))
        })?;
        ensure(self.connectivity != Some(Connectivity::Vpc) && self.vpc_service.is_empty(), || {
            unsupported(
                "VPC endpoint services are not supported. Use PUBLIC_ENDPOINT: the operator can \
                 give an endpoint a private address.",
            )
        })
    }
}

impl Create {
    /// Refuses the members that a store of this type does not have.
    pub(super) fn check_type(&self, kind: StoreType) -> Result<()> {
        let given = Given {
            cluster: self.cloud_hsm_cluster_id.is_some()
                || self.trust_anchor_certificate.is_some()
                || self.key_store_password.is_some(),
            proxy: self.xks_proxy_uri_endpoint.is_some()
                || self.xks_proxy_uri_path.is_some()
                || self.xks_proxy_authentication_credential.is_some(),
            connectivity: self.xks_proxy_connectivity,
            vpc_service: self.xks_proxy_vpc_endpoint_service_name.as_deref().unwrap_or_default(),
        };
        given.check(kind)
    }
}

impl Update {
    pub(super) const fn changes_proxy(&self) -> bool {
        self.xks_proxy_uri_endpoint.is_some()
            || self.xks_proxy_uri_path.is_some()
            || self.xks_proxy_authentication_credential.is_some()
    }

    /// Refuses the members that a store of this type does not have.
    pub(super) fn check_type(&self, kind: StoreType) -> Result<()> {
        let given = Given {
            cluster: self.cloud_hsm_cluster_id.is_some() || self.key_store_password.is_some(),
            proxy: self.changes_proxy(),
            connectivity: self.xks_proxy_connectivity,
            vpc_service: self.xks_proxy_vpc_endpoint_service_name.as_deref().unwrap_or_default(),
        };
        given.check(kind)
    }
}

pub(super) fn store_not_found(name: &str) -> Error {
    Error::new(
        Code::CustomKeyStoreNotFoundException,
        format!("Custom key store {name} is not found."),
    )
}

pub(super) fn require_state(
    id: &str,
    state: ConnectionState,
    allowed: &[ConnectionState],
) -> Result<()> {
    ensure(allowed.contains(&state), || {
        invalid_store_state(format!("Custom key store {id} is {state}."))
    })
}

/// Checks that no other store of either type has this name, and that a new store fits the account's
/// quota.
pub(super) async fn check_name_and_quota(
    request: &Request<'_>,
    tx: &mut Transaction,
    id: &str,
    name: &str,
) -> Result<()> {
    let scope = request.scope();
    let mut others = Vec::new();
    others.extend(tx.list::<Store>(&scope).await?.into_iter().map(|it| (it.id, it.name)));
    others.extend(tx.list::<ExternalStore>(&scope).await?.into_iter().map(|it| (it.id, it.name)));

    let is_new = others.iter().all(|(other, _)| other != id);
    ensure(others.iter().all(|(other, taken)| other == id || taken != name), || {
        let message = "Another custom key store has this name.";
        Error::new(Code::CustomKeyStoreNameInUseException, message)
    })?;

    let quota =
        request.call.caller.quota(Quota::CustomKeyStores, request.kms.quotas.custom_key_stores);
    ensure(!is_new || others.len() < quota, || {
        limit_exceeded(format!("An account has at most {quota} custom key stores in a region."))
    })
}

pub(super) async fn check_no_keys(tx: &mut Transaction, id: &str) -> Result<()> {
    ensure(tx.get::<KeyCount>(id).await?.is_none_or(|count| count.keys == 0), || {
        Error::new(Code::CustomKeyStoreHasCMKsException, "The custom key store contains KMS keys.")
    })
}

/// Starts a transaction on the key store of either type that has this id.
pub(super) async fn begin(request: &Request<'_>, id: &str) -> Result<Transaction> {
    let reads = Reads::default();
    let scope = request.scope();
    let reads = reads.record::<Store>(id).list::<Store>(&scope);
    let reads = reads.record::<ExternalStore>(id).list::<ExternalStore>(&scope);
    request.begin(request.account(), reads.record::<KeyCount>(id)).await
}
