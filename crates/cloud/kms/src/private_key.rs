//! Encodes the private key of a data key pair as PKCS#8.
//!
//! The HSM produces PKCS#8 only when it wraps a key, which would take three requests. Reading the
//! key's attributes takes one. The secret values are copied only into buffers that are wiped.

use casemate_sdk::{AttributeType as A, Buffer, Curve, KeyPairSpec};
use der::asn1::{AnyRef, UintRef};
use der::{Decode as _, Encode as _, Tag, TagNumber};

/// The members of PKCS#1's `RSAPrivateKey` after its version.
const RSA_NUMBERS: [A; 8] = [
    A::Modulus,
    A::PublicExponent,
    A::PrivateExponent,
    A::Prime1,
    A::Prime2,
    A::Exponent1,
    A::Exponent2,
    A::Coefficient,
];

/// The private key's attributes that [`pkcs8`] needs.
pub(crate) const fn attributes(spec: KeyPairSpec) -> &'static [A] {
    match spec {
        KeyPairSpec::Rsa { .. } => &RSA_NUMBERS,
        KeyPairSpec::Ec(_) => &[A::Value],
        _ => &[A::Seed],
    }
}

/// Encodes the `values` of [`attributes`]. `spki` is the public key, which names the algorithm.
pub(crate) fn pkcs8(spec: KeyPairSpec, spki: &[u8], values: &[Buffer]) -> Option<Buffer> {
    let [algorithm, public] = Vec::<AnyRef<'_>>::from_der(spki).ok()?.try_into().ok()?;
    let encode = || {
        let key = Buffer::from(private_key(spec, public, values)?);
        [AnyRef::new(Tag::Integer, &[0])?, algorithm, AnyRef::new(Tag::OctetString, &key)?].to_der()
    };
    encode().ok().map(Buffer::from)
}

/// Encodes the key in its algorithm's own form, from PKCS#1, RFC 8410, RFC 5915 or RFC 9881.
fn private_key(spec: KeyPairSpec, public: AnyRef<'_>, values: &[Buffer]) -> der::Result<Vec<u8>> {
    let tag = |constructed, number| Tag::ContextSpecific { constructed, number: TagNumber(number) };
    match (spec, values) {
        (KeyPairSpec::Ec(Curve::Ed25519), [seed]) => AnyRef::new(Tag::OctetString, seed)?.to_der(),
        (KeyPairSpec::Ec(_), [scalar]) => {
            let version = AnyRef::new(Tag::Integer, &[1])?;
            let public = public.to_der()?;
            [version, AnyRef::new(Tag::OctetString, scalar)?, AnyRef::new(tag(true, 1), &public)?]
                .to_der()
        }
        (_, [seed]) => AnyRef::new(tag(false, 0), seed)?.to_der(),
        (_, numbers) => {
            let numbers = numbers.iter().map(|number| UintRef::new(number));
            let version_and_numbers = [UintRef::new(&[0])].into_iter().chain(numbers);
            version_and_numbers.collect::<der::Result<Vec<_>>>()?.to_der()
        }
    }
}

#[cfg(test)]
mod tests {
    use casemate_crypto::{ec, ml_dsa};
    use casemate_sdk::MlDsaParameterSet;

    use super::*;

    #[test]
    fn a_key_on_a_curve_is_encoded_as_the_hsm_wraps_it() {
        for (curve, own) in [(Curve::P256, ec::Curve::P256), (Curve::P521, ec::Curve::P521)] {
            let key = ec::PrivateKey::generate(own).unwrap();
            let spki = key.public_key().unwrap().to_spki().unwrap();
            let scalar = Buffer::from(key.scalar().unwrap().expose().to_vec());

            let encoded = pkcs8(KeyPairSpec::Ec(curve), &spki, &[scalar]).unwrap();
            assert_eq!(&*encoded, key.to_pkcs8().unwrap().expose());
        }
    }

    #[test]
    fn a_seed_is_encoded_as_the_hsm_wraps_it() {
        let key = ml_dsa::PrivateKey::from_seed(ml_dsa::ParameterSet::MlDsa44, &[7; 32]).unwrap();
        let algorithm = [0x30, 11, 6, 9, 0x60, 0x86, 0x48, 1, 0x65, 3, 4, 3, 17];
        let spki = [&[0x30, 16][..], &algorithm, &[3, 1, 0]].concat();

        let spec = KeyPairSpec::MlDsa(MlDsaParameterSet::MlDsa44);
        let encoded = pkcs8(spec, &spki, &[vec![7; 32].into()]).unwrap();
        assert_eq!(&*encoded, key.to_pkcs8().unwrap().expose());
    }
}
