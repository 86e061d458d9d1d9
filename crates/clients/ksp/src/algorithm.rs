//! CNG's algorithm identifiers.

use casemate_sdk::Curve;

use crate::error::{Nte, Result};

/// `NCRYPT_ALLOW_*_FLAG`, the bits of the key usage property.
pub(crate) mod usage {
    pub(crate) const DECRYPT: u32 = 1;
    pub(crate) const SIGN: u32 = 2;
    pub(crate) const AGREE: u32 = 4;
    pub(crate) const ALL: u32 = 0x00ff_ffff;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Group {
    Rsa,
    Ecdsa,
    Ecdh,
}

impl Group {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Rsa => "RSA",
            Self::Ecdsa => "ECDSA",
            Self::Ecdh => "ECDH",
        }
    }

    /// In CNG an ECDH key can also sign, for example its own certificate request.
    pub(crate) const fn usages(self) -> u32 {
        match self {
            Self::Rsa => usage::SIGN | usage::DECRYPT,
            Self::Ecdsa => usage::SIGN,
            Self::Ecdh => usage::SIGN | usage::AGREE,
        }
    }
}

pub(crate) const CURVES: [Curve; 3] = [Curve::P256, Curve::P384, Curve::P521];

pub(crate) fn curve_name(curve: Curve) -> String {
    format!("nistP{}", curve.bits())
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Algorithm {
    pub(crate) group: Group,
    /// `None` for RSA, and for plain `ECDSA` and `ECDH` until a property selects the curve.
    pub(crate) curve: Option<Curve>,
}

impl Algorithm {
    pub(crate) const RSA: Self = Self { group: Group::Rsa, curve: None };

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let on_curves = |group| CURVES.map(|curve| Self { group, curve: Some(curve) });
        [Self::RSA].into_iter().chain(on_curves(Group::Ecdsa)).chain(on_curves(Group::Ecdh))
    }

    pub(crate) fn parse(name: &str) -> Result<Self> {
        let generic = [Group::Ecdsa, Group::Ecdh].map(|group| Self { group, curve: None });
        Ok(Self::all().chain(generic).find(|it| it.name() == name).ok_or(Nte::NotSupported)?)
    }

    pub(crate) fn name(self) -> String {
        let group = self.group.name();
        self.curve.map_or_else(|| group.to_owned(), |curve| format!("{group}_P{}", curve.bits()))
    }
}
