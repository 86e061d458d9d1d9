//! An issuer's public keys, from a JSON Web Key Set.

use casemate_crypto::ec::{self, Curve};
use casemate_crypto::{Hash, rsa};
use serde_json::Value;

use crate::token::decode;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Algorithm {
    pub(crate) hash: Hash,
    /// The curve for ECDSA, or `None` for RSA.
    curve: Option<Curve>,
}

impl Algorithm {
    pub(crate) fn named(name: &str) -> Option<Self> {
        let (hash, curve) = match name {
            "RS256" => (Hash::Sha256, None),
            "RS384" => (Hash::Sha384, None),
            "RS512" => (Hash::Sha512, None),
            "ES256" => (Hash::Sha256, Some(Curve::P256)),
            "ES384" => (Hash::Sha384, Some(Curve::P384)),
            "ES512" => (Hash::Sha512, Some(Curve::P521)),
            _ => return None,
        };
        Some(Self { hash, curve })
    }
}

enum PublicKey {
    Rsa(rsa::PublicKey),
    Ec(ec::PublicKey),
}

pub(crate) struct Key {
    id: Option<String>,
    /// The only algorithm with which the key may be used, if the key set specifies one.
    algorithm: Option<Algorithm>,
    public: PublicKey,
}

impl Key {
    /// Parses one JSON Web Key. Returns `None` for a key that cannot verify tokens.
    fn parse(jwk: &Value) -> Option<Self> {
        let text = |name| jwk.get(name).and_then(Value::as_str);
        let number = |name| decode(text(name)?.trim_end_matches('='));
        let operations = jwk.get("key_ops").and_then(Value::as_array);
        if text("use").is_some_and(|purpose| purpose != "sig")
            || operations.is_some_and(|all| !all.iter().any(|it| it == "verify"))
        {
            return None;
        }

        let point = |curve: Curve| {
            let point = [vec![4], number("x")?, number("y")?].concat();
            ec::PublicKey::from_point(curve, &point).ok().map(PublicKey::Ec)
        };
        let public = match (text("kty")?, text("crv")) {
            ("RSA", _) => PublicKey::Rsa(rsa::PublicKey::new(&number("n")?, &number("e")?).ok()?),
            ("EC", Some("P-256")) => point(Curve::P256)?,
            ("EC", Some("P-384")) => point(Curve::P384)?,
            ("EC", Some("P-521")) => point(Curve::P521)?,
            _ => return None,
        };

        let algorithm = match text("alg") {
            Some(name) => Some(Algorithm::named(name)?),
            None => None,
        };
        Some(Self { id: text("kid").map(Into::into), algorithm, public })
    }

    fn matches(&self, algorithm: Algorithm, id: Option<&str>) -> bool {
        let curve = match &self.public {
            PublicKey::Rsa(_) => None,
            PublicKey::Ec(key) => Some(key.curve()),
        };
        curve == algorithm.curve
            && self.algorithm.is_none_or(|only| only == algorithm)
            && self.id.as_deref().zip(id).is_none_or(|(own, wanted)| own == wanted)
    }

    pub(crate) fn verifies(&self, algorithm: Algorithm, digest: &[u8], signature: &[u8]) -> bool {
        match &self.public {
            PublicKey::Rsa(key) => key.verify_pkcs1(algorithm.hash, digest, signature).is_ok(),
            PublicKey::Ec(key) => key.verify(digest, signature).is_ok(),
        }
    }
}

pub(crate) struct KeySet(Vec<Key>);

impl KeySet {
    /// Parses a key set, skipping keys of other types and purposes. An empty set is valid, because
    /// an issuer can withdraw all of its keys.
    pub(crate) fn parse(document: &[u8]) -> Result<Self, String> {
        let document = serde_json::from_slice::<Value>(document).unwrap_or_default();
        let keys = document["keys"].as_array();
        let keys = keys.ok_or("not a JSON Web Key Set, which is an object with the list `keys`")?;
        Ok(Self(keys.iter().filter_map(Key::parse).collect()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn matching(
        &self,
        algorithm: Algorithm,
        id: Option<&str>,
    ) -> impl Iterator<Item = &Key> {
        self.0.iter().filter(move |key| key.matches(algorithm, id))
    }
}
