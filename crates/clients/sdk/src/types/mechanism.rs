//! An algorithm with its parameters.

use std::fmt;

use casemate_protocol::messages::{MechanismUse, Parameter};

use super::parameters::{Oaep, Parameters};
use crate::{Hash, MechanismType};

/// An algorithm with its parameters. A [`MechanismType`] that takes none can be passed instead.
#[derive(Clone, PartialEq)]
pub struct Mechanism {
    kind: MechanismType,
    pub(crate) parameter: Option<Parameter>,
}

impl Mechanism {
    /// The length of a GCM IV that the HSM generates (SP 800-38D §8.2.2).
    pub const GENERATED_IV_LEN: usize = 12;

    /// Combines an algorithm and parameters. The HSM rejects a combination that does not fit.
    #[must_use]
    pub fn new(kind: MechanismType, parameters: Parameters) -> Self {
        Self { kind, parameter: parameters.into_wire() }
    }

    /// AES-GCM encryption with a 128-bit tag and an IV that the HSM generates.
    #[must_use]
    pub fn aes_gcm(aad: &[u8]) -> Self {
        Self::aes_gcm_with_iv(&[], aad)
    }

    /// AES-GCM with a 128-bit tag and a given IV. Never encrypt twice with the same key and IV.
    #[must_use]
    pub fn aes_gcm_with_iv(iv: &[u8], aad: &[u8]) -> Self {
        let parameters = Parameters::Gcm { iv: iv.to_vec(), aad: aad.to_vec(), tag_bits: 128 };
        Self::new(MechanismType::AesGcm, parameters)
    }

    /// AES-256-GCM under a key that the HSM derives for each message. There is no IV to manage and
    /// no limit on the number of messages. The output is 61 bytes longer than the input.
    #[must_use]
    pub fn envelope(aad: &[u8]) -> Self {
        Self::new(MechanismType::AesEnvelope, Parameters::Envelope { aad: aad.to_vec() })
    }

    /// RSA-OAEP with the same hash for MGF1, and no label.
    #[must_use]
    pub fn rsa_oaep(hash: Hash) -> Self {
        let oaep = Oaep { hash, mgf: hash, label: Vec::new() };
        Self::new(MechanismType::RsaPkcsOaep, Parameters::Oaep(oaep))
    }

    /// The algorithm.
    #[must_use]
    pub const fn kind(&self) -> MechanismType {
        self.kind
    }

    /// The hash that the client applies to a message before the HSM signs it.
    pub(crate) fn prehash(&self) -> Option<Hash> {
        match &self.parameter {
            Some(Parameter::Eddsa(eddsa)) if eddsa.prehashed => Some(Hash::Sha512),
            _ => self.kind.client_hash(),
        }
    }

    pub(crate) fn into_wire(self) -> MechanismUse {
        MechanismUse { mechanism: self.kind.number(), parameter: self.parameter }
    }
}

impl From<MechanismType> for Mechanism {
    fn from(kind: MechanismType) -> Self {
        Self { kind, parameter: None }
    }
}

impl From<&Self> for Mechanism {
    fn from(mechanism: &Self) -> Self {
        mechanism.clone()
    }
}

impl fmt::Debug for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.row().name)
    }
}
