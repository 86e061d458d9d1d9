//! Writes a Java trust store with the local cloud's CA. It uses the JKS format, which every JDK
//! reads without a password.

use std::path::Path;

use casemate_crypto::digest::{self, Hash};
use casemate_installation::error::{Context as _, Result};

/// Where distributions keep the system's root certificates. Java uses only one trust store, so ours
/// includes these roots; otherwise a build could no longer download its dependencies.
const SYSTEM_ROOTS: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];
/// The magic number, and version 2.
const HEADER: [u8; 8] = [0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2];
const TRUSTED_CERTIFICATE: u32 = 2;

fn encode(certificates: &[Vec<u8>]) -> Result<Vec<u8>> {
    let mut store = [&HEADER[..], &u32::try_from(certificates.len())?.to_be_bytes()].concat();
    for (index, der) in certificates.iter().enumerate() {
        let alias = format!("root-{index}");
        let parts: [&[u8]; 7] = [
            &TRUSTED_CERTIFICATE.to_be_bytes(),
            &u16::try_from(alias.len())?.to_be_bytes(),
            alias.as_bytes(),
            &0_u64.to_be_bytes(),
            b"\0\x05X.509",
            &u32::try_from(der.len())?.to_be_bytes(),
            der,
        ];
        store.extend(parts.concat());
    }

    // The checksum uses Java's customary password, in case a program supplies that.
    let password: Vec<u8> = "changeit".encode_utf16().flat_map(u16::to_be_bytes).collect();
    let checksum = digest::hash(Hash::Sha1, &[&password[..], b"Mighty Aphrodite", &store].concat());
    Ok([&store[..], checksum.as_ref()].concat())
}

pub(super) fn write(file: &Path, ca: &Path) -> Result<()> {
    let mut certificates = casemate_keyfile::read_certificates(ca)?;
    let system =
        SYSTEM_ROOTS.iter().find_map(|it| casemate_keyfile::read_certificates(Path::new(it)).ok());
    certificates.extend(system.unwrap_or_default());
    std::fs::write(file, encode(&certificates)?).context(file.display())
}
