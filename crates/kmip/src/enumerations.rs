//! The values of KMIP's enumerations that this server supports (KMIP 1.4 §9.1.3.2).

use crate::ttlv::{FromValue, Tag, Value};

macro_rules! enumerations {
    ($($type:ident { $($name:ident = $number:literal,)* })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $type {
            $($name = $number,)*
        }

        impl From<$type> for Value {
            fn from(value: $type) -> Self {
                Self::Enumeration(value as u32)
            }
        }

        impl FromValue<'_> for $type {
            fn from_value(value: &Value) -> Option<Self> {
                match u32::from_value(value)? {
                    $($number => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    )*};
}

enumerations! {
    Algorithm {
        TripleDes = 0x02,
        Aes = 0x03,
        Rsa = 0x04,
        Ecdsa = 0x06,
        HmacSha1 = 0x07,
        HmacSha224 = 0x08,
        HmacSha256 = 0x09,
        HmacSha384 = 0x0a,
        HmacSha512 = 0x0b,
        Ecdh = 0x0e,
        Ec = 0x1a,
    }
    BatchErrorOption {
        Continue = 1,
        Stop = 2,
        Undo = 3,
    }
    BlockCipherMode {
        Cbc = 1,
        Ecb = 2,
        Ctr = 6,
        Gcm = 9,
    }
    HashingAlgorithm {
        Sha1 = 4,
        Sha224 = 5,
        Sha256 = 6,
        Sha384 = 7,
        Sha512 = 8,
    }
    KeyFormat {
        Raw = 1,
        Opaque = 2,
        Pkcs1 = 3,
        Pkcs8 = 4,
        X509 = 5,
        EcPrivateKey = 6,
        TransparentSymmetricKey = 7,
    }
    LinkType {
        PublicKey = 0x102,
        PrivateKey = 0x103,
    }
    ObjectType {
        SymmetricKey = 2,
        PublicKey = 3,
        PrivateKey = 4,
        SecretData = 7,
    }
    Padding {
        None = 1,
        Oaep = 2,
        Pkcs5 = 3,
        Pkcs1v15 = 8,
    }
    RecommendedCurve {
        P224 = 0x04,
        P256 = 0x07,
        P384 = 0x0a,
        P521 = 0x0d,
        Secp256k1 = 0x19,
    }
    RevocationCode {
        Unspecified = 1,
        KeyCompromise = 2,
        CaCompromise = 3,
        AffiliationChanged = 4,
        Superseded = 5,
        CessationOfOperation = 6,
        PrivilegeWithdrawn = 7,
    }
    State {
        PreActive = 1,
        Active = 2,
        Deactivated = 3,
        Compromised = 4,
        Destroyed = 5,
    }
    UsageUnit {
        Byte = 1,
        Object = 2,
    }
}

impl ObjectType {
    pub(crate) const ALL: [Self; 4] =
        [Self::SymmetricKey, Self::PublicKey, Self::PrivateKey, Self::SecretData];

    /// The tag of the structure that holds such an object.
    pub(crate) const fn tag(self) -> Tag {
        match self {
            Self::SymmetricKey => Tag::SYMMETRIC_KEY,
            Self::PublicKey => Tag::PUBLIC_KEY,
            Self::PrivateKey => Tag::PRIVATE_KEY,
            Self::SecretData => Tag::SECRET_DATA,
        }
    }
}

/// Bits of the Cryptographic Usage Mask.
pub(crate) mod usage {
    pub(crate) const SIGN: i32 = 0x01;
    pub(crate) const VERIFY: i32 = 0x02;
    pub(crate) const ENCRYPT: i32 = 0x04;
    pub(crate) const DECRYPT: i32 = 0x08;
}
