//! The cryptography of TLS on every port: only what FIPS 140-3 approves (SP 800-52r2).
//!
//! It does not depend on the cluster's mode, because a joining or empty HSM listens before it knows the mode.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider, kx_group};

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        cipher_suites: vec![
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_AES_128_GCM_SHA256,
        ],
        // The hybrid is approved through ML-KEM, whose secret comes first (SP 800-56Cr2 §2).
        kx_groups: vec![kx_group::X25519MLKEM768, kx_group::SECP256R1, kx_group::SECP384R1],
        ..default_provider()
    })
}
