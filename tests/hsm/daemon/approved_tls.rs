//! Every port negotiates only approved cipher suites and key exchanges.

use std::sync::Arc;

use casemate_sdk::admin::backup::RecoveryKey;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, kx_group};
use rustls::{
    AlertDescription, CipherSuite, ClientConfig, ClientConnection, NamedGroup, RootCertStore,
};

use crate::daemon::provider::Installation;

/// Returns what the server chooses from an offer, or `None` if it refuses all of it.
fn choice(address: &str, offer: CryptoProvider) -> Option<(CipherSuite, NamedGroup)> {
    let config = ClientConfig::builder_with_provider(Arc::new(offer))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    let mut session = ClientConnection::new(Arc::new(config), "hsm".try_into().unwrap()).unwrap();
    // The client trusts nobody, so the handshake ends at the certificate, after the choice.
    let error = session.complete_io(&mut casemate_raw_client::tcp(address).unwrap()).unwrap_err();
    match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(rustls::Error::AlertReceived(AlertDescription::HandshakeFailure)) => None,
        Some(rustls::Error::InvalidCertificate(_)) => Some((
            session.negotiated_cipher_suite().unwrap().suite(),
            session.negotiated_key_exchange_group().unwrap().name(),
        )),
        _ => panic!("{address}: {error}"),
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn every_port_negotiates_only_approved_tls() {
    let installation = Installation::new();
    let bootstrap = "peer_listen = '{ip}:2224'\ncreate = { fips_mode = true }";
    let hsm = installation.bound_cluster(bootstrap, &RecoveryKey::generate().unwrap());
    let empty = installation.launch(2, "restore = true");
    let ports = ["2223", "2224", "2225"].map(|port| hsm.address.replace("2223", port));
    let suites = |cipher_suites| CryptoProvider { cipher_suites, ..default_provider() };
    let groups = |kx_groups| CryptoProvider { kx_groups, ..default_provider() };
    let (chacha, aes) =
        (cipher_suite::TLS13_CHACHA20_POLY1305_SHA256, cipher_suite::TLS13_AES_128_GCM_SHA256);
    let (aes_256, hybrid) = (CipherSuite::TLS13_AES_256_GCM_SHA384, NamedGroup::X25519MLKEM768);
    for address in ports.iter().chain([&empty.address]) {
        for (offer, expected) in [
            // What every released client and HSM offers.
            (default_provider(), Some((aes_256, hybrid))),
            (suites(vec![chacha]), None),
            (suites(vec![chacha, aes]), Some((aes.suite(), hybrid))),
            (groups(vec![kx_group::X25519]), None),
            (
                groups(vec![kx_group::X25519, kx_group::SECP256R1]),
                Some((aes_256, NamedGroup::secp256r1)),
            ),
        ] {
            assert_eq!(choice(address, offer), expected, "{address}");
        }
    }
}
