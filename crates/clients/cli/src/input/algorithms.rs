//! The names of hash functions that signing and wrapping share.

use casemate_sdk::Hash;
use clap::ValueEnum;

use crate::error::{Result, usage};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum HashName {
    Sha1,
    #[value(alias = "sha2-224")]
    Sha224,
    #[value(alias = "sha2-256")]
    Sha256,
    #[value(alias = "sha2-384")]
    Sha384,
    #[value(alias = "sha2-512")]
    Sha512,
    /// For ML-DSA only
    Shake256,
}

impl HashName {
    pub(crate) fn hash(self) -> Result<Hash> {
        Ok(match self {
            Self::Sha1 => Hash::Sha1,
            Self::Sha224 => Hash::Sha224,
            Self::Sha256 => Hash::Sha256,
            Self::Sha384 => Hash::Sha384,
            Self::Sha512 => Hash::Sha512,
            Self::Shake256 => return Err(usage("shake256 is for ml-dsa only")),
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum MgfName {
    Mgf1Sha1,
    Mgf1Sha224,
    Mgf1Sha256,
    Mgf1Sha384,
    Mgf1Sha512,
}

impl MgfName {
    pub(crate) const fn hash(self) -> Hash {
        match self {
            Self::Mgf1Sha1 => Hash::Sha1,
            Self::Mgf1Sha224 => Hash::Sha224,
            Self::Mgf1Sha256 => Hash::Sha256,
            Self::Mgf1Sha384 => Hash::Sha384,
            Self::Mgf1Sha512 => Hash::Sha512,
        }
    }
}
