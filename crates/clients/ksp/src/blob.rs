//! Key blobs: `BCRYPT_RSAKEY_BLOB`, `BCRYPT_ECCKEY_BLOB`, PKCS#8 and CryptoAPI's public key blob.

use casemate_crypto::{constant_time_eq, ec, rsa};
use casemate_sdk::{AttributeType as A, Attributes, Curve, KeyType};
use zeroize::Zeroizing;

use crate::algorithm::{Algorithm, Group};
use crate::error::{Nte, Result, ensure};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Public,
    Private,
    RsaPublic,
    RsaPrivate,
    RsaFullPrivate,
    EccPublic,
    EccPrivate,
    Pkcs8,
    CapiPublic,
}

impl Format {
    pub(crate) fn parse(name: &str) -> Result<Self> {
        Ok(match name {
            "PUBLICBLOB" => Self::Public,
            "PRIVATEBLOB" => Self::Private,
            "RSAPUBLICBLOB" => Self::RsaPublic,
            "RSAPRIVATEBLOB" => Self::RsaPrivate,
            "RSAFULLPRIVATEBLOB" => Self::RsaFullPrivate,
            "ECCPUBLICBLOB" => Self::EccPublic,
            "ECCPRIVATEBLOB" => Self::EccPrivate,
            "PKCS8_PRIVATEKEY" => Self::Pkcs8,
            "CAPIPUBLICBLOB" => Self::CapiPublic,
            _ => return Err(Nte::NotSupported.into()),
        })
    }

    pub(crate) const fn is_private(self) -> bool {
        !matches!(self, Self::Public | Self::RsaPublic | Self::EccPublic | Self::CapiPublic)
    }

    fn fits(self, group: Group) -> bool {
        match self {
            Self::Public | Self::Private | Self::Pkcs8 => true,
            Self::EccPublic | Self::EccPrivate => group != Group::Rsa,
            Self::RsaPublic | Self::RsaPrivate | Self::RsaFullPrivate | Self::CapiPublic => {
                group == Group::Rsa
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PublicKey {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// `point` is uncompressed: 4, x, y.
    Ec {
        curve: Curve,
        point: Vec<u8>,
    },
}

const UNCOMPRESSED: u8 = 4;

/// Each curve with the last byte of its public and private magic.
const CURVES: [(Curve, ec::Curve, [u8; 2]); 3] = [
    (Curve::P256, ec::Curve::P256, *b"12"),
    (Curve::P384, ec::Curve::P384, *b"34"),
    (Curve::P521, ec::Curve::P521, *b"56"),
];

impl PublicKey {
    pub(crate) fn from_spki(spki: &[u8]) -> Result<Self> {
        if let Ok((modulus, exponent)) = rsa::PublicKey::numbers_from_spki(spki) {
            return Ok(Self::Rsa { modulus, exponent });
        }
        Self::from_ec(&ec::PublicKey::from_spki(spki).map_err(|_other_type| Nte::NotSupported)?)
    }

    fn from_ec(key: &ec::PublicKey) -> Result<Self> {
        let (curve, ..) =
            CURVES.into_iter().find(|it| it.1 == key.curve()).ok_or(Nte::NotSupported)?;
        Ok(Self::Ec { curve, point: key.point()? })
    }

    pub(crate) fn bits(&self) -> u64 {
        match self {
            Self::Rsa { modulus, .. } => {
                let unused = modulus.first().map_or(0, |byte| byte.leading_zeros());
                (modulus.len() as u64).saturating_mul(8).saturating_sub(unused.into())
            }
            Self::Ec { curve, .. } => curve.bits(),
        }
    }

    /// The length of a signature or an RSA block.
    pub(crate) const fn output_len(&self) -> usize {
        match self {
            Self::Rsa { modulus, .. } => modulus.len(),
            Self::Ec { curve, .. } => curve.field_bytes().saturating_mul(2),
        }
    }

    /// Adds the attributes that public and private key objects share.
    fn describe(&self, base: Attributes) -> Attributes {
        match self {
            Self::Rsa { modulus, exponent } => base
                .key_type(KeyType::Rsa)
                .with_bytes(A::Modulus, modulus.clone())
                .with_bytes(A::PublicExponent, exponent.clone()),
            Self::Ec { curve, .. } => {
                base.key_type(KeyType::Ec).with_bytes(A::EcParams, curve.ec_params())
            }
        }
    }

    pub(crate) fn template(&self, base: Attributes) -> Attributes {
        match self {
            Self::Rsa { .. } => self.describe(base),
            // One bare point in 256 would be mistaken for an octet string.
            Self::Ec { point, .. } => {
                self.describe(base).with_bytes(A::EcPoint, octet_string(point))
            }
        }
    }
}

fn octet_string(point: &[u8]) -> Vec<u8> {
    let length = u8::try_from(point.len()).unwrap_or(u8::MAX);
    let header: &[u8] = if length < 0x80 { &[4, length] } else { &[4, 0x81, length] };
    [header, point].concat()
}

/// The validated contents of a blob.
#[derive(Clone, Debug)]
pub(crate) struct Material {
    pub(crate) algorithm: Algorithm,
    pub(crate) public: PublicKey,
    /// The private key as PKCS#11 attributes.
    pub(crate) private: Option<Attributes>,
}

/// The secret numbers of an RSA key, in blob order.
pub(crate) const RSA_SECRETS: [A; 6] =
    [A::Prime1, A::Prime2, A::Exponent1, A::Exponent2, A::Coefficient, A::PrivateExponent];

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        Ok(self.0.split_off(..length).ok_or(Nte::BadData)?)
    }

    fn length(&mut self) -> Result<usize> {
        Ok(u32::from_le_bytes(*self.take(4)?.first_chunk().ok_or(Nte::BadData)?) as usize)
    }

    fn number(&mut self, length: usize) -> Result<&'a [u8]> {
        let mut number = self.take(length)?;
        while let [0, rest @ ..] = number {
            number = rest;
        }
        Ok(number)
    }
}

pub(crate) fn decode(format: Format, blob: &[u8]) -> Result<Material> {
    ensure(format != Format::CapiPublic, Nte::NotSupported)?;
    if format == Format::Pkcs8 {
        return match rsa::PrivateKey::from_pkcs8(blob) {
            Ok(key) => from_rsa(&key),
            Err(_) => from_ec(Group::Ecdh, &ec::PrivateKey::from_pkcs8(blob)?),
        };
    }
    let mut reader = Reader(blob);
    let material = match *reader.take(4)? {
        [b'R', b'S', b'A', kind @ b'1'..=b'3'] => decode_rsa(kind, &mut reader)?,
        [b'E', b'C', b'S', kind] => decode_ec(Group::Ecdsa, kind, &mut reader)?,
        [b'E', b'C', b'K', kind] => decode_ec(Group::Ecdh, kind, &mut reader)?,
        _ => return Err(Nte::BadData.into()),
    };
    let as_declared =
        format.fits(material.algorithm.group) && format.is_private() == material.private.is_some();
    ensure(as_declared && reader.0.is_empty(), Nte::BadData)?;
    Ok(material)
}

fn decode_rsa(kind: u8, reader: &mut Reader<'_>) -> Result<Material> {
    let _bits = reader.length()?;
    let (e_len, n_len, p_len, q_len) =
        (reader.length()?, reader.length()?, reader.length()?, reader.length()?);
    let (exponent, modulus) = (reader.number(e_len)?.to_vec(), reader.number(n_len)?.to_vec());
    rsa::PublicKey::new(&modulus, &exponent)?;
    if kind == b'1' {
        let public = PublicKey::Rsa { modulus, exponent };
        return Ok(Material { algorithm: Algorithm::RSA, public, private: None });
    }
    let mut secret = |length| reader.number(length).map(casemate_crypto::Secret::from_slice);
    let (prime_1, prime_2) = (secret(p_len)?, secret(q_len)?);
    if kind == b'2' {
        // Only the primes are given, and the other numbers can be derived for this exponent alone.
        ensure(exponent == rsa::PUBLIC_EXPONENT, Nte::NotSupported)?;
        ensure(prime_1.expose().len().abs_diff(modulus.len() / 2) <= 1, Nte::BadData)?;
        let key = rsa::PrivateKey::from_short(&modulus, prime_1.expose())?;
        ensure(
            constant_time_eq(key.components()?.prime_2.expose(), prime_2.expose()),
            Nte::BadData,
        )?;
        return from_rsa(&key);
    }
    from_rsa(&rsa::PrivateKey::from_components(&rsa::Components {
        modulus,
        public_exponent: exponent,
        prime_1,
        prime_2,
        exponent_1: secret(p_len)?,
        exponent_2: secret(q_len)?,
        coefficient: secret(p_len)?,
        private_exponent: secret(n_len)?,
    })?)
}

fn from_rsa(key: &rsa::PrivateKey) -> Result<Material> {
    let it = key.components()?;
    let public = PublicKey::Rsa { modulus: it.modulus, exponent: it.public_exponent };
    let secrets =
        [it.prime_1, it.prime_2, it.exponent_1, it.exponent_2, it.coefficient, it.private_exponent];
    let mut private = public.describe(Attributes::new());
    for (attribute, secret) in RSA_SECRETS.into_iter().zip(secrets) {
        private = private.with_bytes(attribute, secret.expose());
    }
    Ok(Material { algorithm: Algorithm::RSA, public, private: Some(private) })
}

fn decode_ec(group: Group, kind: u8, reader: &mut Reader<'_>) -> Result<Material> {
    let (curve, local, [public_kind, _]) =
        CURVES.into_iter().find(|it| it.2.contains(&kind)).ok_or(Nte::NotSupported)?;
    let length = reader.length()?;
    ensure(length == curve.field_bytes(), Nte::BadData)?;
    let point = [&[UNCOMPRESSED], reader.take(length)?, reader.take(length)?].concat();
    let public = PublicKey::from_ec(&ec::PublicKey::from_point(local, &point)?)?;
    if kind == public_kind {
        return Ok(Material {
            algorithm: Algorithm { group, curve: Some(curve) },
            public,
            private: None,
        });
    }
    let material = from_ec(group, &ec::PrivateKey::from_scalar(local, reader.take(length)?)?)?;
    ensure(material.public == public, Nte::BadData)?;
    Ok(material)
}

fn from_ec(group: Group, key: &ec::PrivateKey) -> Result<Material> {
    let public = PublicKey::from_ec(&key.public_key()?)?;
    let PublicKey::Ec { curve, .. } = public else { return Err(Nte::InternalError.into()) };
    let private = public.describe(Attributes::new()).with_bytes(A::Value, key.scalar()?.expose());
    Ok(Material {
        algorithm: Algorithm { group, curve: Some(curve) },
        public,
        private: Some(private),
    })
}

/// A `DWORD`; larger numbers saturate.
pub(crate) fn dword(number: impl TryInto<u32>) -> [u8; 4] {
    number.try_into().unwrap_or(u32::MAX).to_le_bytes()
}

fn push_padded(blob: &mut Vec<u8>, number: &[u8], length: usize) -> Result {
    blob.extend(std::iter::repeat_n(0, length.checked_sub(number.len()).ok_or(Nte::BadKey)?));
    blob.extend(number);
    Ok(())
}

pub(crate) fn encode(format: Format, key: &Material) -> Result<Zeroizing<Vec<u8>>> {
    /// Room for the largest blob, so that no reallocation leaves secrets behind.
    const CAPACITY: usize = 4_096;
    /// `PUBLICKEYSTRUC`: PUBLICKEYBLOB, version 2, CALG_RSA_KEYX.
    const CAPI_HEADER: [u8; 8] = [6, 2, 0, 0, 0, 0xa4, 0, 0];
    ensure(format != Format::Pkcs8, Nte::NotSupported)?;
    ensure(format.fits(key.algorithm.group), Nte::BadType)?;
    // Microsoft's software provider also answers NTE_NOT_SUPPORTED for a key that may not be exported.
    let secret = |attribute| {
        key.private.as_ref().and_then(|it| it.bytes(attribute)).ok_or(Nte::NotSupported)
    };
    let bits = dword(key.public.bits());
    let mut blob = Zeroizing::new(Vec::with_capacity(CAPACITY));
    match &key.public {
        PublicKey::Rsa { modulus, exponent } if format == Format::CapiPublic => {
            blob.extend(modulus);
            push_padded(&mut blob, exponent, 4)?;
            blob.reverse();
            *blob = [&CAPI_HEADER[..], b"RSA1", &bits, &blob].concat();
        }
        PublicKey::Rsa { modulus, exponent } => {
            let (magic, secrets) = match (format.is_private(), format == Format::RsaFullPrivate) {
                (false, _) => (b"RSA1", 0),
                (true, false) => (b"RSA2", 2),
                (true, true) => (b"RSA3", RSA_SECRETS.len()),
            };
            let (p, q) = if secrets == 0 {
                (0, 0)
            } else {
                (secret(A::Prime1)?.len(), secret(A::Prime2)?.len())
            };
            blob.extend([*magic, bits].as_flattened());
            blob.extend([exponent.len(), modulus.len(), p, q].map(dword).as_flattened());
            blob.extend(exponent.iter().chain(modulus));
            for (attribute, length) in
                RSA_SECRETS.into_iter().zip([p, q, p, q, p, modulus.len()]).take(secrets)
            {
                push_padded(&mut blob, secret(attribute)?, length)?;
            }
        }
        PublicKey::Ec { curve, point } => {
            let (.., [public, private]) =
                CURVES.into_iter().find(|it| it.0 == *curve).ok_or(Nte::NotSupported)?;
            blob.extend(if key.algorithm.group == Group::Ecdh { b"ECK" } else { b"ECS" });
            blob.push(if format.is_private() { private } else { public });
            blob.extend(dword(curve.field_bytes()));
            blob.extend(point.iter().skip(1));
            if format.is_private() {
                push_padded(&mut blob, secret(A::Value)?, curve.field_bytes())?;
            }
        }
    }
    Ok(blob)
}
