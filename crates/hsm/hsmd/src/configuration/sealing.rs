//! The keys `sealing` and `previous_sealing`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use casemate_device_key::KeyUri;
use serde::{Deserialize, Deserializer, de};

use super::Configuration;

/// How the HSM's secrets are protected on disk. The empty braces make serde reject extra keys.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", tag = "provider")]
pub(crate) enum Sealing {
    /// File permissions only: a stolen disk reveals them.
    File {},
    /// Encrypted under a passphrase from a file, such as a systemd credential or a pipe. `rounds` are PBKDF2's
    /// iterations.
    Passphrase { file: PathBuf, rounds: Option<u32> },
    /// Encrypted under a passphrase that systemd unseals with the TPM, if the PCR values match.
    Tpm { credential: Option<String> },
    /// Encrypted under a key that the TPM or the SEV-SNP processor derives from the measured boot.
    Measured { device: Option<PathBuf> },
    /// Encrypted under a key that a PKCS#11 device decrypts at each start.
    Pkcs11(Box<Device>),
}

impl Default for Sealing {
    fn default() -> Self {
        Self::File {}
    }
}

/// A key in a PKCS#11 device.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Device {
    /// The path of the vendor's library.
    pub(crate) module: String,
    #[serde(deserialize_with = "key_uri")]
    pub(crate) key: KeyUri,
    /// Absent for a token that needs no login.
    pub(crate) pin_file: Option<PathBuf>,
    /// Variables for the library, in addition to the daemon's.
    #[serde(default)]
    pub(crate) environment: BTreeMap<String, String>,
    /// Bounds the helper's whole life.
    #[serde(default = "default_timeout_seconds")]
    pub(crate) timeout_seconds: u64,
}

/// A move between two devices must fit into the unit's start timeout of 120 s.
const fn default_timeout_seconds() -> u64 {
    50
}

fn key_uri<'de, D: Deserializer<'de>>(deserializer: D) -> Result<KeyUri, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
}

/// Each key, whether it is valid, and what it must be.
pub(super) fn rules(configuration: &Configuration) -> [(&'static str, bool, &'static str); 3] {
    let Configuration { sealing, previous_sealing, standby, .. } = configuration;
    let is_in_range = |sealing: &Sealing| match sealing {
        Sealing::Pkcs11(device) => (1..=600).contains(&device.timeout_seconds),
        _ => true,
    };
    let is_stretched = match sealing {
        Sealing::Passphrase { rounds: Some(rounds), .. } => (1_000..=100_000_000).contains(rounds),
        _ => true,
    };
    [
        ("sealing.rounds", is_stretched, "1000 to 100000000"),
        ("timeout_seconds", previous_sealing.iter().chain([sealing]).all(is_in_range), "1 to 600"),
        (
            "previous_sealing",
            previous_sealing.is_none() || standby.is_none(),
            "absent on a pool host: drain the host before you change `sealing`",
        ),
    ]
}
