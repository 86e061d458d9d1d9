//! ECDSA and ECDH on P-224, P-256, P-384, P-521 and secp256k1: the curves that every build of the library has.
//!
//! The keys wrap those of [`crate::weierstrass`], and refuse its other curves.

use der::Encode as _;
use der::asn1::UintRef;

pub use crate::weierstrass::{SIGNATURE_BYTES_MAX, Signature};
use crate::{Error, Hash, Secret, weierstrass};

/// Encodes an ECDSA signature's big-endian numbers as DER (RFC 3279 §2.2.3). `None` if they are far longer than any curve's.
#[must_use]
pub fn der_signature(r: &[u8], s: &[u8]) -> Option<Vec<u8>> {
    const BYTES_MAX: usize = 258;
    let [r, s] = [r, s].map(|number| UintRef::new(if number.is_empty() { &[0] } else { number }));
    [r.ok()?, s.ok()?].to_der().ok().filter(|der| der.len() <= BYTES_MAX)
}

/// A curve of prime order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each is named as its standard names it")]
pub enum Curve {
    P224,
    P256,
    P384,
    P521,
    Secp256k1,
}

impl Curve {
    /// All curves.
    pub const ALL: [Self; 5] = [Self::P224, Self::P256, Self::P384, Self::P521, Self::Secp256k1];

    /// Returns the bytes of a coordinate, and of a scalar.
    #[must_use]
    pub const fn field_bytes(self) -> usize {
        self.widened().field_bytes()
    }

    pub(crate) const fn widened(self) -> weierstrass::Curve {
        match self {
            Self::P224 => weierstrass::Curve::P224,
            Self::P256 => weierstrass::Curve::P256,
            Self::P384 => weierstrass::Curve::P384,
            Self::P521 => weierstrass::Curve::P521,
            Self::Secp256k1 => weierstrass::Curve::Secp256k1,
        }
    }

    fn narrowed(curve: weierstrass::Curve) -> Result<Self, Error> {
        Self::ALL.into_iter().find(|known| known.widened() == curve).ok_or(Error::KeyInvalid)
    }
}

/// A private key, with its public key.
pub struct PrivateKey {
    curve: Curve,
    key: weierstrass::PrivateKey,
}

impl PrivateKey {
    /// Makes a key, and tests the pair.
    ///
    /// # Errors
    /// [`Error::Pairwise`] if the pair does not fit.
    pub fn generate(curve: Curve) -> Result<Self, Error> {
        Ok(Self { curve, key: weierstrass::PrivateKey::generate(curve.widened())? })
    }

    /// Takes a scalar, most significant byte first, and computes the public key.
    ///
    /// # Errors
    /// [`Error::KeyInvalid`] if it is not 1 to the order less 1.
    pub fn from_scalar(curve: Curve, scalar: &[u8]) -> Result<Self, Error> {
        Ok(Self { curve, key: weierstrass::PrivateKey::from_scalar(curve.widened(), scalar)? })
    }

    /// Reads PKCS#8.
    ///
    /// # Errors
    /// [`Error::KeyInvalid`] if it is damaged, or of another type or curve.
    pub fn from_pkcs8(pkcs8: &[u8]) -> Result<Self, Error> {
        let key = weierstrass::PrivateKey::from_pkcs8(pkcs8)?;
        Ok(Self { curve: Curve::narrowed(key.curve())?, key })
    }

    /// Writes PKCS#8.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn to_pkcs8(&self) -> Result<Secret, Error> {
        self.key.to_pkcs8()
    }

    /// Writes PKCS#8 without the public key, which can be computed.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn into_short_pkcs8(self) -> Result<Secret, Error> {
        self.key.into_short_pkcs8()
    }

    /// Returns the scalar, as long as a coordinate.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn scalar(&self) -> Result<Secret, Error> {
        self.key.scalar()
    }

    /// Returns the curve.
    #[must_use]
    pub const fn curve(&self) -> Curve {
        self.curve
    }

    /// Returns the public key.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn public_key(&self) -> Result<PublicKey, Error> {
        Ok(PublicKey { curve: self.curve, key: self.key.public_key()? })
    }

    /// Signs a digest: r ‖ s, each as long as a scalar. A digest longer than the order is cut (FIPS 186-5 §6.4.1).
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn sign(&self, digest: &[u8]) -> Result<Signature, Error> {
        self.key.sign(digest)
    }

    /// Hashes and signs a message, as X.509 wants it: a DER sequence of r and s.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn sign_der(&self, hash: Hash, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.key.sign_der(hash, message)
    }

    /// Agrees on a secret: the x-coordinate of the shared point.
    ///
    /// # Errors
    /// [`Error::PublicKeyInvalid`] if the peer's key is of another curve.
    pub fn agree(&self, peer: &PublicKey) -> Result<Secret, Error> {
        self.key.agree(&peer.key)
    }
}

/// A public key.
pub struct PublicKey {
    curve: Curve,
    key: weierstrass::PublicKey,
}

impl PublicKey {
    /// Reads a point, uncompressed or compressed (SEC 1 §2.3.4), and checks that it is on the curve.
    ///
    /// # Errors
    /// [`Error::PublicKeyInvalid`].
    pub fn from_point(curve: Curve, bytes: &[u8]) -> Result<Self, Error> {
        Ok(Self { curve, key: weierstrass::PublicKey::from_point(curve.widened(), bytes)? })
    }

    /// Reads SubjectPublicKeyInfo.
    ///
    /// # Errors
    /// [`Error::KeyInvalid`] if it is damaged, or of another type or curve.
    pub fn from_spki(spki: &[u8]) -> Result<Self, Error> {
        let key = weierstrass::PublicKey::from_spki(spki)?;
        Ok(Self { curve: Curve::narrowed(key.curve())?, key })
    }

    /// Writes SubjectPublicKeyInfo.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn to_spki(&self) -> Result<Vec<u8>, Error> {
        self.key.to_spki()
    }

    /// Returns the point, uncompressed.
    ///
    /// # Errors
    /// [`Error::Library`].
    pub fn point(&self) -> Result<Vec<u8>, Error> {
        self.key.point()
    }

    /// Returns the curve.
    #[must_use]
    pub const fn curve(&self) -> Curve {
        self.curve
    }

    /// Verifies r ‖ s on a digest.
    ///
    /// # Errors
    /// [`Error::Signature`].
    pub fn verify(&self, digest: &[u8], signature: &[u8]) -> Result<(), Error> {
        self.key.verify(digest, signature)
    }
}

#[cfg(test)]
#[cfg(not(feature = "fips"))]
mod tests {
    use super::*;

    #[test]
    fn a_key_on_another_curve_is_refused() {
        let key = weierstrass::PrivateKey::generate(weierstrass::Curve::BrainpoolP256r1).unwrap();
        let (pkcs8, spki) = (key.to_pkcs8().unwrap(), key.public_key().unwrap().to_spki().unwrap());
        assert_eq!(PrivateKey::from_pkcs8(pkcs8.expose()).err(), Some(Error::KeyInvalid));
        assert_eq!(PublicKey::from_spki(&spki).err(), Some(Error::KeyInvalid));
    }
}
