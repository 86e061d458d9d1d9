//! Signatures. The message is hashed here, so each signature is one request, and verification needs none.

use std::sync::Arc;

use casemate_crypto::digest::Hasher;
use casemate_crypto::{ed25519, ml_dsa, rsa};
use casemate_sdk::{
    Buffer, Hedge, Mechanism, MechanismType, Parameters, Refusal, ecdsa_signature_to_der,
};
use der::{Encode as _, Tag};

use crate::asn1;
use crate::digest::{Digest, SHA_1, SHA_256};
use crate::error::{Error, Result};
use crate::key::Key;
use crate::operation::Operation;
use crate::parameters::{Padding, Value};
use crate::public_key::{Algorithm, PublicKey, ec_key};

/// The longest message that an HSM signs whole.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// The special values of `saltlen`, with the numbers of `rsa.h`.
const SALT_OF_DIGEST: i64 = -1;
const SALT_AUTO: i64 = -2;
const SALT_MAX: i64 = -3;
/// As long as the digest, which FIPS mode allows, but any length verifies.
const SALT_DEFAULT: i64 = -4;
const SALTS: [(i64, &str); 4] = [
    (SALT_OF_DIGEST, "digest"),
    (SALT_AUTO, "auto"),
    (SALT_MAX, "max"),
    (SALT_DEFAULT, "auto-digestmax"),
];

const PSS_OID: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a";
const MGF1_OID: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";

/// What has arrived of a streamed message.
#[derive(Clone)]
enum Message {
    Hashed(Hasher),
    Whole(Vec<u8>),
}

/// One signature or verification.
#[derive(Clone)]
pub(crate) struct Signing {
    key: Arc<Key>,
    digest: Option<&'static Digest>,
    mgf: Option<&'static Digest>,
    padding: Padding,
    salt: i64,
    context: Vec<u8>,
    message: Message,
}

impl Operation for Signing {
    /// For an input that the caller has hashed.
    fn new(key: Arc<Key>) -> Self {
        Self {
            key,
            digest: None,
            mgf: None,
            padding: Padding::Pkcs1,
            salt: SALT_DEFAULT,
            context: Vec::new(),
            message: Message::Whole(Vec::new()),
        }
    }

    fn output_bytes_max(&self) -> usize {
        self.key.public.output_bytes_max()
    }

    /// OpenSSL lets a provider ignore unknown parameters, so those that would change the signature are refused.
    fn set(&mut self, name: &str, value: &Value) -> Result<()> {
        let is_ml_dsa = matches!(self.key.public, PublicKey::MlDsa(..));
        match name {
            "digest" => {
                let digest = Some(Digest::named(value.as_text()?)?);
                if matches!(self.message, Message::Hashed(_)) && digest != self.digest {
                    return Err(Error::Argument("the digest of a begun message cannot change"));
                }
                self.digest = digest;
            }
            "mgf1-digest" => self.mgf = Some(Digest::named(value.as_text()?)?),
            "pad-mode" => {
                self.padding =
                    Padding::parse(value, &[Padding::Pkcs1, Padding::Pss, Padding::None])?;
            }
            "saltlen" => self.salt = value.as_named(&SALTS)?,
            "context-string" if is_ml_dsa => self.context = value.as_bytes()?.to_vec(),
            "context-string" if value.as_bytes()?.is_empty() => {}
            "instance" if value.as_text()?.eq_ignore_ascii_case("Ed25519") => {}
            "nonce-type" | "deterministic" | "mu" if value.as_integer()? == 0 => {}
            "message-encoding" if value.as_integer()? == 1 => {}
            "context-string" | "instance" | "nonce-type" | "deterministic" | "mu"
            | "message-encoding" => return Err(Error::unsupported(format!("this {name}"))),
            _ => {}
        }
        Ok(())
    }

    fn get(&self, name: &str) -> Result<Option<Value>> {
        Ok(match name {
            "algorithm-id" => Some(Value::Bytes(self.algorithm_identifier()?)),
            "digest" => self.digest.map(|it| Value::text(it.name())),
            "mgf1-digest" => self.mgf.or(self.digest).map(|it| Value::text(it.name())),
            "pad-mode" => Some(self.padding.value()),
            // Releases before 3.0.8 do not know the default's name.
            "saltlen" if self.salt == SALT_DEFAULT => Some(Value::named(SALT_OF_DIGEST, &SALTS)),
            "saltlen" => Some(Value::named(self.salt, &SALTS)),
            _ => None,
        })
    }
}

impl Signing {
    /// Begins a streamed message.
    pub(crate) fn begin(&mut self, digest: Option<&str>) -> Result<()> {
        let digest = digest.filter(|name| !name.is_empty()).map(Digest::named).transpose()?;
        if self.key.public.algorithm().is_pure() {
            self.message = Message::Whole(Vec::new());
            return digest
                .map_or(Ok(()), |_| Err(Error::Argument("this algorithm takes no digest")));
        }

        let digest = digest.or(self.digest).unwrap_or(SHA_256);
        self.digest = Some(digest);
        self.message = Message::Hashed(Hasher::new(digest.local));
        Ok(())
    }

    pub(crate) fn update(&mut self, data: &[u8]) -> Result<()> {
        match &mut self.message {
            Message::Hashed(hasher) => hasher.update(data),
            Message::Whole(whole) if whole.len() + data.len() > MESSAGE_BYTES_MAX => {
                return Err(Error::Hsm(Refusal::DataLength.into()));
            }
            Message::Whole(whole) => whole.extend(data),
        }
        Ok(())
    }

    /// What is signed of the streamed message.
    pub(crate) fn input(&self) -> Vec<u8> {
        match &self.message {
            Message::Hashed(hasher) => hasher.clone().finish().as_ref().to_vec(),
            Message::Whole(whole) => whole.clone(),
        }
    }

    fn required_digest(&self) -> Result<&'static Digest> {
        self.digest.ok_or(Error::Argument("name the digest, as with -pkeyopt digest:sha256"))
    }

    /// The digest, the digest of MGF1, and the length of the salt.
    fn pss(&self) -> Result<(&'static Digest, &'static Digest, usize)> {
        let digest = self.required_digest()?;
        let salt = match self.salt {
            SALT_OF_DIGEST | SALT_DEFAULT => digest.bytes(),
            SALT_AUTO | SALT_MAX => self.salt_bytes_max(digest),
            bytes => bytes.try_into().or(Err(Error::Argument("the salt's length is negative")))?,
        };
        Ok((digest, self.mgf.unwrap_or(digest), salt))
    }

    /// RFC 8017, section 9.1.1.
    fn salt_bytes_max(&self, digest: &Digest) -> usize {
        self.key.public.bits().saturating_sub(1).div_ceil(8).saturating_sub(digest.bytes() + 2)
    }

    /// The signature's AlgorithmIdentifier, for certificates and CMS.
    fn algorithm_identifier(&self) -> Result<Vec<u8>> {
        Ok(match (self.key.public.algorithm(), self.padding) {
            (Algorithm::Rsa, Padding::Pss) => asn1::algorithm(PSS_OID, &self.pss_parameters()?)?,
            (Algorithm::Rsa, _) => asn1::algorithm(self.required_digest()?.pkcs1_oid, asn1::NULL)?,
            (Algorithm::Ec, _) => asn1::algorithm(self.required_digest()?.ecdsa_oid, &[])?,
            (pure, _) => asn1::algorithm(pure.oid(), &[])?,
        })
    }

    /// RFC 8017, appendix A.2.3. DER omits each field that has its default.
    fn pss_parameters(&self) -> Result<Vec<u8>> {
        let (digest, mgf, salt) = self.pss()?;
        let mut fields = Vec::new();
        if digest != SHA_1 {
            fields.extend(asn1::explicit(0, &asn1::algorithm(digest.oid, asn1::NULL)?)?);
        }
        if mgf != SHA_1 {
            let mgf = asn1::algorithm(MGF1_OID, &asn1::algorithm(mgf.oid, asn1::NULL)?)?;
            fields.extend(asn1::explicit(1, &mgf)?);
        }
        if salt != SHA_1.bytes() {
            fields.extend(asn1::explicit(2, &(salt as u64).to_der()?)?);
        }
        Ok(asn1::encode(Tag::Sequence, &[&fields])?)
    }

    /// FIPS mode refuses raw RSA, so the HSM gets the digest and does the padding.
    fn mechanism(&self) -> Result<Mechanism> {
        Ok(match (self.key.public.algorithm(), self.padding) {
            (Algorithm::Rsa, Padding::Pss) => {
                let (digest, mgf, salt) = self.pss()?;
                let pss =
                    Parameters::Pss { hash: digest.hash, mgf: mgf.hash, salt_len: salt as u64 };
                Mechanism::new(digest.pss, pss)
            }
            (Algorithm::Rsa, Padding::None) => MechanismType::RsaX509.into(),
            (Algorithm::Rsa, _) => self.digest.map_or(MechanismType::RsaPkcs, |it| it.pkcs1).into(),
            (Algorithm::Ec, _) => self.digest.map_or(MechanismType::Ecdsa, |it| it.ecdsa).into(),
            (Algorithm::Ed25519, _) => MechanismType::Eddsa.into(),
            (Algorithm::MlDsa(_), _) => {
                let ml_dsa =
                    Parameters::MlDsa { hedge: Hedge::Preferred, context: self.context.clone() };
                Mechanism::new(MechanismType::MlDsa, ml_dsa)
            }
        })
    }

    /// Returns the request that signs `input`, which any thread can run.
    pub(crate) fn sign(
        &self,
        input: Vec<u8>,
    ) -> Result<impl Fn() -> Result<Buffer> + Send + Sync + use<>> {
        let (key, mechanism) = (Arc::clone(&self.key), self.mechanism()?);
        Ok(move || {
            let signature =
                key.call(|client, object| client.sign_digest(object, &mechanism, &input))?;
            match key.public {
                PublicKey::Ec { .. } => Ok(ecdsa_signature_to_der(&signature)?.into()),
                _ => Ok(signature),
            }
        })
    }

    /// OpenSSL verifies with the provider that holds the key, even if only the public half is needed.
    pub(crate) fn verify(&self, input: &[u8], signature: &[u8]) -> Result<()> {
        let is_valid = match &self.key.public {
            PublicKey::Rsa { modulus, exponent } => {
                self.is_valid_rsa(&rsa::PublicKey::new(modulus, exponent)?, input, signature)?
            }
            PublicKey::Ec { curve, point } => {
                let signature = ecdsa_from_der(signature, curve.field_bytes());
                ec_key(*curve, point)?.verify(input, &signature.ok_or(Error::Signature)?).is_ok()
            }
            PublicKey::Ed25519(key) => {
                ed25519::verify(key, ed25519::Scheme::Pure, input, signature).is_ok()
            }
            PublicKey::MlDsa(set, key) => {
                ml_dsa::PublicKey::new(*set, key)?.verify(&self.context, input, signature).is_ok()
            }
        };
        if is_valid { Ok(()) } else { Err(Error::Signature) }
    }

    fn is_valid_rsa(&self, key: &rsa::PublicKey, input: &[u8], signature: &[u8]) -> Result<bool> {
        Ok(match (self.padding, self.digest) {
            (Padding::Pss, _) => {
                let (digest, mgf, salt) = self.pss()?;
                let takes_any = matches!(self.salt, SALT_AUTO | SALT_DEFAULT);
                let others = (0..=self.salt_bytes_max(digest)).rev().filter(|_| takes_any);
                std::iter::once(salt).chain(others).any(|salt_bytes| {
                    let pss = rsa::Pss { hash: digest.local, mgf: mgf.local, salt_bytes };
                    key.verify_pss(pss, input, signature).is_ok()
                })
            }
            (Padding::None, _) => key.raw(signature).is_ok_and(|it| it == input),
            (_, Some(digest)) => key.verify_pkcs1(digest.local, input, signature).is_ok(),
            (_, None) => key.verify_pkcs1_raw(input, signature).is_ok(),
        })
    }
}

/// Converts an ECDSA signature to `r || s`. Only the canonical encoding is accepted.
fn ecdsa_from_der(der: &[u8], field_bytes: usize) -> Option<Vec<u8>> {
    let mut joined = Vec::new();
    for element in asn1::elements(der)? {
        let number = asn1::number(&element)?;
        joined.resize(joined.len() + field_bytes.checked_sub(number.len())?, 0);
        joined.extend(number);
    }
    (ecdsa_signature_to_der(&joined).ok()? == der).then_some(joined)
}
