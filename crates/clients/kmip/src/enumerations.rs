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
        Cmac = 7,
        Gcm = 9,
        KeyWrapPadding = 0x0c,
        KeyWrap = 0x0d,
    }
    CertificateType {
        X509 = 1,
    }
    DerivationMethod {
        Pbkdf2 = 1,
        Hmac = 3,
        Encrypt = 4,
        Counter = 5,
        Hkdf = 0x0a,
    }
    EncodingOption {
        None = 1,
        Ttlv = 2,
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
    KeyWrapType {
        NotWrapped = 1,
        AsRegistered = 2,
    }
    LinkType {
        PublicKey = 0x102,
        PrivateKey = 0x103,
        DerivationBase = 0x104,
        Replacement = 0x106,
        Replaced = 0x107,
    }
    MaskGenerator {
        Mgf1 = 1,
    }
    ObjectType {
        Certificate = 1,
        SymmetricKey = 2,
        PublicKey = 3,
        PrivateKey = 4,
        Template = 6,
        SecretData = 7,
        OpaqueObject = 8,
    }
    Padding {
        None = 1,
        Oaep = 2,
        Pkcs5 = 3,
        Pkcs1v15 = 8,
        Pss = 0x0a,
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
    SignatureAlgorithm {
        Sha1WithRsa = 3,
        Sha224WithRsa = 4,
        Sha256WithRsa = 5,
        Sha384WithRsa = 6,
        Sha512WithRsa = 7,
        RsaPss = 8,
        EcdsaWithSha1 = 0x0c,
        EcdsaWithSha224 = 0x0d,
        EcdsaWithSha256 = 0x0e,
        EcdsaWithSha384 = 0x0f,
        EcdsaWithSha512 = 0x10,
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
    Validity {
        Valid = 1,
        Invalid = 2,
    }
    WrappingMethod {
        Encrypt = 1,
    }
}

impl ObjectType {
    pub(crate) const ALL: [Self; 7] = [
        Self::Certificate,
        Self::SymmetricKey,
        Self::PublicKey,
        Self::PrivateKey,
        Self::Template,
        Self::SecretData,
        Self::OpaqueObject,
    ];

    /// The tag of the structure that holds such an object.
    pub(crate) const fn tag(self) -> Tag {
        match self {
            Self::Certificate => Tag::CERTIFICATE,
            Self::OpaqueObject => Tag::OPAQUE_OBJECT,
            Self::SymmetricKey => Tag::SYMMETRIC_KEY,
            Self::PublicKey => Tag::PUBLIC_KEY,
            Self::PrivateKey => Tag::PRIVATE_KEY,
            Self::SecretData => Tag::SECRET_DATA,
            Self::Template => Tag::TEMPLATE,
        }
    }
}

impl Algorithm {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::TripleDes => "3DES",
            Self::Aes => "AES",
            Self::Rsa => "RSA",
            Self::Ecdsa => "ECDSA",
            Self::Ecdh => "ECDH",
            Self::Ec => "EC",
            Self::HmacSha1 => "HMAC-SHA1",
            Self::HmacSha224 => "HMAC-SHA224",
            Self::HmacSha256 => "HMAC-SHA256",
            Self::HmacSha384 => "HMAC-SHA384",
            Self::HmacSha512 => "HMAC-SHA512",
        }
    }

    pub(crate) const fn is_elliptic(self) -> bool {
        matches!(self, Self::Ec | Self::Ecdsa | Self::Ecdh)
    }

    /// The hash function, if this is an HMAC.
    pub(crate) const fn hmac_hash(self) -> Option<HashingAlgorithm> {
        Some(match self {
            Self::HmacSha1 => HashingAlgorithm::Sha1,
            Self::HmacSha224 => HashingAlgorithm::Sha224,
            Self::HmacSha256 => HashingAlgorithm::Sha256,
            Self::HmacSha384 => HashingAlgorithm::Sha384,
            Self::HmacSha512 => HashingAlgorithm::Sha512,
            _ => return None,
        })
    }
}

/// The bit of the Protection Storage Mask that describes Casemate.
pub(crate) const SOFTWARE_STORAGE: i32 = 1;

/// Bits of the Cryptographic Usage Mask.
pub(crate) mod usage {
    pub(crate) const SIGN: i32 = 0x01;
    pub(crate) const VERIFY: i32 = 0x02;
    pub(crate) const ENCRYPT: i32 = 0x04;
    pub(crate) const DECRYPT: i32 = 0x08;
    pub(crate) const WRAP_KEY: i32 = 0x10;
    pub(crate) const UNWRAP_KEY: i32 = 0x20;
    pub(crate) const MAC_GENERATE: i32 = 0x80;
    pub(crate) const MAC_VERIFY: i32 = 0x100;
    pub(crate) const DERIVE_KEY: i32 = 0x200;
}
