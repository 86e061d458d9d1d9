//! CNG's padding schemes as mechanisms.

use casemate_sdk::{Hash, Mechanism, MechanismType, Oaep, Parameters};

use crate::error::{Nte, Result, ensure};

pub(crate) enum Padding {
    None,
    /// Without a hash name, a signature has no DigestInfo, as in TLS 1.0.
    Pkcs1(Option<String>),
    Pss {
        hash: String,
        salt_len: u32,
    },
    Oaep {
        hash: String,
        label: Vec<u8>,
    },
}

/// Returns the hash and its PKCS#1 v1.5 signature mechanism.
fn parse_hash(name: &str) -> Result<(Hash, MechanismType)> {
    Ok(match name {
        "SHA1" => (Hash::Sha1, MechanismType::Sha1RsaPkcs),
        "SHA256" => (Hash::Sha256, MechanismType::Sha256RsaPkcs),
        "SHA384" => (Hash::Sha384, MechanismType::Sha384RsaPkcs),
        "SHA512" => (Hash::Sha512, MechanismType::Sha512RsaPkcs),
        _ => return Err(Nte::NotSupported.into()),
    })
}

impl Padding {
    pub(crate) fn for_signature(self, digest: &[u8]) -> Result<Mechanism> {
        let (hash, mechanism) = match self {
            Self::Pkcs1(None) => return Ok(MechanismType::RsaPkcs.into()),
            Self::Pkcs1(Some(name)) => parse_hash(&name).map(|(hash, kind)| (hash, kind.into()))?,
            Self::Pss { hash, salt_len } => {
                let (hash, _) = parse_hash(&hash)?;
                let pss = Parameters::Pss { hash, mgf: hash, salt_len: salt_len.into() };
                (hash, Mechanism::new(MechanismType::RsaPkcsPss, pss))
            }
            Self::None | Self::Oaep { .. } => return Err(Nte::InvalidParameter.into()),
        };
        ensure(digest.len() == hash.output_bytes(), Nte::InvalidParameter)?;
        Ok(mechanism)
    }

    pub(crate) fn for_encryption(self) -> Result<Mechanism> {
        match self {
            Self::None => Ok(MechanismType::RsaX509.into()),
            Self::Pkcs1(_) => Ok(MechanismType::RsaPkcs.into()),
            Self::Oaep { hash, label } => {
                let (hash, _) = parse_hash(&hash)?;
                let oaep = Parameters::Oaep(Oaep { hash, mgf: hash, label });
                Ok(Mechanism::new(MechanismType::RsaPkcsOaep, oaep))
            }
            Self::Pss { .. } => Err(Nte::BadFlags.into()),
        }
    }
}
