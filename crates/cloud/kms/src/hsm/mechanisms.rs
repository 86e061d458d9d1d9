//! The PKCS#11 mechanism behind each KMS algorithm.

use casemate_aws_wire::Result;
use casemate_sdk::{Hash, Mechanism, MechanismType as M, Oaep, Parameters};

use crate::errors::unsupported;
use crate::model::algorithms::{Algorithm, WrappingAlgorithm};

/// The mechanism for `algorithm`. Fails for algorithms that are unsupported, or need parameters
/// from the request.
pub(crate) fn of(algorithm: Algorithm) -> Result<Mechanism> {
    let pss = |hash, salt_len| Parameters::Pss { hash, mgf: hash, salt_len };
    Ok(match algorithm {
        Algorithm::OaepSha1 => Mechanism::rsa_oaep(Hash::Sha1),
        Algorithm::OaepSha256 => Mechanism::rsa_oaep(Hash::Sha256),
        Algorithm::Pkcs256 => M::Sha256RsaPkcs.into(),
        Algorithm::Pkcs384 => M::Sha384RsaPkcs.into(),
        Algorithm::Pkcs512 => M::Sha512RsaPkcs.into(),
        Algorithm::Pss256 => Mechanism::new(M::Sha256RsaPkcsPss, pss(Hash::Sha256, 32)),
        Algorithm::Pss384 => Mechanism::new(M::Sha384RsaPkcsPss, pss(Hash::Sha384, 48)),
        Algorithm::Pss512 => Mechanism::new(M::Sha512RsaPkcsPss, pss(Hash::Sha512, 64)),
        Algorithm::Ecdsa256 => M::EcdsaSha256.into(),
        Algorithm::Ecdsa384 => M::EcdsaSha384.into(),
        Algorithm::Ecdsa512 => M::EcdsaSha512.into(),
        Algorithm::Ed25519 => M::Eddsa.into(),
        Algorithm::Ed25519ph => {
            Mechanism::new(M::Eddsa, Parameters::Eddsa { prehash: true, context: Vec::new() })
        }
        Algorithm::MlDsa => M::MlDsa.into(),
        Algorithm::MlKem => M::MlKem.into(),
        Algorithm::Hmac224 => M::Sha224Hmac.into(),
        Algorithm::Hmac256 => M::Sha256Hmac.into(),
        Algorithm::Hmac384 => M::Sha384Hmac.into(),
        Algorithm::Hmac512 => M::Sha512Hmac.into(),
        Algorithm::Symmetric | Algorithm::Ecdh | Algorithm::Sm2Pke | Algorithm::Sm2Dsa => {
            return Err(unsupported(format!("{algorithm} is not supported for this operation.")));
        }
    })
}

pub(crate) fn unwrapping(algorithm: WrappingAlgorithm) -> Result<Mechanism> {
    let rsa_aes = |hash| {
        let oaep = Oaep { hash, mgf: hash, label: Vec::new() };
        Mechanism::new(M::RsaAesKeyWrap, Parameters::RsaAes { aes_bits: 256, oaep })
    };
    match algorithm {
        WrappingAlgorithm::OaepSha1 => of(Algorithm::OaepSha1),
        WrappingAlgorithm::OaepSha256 => of(Algorithm::OaepSha256),
        WrappingAlgorithm::RsaAesSha1 => Ok(rsa_aes(Hash::Sha1)),
        WrappingAlgorithm::RsaAesSha256 => Ok(rsa_aes(Hash::Sha256)),
        WrappingAlgorithm::Pkcs1 | WrappingAlgorithm::Sm2Pke => {
            Err(unsupported(format!("The wrapping algorithm {algorithm} is not supported.")))
        }
    }
}
