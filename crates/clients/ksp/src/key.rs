//! What a key handle refers to, and its operations.

use std::collections::BTreeMap;
use std::sync::Arc;

use casemate_sdk::{
    AttributeType as A, Attributes, Buffer, Client, EcdhKdf, KeyType, Mechanism, MechanismType,
    Object, ObjectClass, Parameters,
};
use zeroize::Zeroizing;

use crate::algorithm::Group;
use crate::blob::{self, Format, Material, PublicKey};
use crate::error::{Nte, Result, ensure};
use crate::padding::Padding;
use crate::provider::Provider;
use crate::store::{self, Description, Draft};

pub(crate) const DEFAULT_RSA_BITS: u64 = 2_048;

pub(crate) enum State {
    Draft(Draft),
    /// An imported public key has no private object.
    Finalized {
        public: PublicKey,
        private: Option<Object>,
    },
}

pub(crate) struct Key {
    pub(crate) provider: Arc<Provider>,
    pub(crate) description: Description,
    pub(crate) state: State,
    /// Only reported back: machine and user keys share one namespace.
    pub(crate) machine: bool,
    /// Properties that last as long as the handle.
    pub(crate) transient: BTreeMap<String, Vec<u8>>,
}

impl Key {
    const fn new(provider: Arc<Provider>, description: Description, state: State) -> Self {
        Self { provider, description, state, machine: false, transient: BTreeMap::new() }
    }

    pub(crate) fn open(provider: Arc<Provider>, name: &str) -> Result<Self> {
        let (description, private, public) = store::open(&*provider.client()?, name)?;
        Ok(Self::new(provider, description, State::Finalized { public, private: Some(private) }))
    }

    pub(crate) fn create(
        provider: Arc<Provider>,
        description: Description,
        overwrite: bool,
    ) -> Result<Self> {
        if let (Some(name), false) = (&description.name, overwrite) {
            ensure(store::private_keys(&*provider.client()?, name)?.is_empty(), Nte::Exists)?;
        }
        let draft = Draft { rsa_bits: DEFAULT_RSA_BITS, imported: None, overwrite };
        Ok(Self::new(provider, description, State::Draft(draft)))
    }

    /// Makes finalization import this key instead of generating one.
    pub(crate) fn set_material(&mut self, material: Material) -> Result {
        let State::Draft(draft) = &mut self.state else { return Err(Nte::BadKeyState.into()) };
        let (ours, theirs) = (&mut self.description.algorithm, material.algorithm);
        let any_curve = ours.curve.is_none() && ours.group != Group::Rsa;
        ensure(
            if any_curve { theirs.curve.is_some() } else { ours.curve == theirs.curve },
            Nte::BadData,
        )?;
        ensure(material.private.is_some() || self.description.name.is_none(), Nte::NotSupported)?;
        ours.curve = theirs.curve;
        draft.imported = Some(material);
        Ok(())
    }

    pub(crate) fn finalize(&mut self) -> Result {
        let State::Draft(draft) = &self.state else { return Err(Nte::BadKeyState.into()) };
        ensure(self.is_rsa() || self.description.algorithm.curve.is_some(), Nte::InvalidParameter)?;
        self.state = if let Some(Material { public, private: None, .. }) = &draft.imported {
            State::Finalized { public: public.clone(), private: None }
        } else {
            let (private, public) =
                store::create(&*self.provider.client()?, &self.description, draft)?;
            State::Finalized { public, private: Some(private) }
        };
        Ok(())
    }

    pub(crate) fn delete(&self) -> Result {
        self.persisted()
            .map_or(Ok(()), |(name, key)| store::delete(&*self.provider.client()?, name, key))
    }

    pub(crate) fn persisted(&self) -> Option<(&str, &Object)> {
        self.description.name.as_deref().zip(self.private(Nte::BadKey).ok())
    }

    pub(crate) fn is_rsa(&self) -> bool {
        self.description.algorithm.group == Group::Rsa
    }

    pub(crate) fn public(&self) -> Result<&PublicKey> {
        let State::Finalized { public, .. } = &self.state else {
            return Err(Nte::BadKeyState.into());
        };
        Ok(public)
    }

    /// Each function has its own code for a key that has no private half.
    fn private(&self, if_absent: Nte) -> Result<&Object> {
        let State::Finalized { private, .. } = &self.state else {
            return Err(Nte::BadKeyState.into());
        };
        Ok(private.as_ref().ok_or(if_absent)?)
    }

    /// A session object, because a key from another interface may lack a public key object.
    fn public_object(&self, client: &Client) -> Result<Object> {
        let base = store::public_template(self.description.algorithm.group);
        Ok(client.create_object(self.public()?.template(base))?)
    }

    pub(crate) fn export(&self, format: Format) -> Result<Zeroizing<Vec<u8>>> {
        let mut material = Material {
            algorithm: self.description.algorithm,
            public: self.public()?.clone(),
            private: None,
        };
        if format.is_private() {
            // The HSM enforces the export policy by withholding these.
            let secrets = if self.is_rsa() { &blob::RSA_SECRETS[..] } else { &[A::Value] };
            let key = self.private(Nte::BadType)?;
            material.private = Some(self.provider.client()?.attributes(key, secrets)?);
        }
        blob::encode(format, &material)
    }

    fn signature_mechanism(&self, padding: Padding, digest: &[u8]) -> Result<Mechanism> {
        ensure(!digest.is_empty(), Nte::InvalidParameter)?;
        if self.is_rsa() { padding.for_signature(digest) } else { Ok(MechanismType::Ecdsa.into()) }
    }

    pub(crate) fn sign(&self, padding: Padding, digest: &[u8]) -> Result<Buffer> {
        let (key, mechanism) =
            (self.private(Nte::BadAlgId)?, self.signature_mechanism(padding, digest)?);
        Ok(self.provider.client()?.sign_digest(key, mechanism, digest)?)
    }

    pub(crate) fn verify(&self, padding: Padding, digest: &[u8], signature: &[u8]) -> Result {
        let (mechanism, client) =
            (self.signature_mechanism(padding, digest)?, self.provider.client()?);
        Ok(client.verify_digest(&self.public_object(&client)?, mechanism, digest, signature)?)
    }

    pub(crate) fn encrypt(&self, padding: Padding, plaintext: &[u8]) -> Result<Buffer> {
        ensure(self.is_rsa(), Nte::NotSupported)?;
        // Without padding, CNG ignores whatever follows the first block.
        let block = plaintext.get(..self.public()?.output_len());
        let plaintext = block.filter(|_| matches!(padding, Padding::None)).unwrap_or(plaintext);
        let client = self.provider.client()?;
        Ok(client
            .encrypt(&self.public_object(&client)?, padding.for_encryption()?, plaintext)?
            .data)
    }

    pub(crate) fn decrypt(&self, padding: Padding, ciphertext: &[u8]) -> Result<Buffer> {
        ensure(self.is_rsa(), Nte::Perm)?;
        let key = self.private(Nte::Perm)?;
        Ok(self.provider.client()?.decrypt(key, padding.for_encryption()?, ciphertext)?)
    }

    /// Returns the ECDH shared secret, which CNG exposes to the application.
    pub(crate) fn agree(&self, peer: PublicKey) -> Result<Buffer> {
        let PublicKey::Ec { curve, point } = peer else { return Err(Nte::NotSupported.into()) };
        ensure(self.description.algorithm.curve == Some(curve), Nte::InvalidParameter)?;
        let ecdh =
            Parameters::Ecdh { kdf: EcdhKdf::None, shared_data: Vec::new(), public_key: point };
        let readable = Attributes::new()
            .class(ObjectClass::SecretKey)
            .key_type(KeyType::GenericSecret)
            .with_number(A::ValueLen, curve.field_bytes() as u64)
            .extractable(true)
            .with_flag(A::Sensitive, false);
        let client = self.provider.client()?;
        let secret = client.derive_key(
            self.private(Nte::BadKey)?,
            Mechanism::new(MechanismType::Ecdh1Derive, ecdh),
            readable,
        )?;
        Ok(client.attribute(&secret, A::Value)?)
    }
}
