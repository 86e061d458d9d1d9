//! Moves keys between the tokens under a one-time AES key that only they know.
//!
//! The cluster generates an RSA pair. The source generates the AES key and wraps it with the public half.
//! All three are session objects, so neither token keeps anything. A source that wraps no key with that AES key may
//! still do so with the RSA key, through `CKM_RSA_AES_KEY_WRAP`.

use casemate_sdk::{
    AttributeType, Attributes, Client, Hash, KeyPairSpec, KeyType, Mechanism, MechanismType, Oaep,
    Object, ObjectClass, Parameters,
};
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource};
use cryptoki::mechanism::vendor_defined::VendorDefinedMechanism;
use cryptoki::mechanism::{Mechanism as Theirs, MechanismType as TheirType};
use cryptoki::object::{self, Attribute, ObjectHandle};
use cryptoki::session::Session;

use super::Failure;
use super::rsa_aes::{self, RsaAesParams};
use super::source::{Source, describe};
use super::template::ulong;

/// A key under one of the transport keys.
pub(super) struct Wrapped {
    unwrapping_key: Object,
    mechanism: Mechanism,
    bytes: Vec<u8>,
}

/// Values that depend only on a key's content, as far as its attributes allow computing them.
pub(super) struct KeyTag {
    mac: Option<Vec<u8>>,
    wrapped: Option<Vec<u8>>,
}

impl KeyTag {
    /// `None` if the two have no kind of value in common.
    pub(super) fn same_key(&self, other: &Self) -> Option<bool> {
        let equal =
            |one: &Option<Vec<u8>>, other: &Option<Vec<u8>>| Some(one.as_ref()? == other.as_ref()?);
        equal(&self.wrapped, &other.wrapped).or_else(|| equal(&self.mac, &other.mac))
    }
}

/// Turns a refusal into `None`.
fn if_allowed<T>(result: casemate_sdk::Result<T>) -> casemate_sdk::Result<Option<T>> {
    match result {
        Err(error) if error.refusal().is_some() => Ok(None),
        result => result.map(Some),
    }
}

pub(super) struct Transport<'a> {
    session: &'a Session,
    pub(super) client: &'a Client,
    aes: Channel,
    rsa: Channel,
    /// The hash that the source accepts for OAEP.
    hash: Hash,
}

/// A transport key in the source, and its counterpart in the cluster.
struct Channel {
    wrapping_key: ObjectHandle,
    unwrapping_key: Object,
}

/// One of the source's wrapping mechanisms, with the ways in which tokens implement it.
type Method<'a> = (&'a Channel, Theirs<'a>, Vec<Mechanism>);

fn unwrap_only() -> Attributes {
    Attributes::new()
        .extractable(false)
        .with_flag(AttributeType::Unwrap, true)
        .with_flag(AttributeType::Decrypt, false)
        .with_flag(AttributeType::Sign, false)
}

fn oaep(hash: Hash) -> PkcsOaepParams<'static> {
    let (hash, mgf) = if hash == Hash::Sha1 {
        (TheirType::SHA1, PkcsMgfType::MGF1_SHA1)
    } else {
        (TheirType::SHA256, PkcsMgfType::MGF1_SHA256)
    };
    PkcsOaepParams::new(hash, mgf, PkcsOaepSource::empty())
}

fn import_rsa_key(
    session: &Session,
    modulus: Vec<u8>,
    exponent: Vec<u8>,
) -> cryptoki::error::Result<ObjectHandle> {
    session.create_object(&[
        Attribute::Class(object::ObjectClass::PUBLIC_KEY),
        Attribute::KeyType(object::KeyType::RSA),
        Attribute::Token(false),
        Attribute::Wrap(true),
        Attribute::Modulus(modulus),
        Attribute::PublicExponent(exponent),
    ])
}

/// Generates the AES key in the source, and wraps it with an RSA public key.
fn generate_aes_key(
    session: &Session,
    public: ObjectHandle,
) -> cryptoki::error::Result<(ObjectHandle, Hash, Vec<u8>)> {
    let template = [
        Attribute::Token(false),
        Attribute::ValueLen(32.into()),
        Attribute::Sensitive(true),
        Attribute::Extractable(true),
        Attribute::Wrap(true),
        Attribute::Decrypt(false),
    ];
    let key = session.generate_key(&Theirs::AesKeyGen, &template)?;
    let wrap = |hash| {
        session
            .wrap_key(&Theirs::RsaPkcsOaep(oaep(hash)), public, key)
            .map(|wrapped| (key, hash, wrapped))
    };
    // SoftHSM has OAEP with SHA-1 only, where collisions do not matter.
    wrap(Hash::Sha256).or_else(|_error| wrap(Hash::Sha1))
}

impl<'a> Transport<'a> {
    pub(super) fn establish(source: &'a Source, client: &'a Client) -> Result<Self, Failure> {
        let (session, spec) = (&source.session, KeyPairSpec::Rsa { bits: 3072 });
        let pair = client.generate_key_pair(spec, Attributes::new(), unwrap_only())?;
        let modulus = client.attribute(&pair.public, AttributeType::Modulus)?.to_vec();
        let exponent = client.attribute(&pair.public, AttributeType::PublicExponent)?.to_vec();
        let unsupported = |error| {
            let cause = describe(&error);
            Failure::Object(format!("the source token cannot send an AES key by RSA-OAEP: {cause}"))
        };
        let public = import_rsa_key(session, modulus, exponent).map_err(unsupported)?;
        let (wrapping_key, hash, wrapped) =
            generate_aes_key(session, public).map_err(unsupported)?;
        let aes = unwrap_only().class(ObjectClass::SecretKey).key_type(KeyType::Aes);
        let aes = aes.with_flag(AttributeType::Wrap, true);
        let unwrapping_key =
            client.unwrap_key(&pair.private, Mechanism::rsa_oaep(hash), wrapped, aes)?;
        let aes = Channel { wrapping_key, unwrapping_key };
        let rsa = Channel { wrapping_key: public, unwrapping_key: pair.private.into() };
        Ok(Self { session, client, aes, rsa, hash })
    }

    /// Returns the methods, best first.
    fn methods<'b>(
        &'b self,
        key_bytes: Option<u64>,
        rsa_aes: &'b RsaAesParams<'_>,
    ) -> Vec<Method<'b>> {
        let (kwp, pkcs5) =
            (MechanismType::AesKeyWrapKwp, MechanismType::CloudHsmAesKeyWrapPkcs5Pad);
        let mut methods = vec![(&self.aes, Theirs::AesKeyWrapPad, vec![kwp.into(), pkcs5.into()])];
        if let Ok(zero_pad) =
            TheirType::new_vendor_defined(ulong(MechanismType::CloudHsmAesKeyWrapZeroPad.number()))
        {
            let mechanism = VendorDefinedMechanism::new::<()>(zero_pad, None);
            methods.push((&self.aes, Theirs::VendorDefined(mechanism), vec![kwp.into()]));
        }
        let oaep = Oaep { hash: self.hash, mgf: self.hash, label: Vec::new() };
        let ours = Mechanism::new(
            MechanismType::RsaAesKeyWrap,
            Parameters::RsaAes { aes_bits: rsa_aes::AES_BITS, oaep },
        );
        methods.push((&self.rsa, rsa_aes.mechanism(), vec![ours]));
        // Tokens pad other lengths with zeros, which would change the key.
        if key_bytes.is_some_and(|bytes| bytes % 8 == 0) {
            methods.push((&self.aes, Theirs::AesKeyWrap, vec![MechanismType::AesKeyWrap.into()]));
        }
        let mut iv = [0; 16];
        iv.copy_from_slice(casemate_crypto::Secret::random(16).expose());
        let cbc = Mechanism::new(MechanismType::AesCbcPad, Parameters::Iv(iv.into()));
        methods.push((&self.aes, Theirs::AesCbcPad(iv), vec![cbc]));
        methods
    }

    /// Wraps a key with the first method that both sides accept, and unwraps it as a session object.
    pub(super) fn transfer(
        &self,
        key: ObjectHandle,
        attributes: &Attributes,
    ) -> Result<(Object, Wrapped), Failure> {
        let (mut wrap_failure, mut unwrap_failure) = (None, None);
        let oaep = oaep(self.hash);
        let rsa_aes = RsaAesParams::new(&oaep);
        for (channel, theirs, ours) in
            self.methods(attributes.number(AttributeType::ValueLen), &rsa_aes)
        {
            let bytes = match self.session.wrap_key(&theirs, channel.wrapping_key, key) {
                Ok(bytes) => bytes,
                Err(error) => {
                    wrap_failure.get_or_insert(error);
                    continue;
                }
            };
            for mechanism in ours {
                let unwrapping_key = channel.unwrapping_key.clone();
                let wrapped = Wrapped { unwrapping_key, mechanism, bytes: bytes.clone() };
                match self.unwrap(&wrapped, attributes.clone()) {
                    Ok(object) => return Ok((object, wrapped)),
                    Err(error) if error.refusal().is_none() => return Err(error.into()),
                    Err(error) => unwrap_failure.get_or_insert(error),
                };
            }
        }
        let cause = wrap_failure.as_ref().map(describe).unwrap_or_default();
        Err(unwrap_failure.map_or(Failure::NotWrapped(cause), Failure::from))
    }

    /// Computes the tag of a key in the cluster.
    pub(super) fn tag(&self, key: &Object) -> casemate_sdk::Result<KeyTag> {
        use MechanismType::{AesKeyWrapKwp, Sha256Hmac, Sha384Hmac, Sha512Hmac};
        let wrapped =
            if_allowed(self.client.wrap_key(&self.aes.unwrapping_key, AesKeyWrapKwp, key))?;
        let mut macs = [Sha256Hmac, Sha384Hmac, Sha512Hmac].into_iter().filter_map(|hmac| {
            if_allowed(self.client.sign(key, hmac, b"casemate migrate")).transpose()
        });
        let mac = macs.next().transpose()?.map(|mac| mac.to_vec());
        Ok(KeyTag { mac, wrapped: wrapped.map(|wrapped| wrapped.data.to_vec()) })
    }

    pub(super) fn unwrap(
        &self,
        key: &Wrapped,
        attributes: Attributes,
    ) -> casemate_sdk::Result<Object> {
        self.client.unwrap_key(&key.unwrapping_key, &key.mechanism, key.bytes.clone(), attributes)
    }
}
