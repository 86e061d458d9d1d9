//! Single-part operations for Tokio tasks.

use std::sync::Arc;

use bytes::Bytes;
use casemate_client::AsyncDriver;
use casemate_protocol::messages::{
    Answer, Ask, Data, DeriveKey, GenerateKeyPair, GetAttributes, Operation, Part,
};

use super::{BUFFERED_LEN_MAX, KeyUse, data_key, sign, zero_iv};
use crate::{
    AttributeType, Attributes, Buffer, Ciphertext, Client, Curve, DataKey, Digest, Error, KeyType,
    Mechanism, MechanismType, Object, ObjectClass, PrivateOrSecretKey, PublicOrSecretKey, Refusal,
    Result, SecretKey,
};

struct Shared(Client);

impl AsRef<casemate_client::Client> for Shared {
    fn as_ref(&self) -> &casemate_client::Client {
        &self.0.transport
    }
}

/// A [`Client`] whose cryptographic operations hold no thread. Concurrent calls are pipelined and
/// batched on its connections, fail over in the same way, and can be cancelled. Each input is at
/// most 64 MiB. It needs the `tokio` feature, Unix, and a runtime with I/O and timers.
pub struct AsyncClient {
    shared: Arc<Shared>,
    driver: AsyncDriver,
}

impl From<Client> for AsyncClient {
    fn from(client: Client) -> Self {
        let shared = Arc::new(Shared(client));
        Self { driver: AsyncDriver::new(Arc::clone(&shared) as Arc<_>), shared }
    }
}

#[expect(clippy::missing_errors_doc, reason = "each fails like the blocking method that it links")]
impl AsyncClient {
    /// The client for everything else, such as logging in. Call it through `spawn_blocking`.
    #[must_use]
    pub fn blocking(&self) -> &Client {
        &self.shared.0
    }

    /// See [`Client::encrypt`].
    pub async fn encrypt(
        &self,
        key: &impl PublicOrSecretKey,
        mechanism: impl Into<Mechanism>,
        plaintext: impl Into<Buffer>,
    ) -> Result<Ciphertext> {
        let (key, mechanism): (&Object, Mechanism) = (key.as_ref(), mechanism.into());
        // The HSM refuses the IV in FIPS mode. An attempt counts even if it fails, because it can also be cancelled.
        if mechanism.has_zero_iv() {
            let attributes = key.session_attributes();
            zero_iv::check_origin(attributes.ok_or(Error::ZeroIv("under a stored key"))?)?;
            let probe = zero_iv::Probe::of_process();
            let request = whole(key, probe.mechanism(), probe.message.as_slice().into())?;
            let probed = data(self.driver.call(Ask::Encrypt(request)).await?)?;
            zero_iv::claim(&Ciphertext::from_wire(probed))?;
        }
        let request = whole(key, mechanism, plaintext.into())?;
        data(self.driver.call(Ask::Encrypt(request)).await?).map(Ciphertext::from_wire)
    }

    /// See [`Client::decrypt`].
    pub async fn decrypt(
        &self,
        key: &impl PrivateOrSecretKey,
        mechanism: impl Into<Mechanism>,
        ciphertext: impl Into<Buffer>,
    ) -> Result<Buffer> {
        let request = whole(key.as_ref(), mechanism.into(), ciphertext.into())?;
        Ok(Buffer(data(self.driver.call(Ask::Decrypt(request)).await?)?.data))
    }

    /// See [`Client::generate_data_key`].
    pub async fn generate_data_key(
        &self,
        key: &SecretKey,
        aad: &[u8],
        length: usize,
    ) -> Result<DataKey> {
        let mechanism = data_key::mechanism(aad, length, false)?;
        DataKey::split(self.encrypt(key, mechanism, Buffer::default()).await?.data, length)
    }

    /// See [`Client::generate_data_key_without_plaintext`].
    pub async fn generate_data_key_without_plaintext(
        &self,
        key: &SecretKey,
        aad: &[u8],
        length: usize,
    ) -> Result<Buffer> {
        let mechanism = data_key::mechanism(aad, length, true)?;
        Ok(self.encrypt(key, mechanism, Buffer::default()).await?.data)
    }

    /// Generates a key pair on a Weierstrass curve, for use outside the HSM. Returns its DER
    /// `SubjectPublicKeyInfo` and its private scalar. See [`Client::generate_key_pair`].
    pub async fn generate_ec_data_key(&self, curve: Curve) -> Result<(Buffer, Buffer)> {
        let public = Attributes::new().with_bytes(AttributeType::EcParams, curve.ec_params());
        let request = GenerateKeyPair {
            mechanism: Some(Mechanism::from(MechanismType::EcKeyPairGen).into_wire()),
            public: Some(public.into_wire()),
            private: Some(readable().into_wire()),
        };
        let Answer::PairMade(pair) = self.driver.call(Ask::GenerateKeyPair(request)).await? else {
            return Err(Error::UnexpectedReply);
        };

        let (public, private) = (Object::from_wire(pair.public)?, Object::from_wire(pair.private)?);
        let spki = self.attribute(&public, AttributeType::PublicKeyInfo).await?;
        Ok((spki, self.attribute(&private, AttributeType::Value).await?))
    }

    /// Derives a secret of `length` bytes, for use outside the HSM. See [`Client::derive_key`].
    pub async fn derive_secret(
        &self,
        key: &impl PrivateOrSecretKey,
        mechanism: impl Into<Mechanism>,
        length: usize,
    ) -> Result<Buffer> {
        let key: &Object = key.as_ref();
        let secret = readable().class(ObjectClass::SecretKey).key_type(KeyType::GenericSecret);
        let request = DeriveKey {
            base_key: Some(key.to_wire()),
            mechanism: Some(mechanism.into().into_wire()),
            template: Some(secret.with_number(AttributeType::ValueLen, length as u64).into_wire()),
        };
        let Answer::Made(made) = self.driver.call(Ask::DeriveKey(request)).await? else {
            return Err(Error::UnexpectedReply);
        };
        self.attribute(&Object::from_wire(Some(made))?, AttributeType::Value).await
    }

    /// Reads an attribute of a session key, from its handle if that has the attribute.
    async fn attribute(&self, key: &Object, attribute: AttributeType) -> Result<Buffer> {
        if let Some(value) = key.session_attributes().and_then(|it| it.bytes(attribute)) {
            return Ok(value.into());
        }

        let request =
            GetAttributes { object: Some(key.to_wire()), attributes: vec![attribute.number()] };
        let Answer::Attributes(mut found) = self.driver.call(Ask::GetAttributes(request)).await?
        else {
            return Err(Error::UnexpectedReply);
        };
        let answer = found.attributes.pop().ok_or(Error::UnexpectedReply)?;
        match answer.error {
            Some(error) => Err(Refusal::from(error).into()),
            None => Ok(answer.value.into()),
        }
    }

    /// See [`Client::sign`].
    pub async fn sign(
        &self,
        key: &impl PrivateOrSecretKey,
        mechanism: impl Into<Mechanism>,
        message: &[u8],
    ) -> Result<Buffer> {
        let request = prehashed(key.as_ref(), mechanism.into(), message)?;
        Ok(Buffer(data(self.driver.call(Ask::Sign(request)).await?)?.data))
    }

    /// See [`Client::sign_digest`].
    pub async fn sign_digest(
        &self,
        key: &impl PrivateOrSecretKey,
        mechanism: impl Into<Mechanism>,
        digest: &[u8],
    ) -> Result<Buffer> {
        let request = whole(key.as_ref(), mechanism.into(), digest.into())?;
        Ok(Buffer(data(self.driver.call(Ask::Sign(request)).await?)?.data))
    }

    /// See [`Client::verify`].
    pub async fn verify(
        &self,
        key: &impl PublicOrSecretKey,
        mechanism: impl Into<Mechanism>,
        message: &[u8],
        signature: &[u8],
    ) -> Result<()> {
        let request = prehashed(key.as_ref(), mechanism.into(), message)?;
        match self.driver.call(sign::verification(request, signature)).await? {
            Answer::Done(_) => Ok(()),
            _ => Err(Error::UnexpectedReply),
        }
    }
}

/// The template of a session key whose value can be read.
fn readable() -> Attributes {
    Attributes::new().extractable(true).with_flag(AttributeType::Sensitive, false)
}

fn whole(key: &Object, mechanism: Mechanism, input: Buffer) -> Result<Operation> {
    if input.len() > BUFFERED_LEN_MAX {
        return Err(Refusal::DataLength.into());
    }
    Ok(KeyUse::new(key, mechanism).into_request(input.0, Part::Whole, Bytes::new()))
}

fn prehashed(key: &Object, mechanism: Mechanism, message: &[u8]) -> Result<Operation> {
    let Some(hash) = mechanism.prehash() else { return whole(key, mechanism, message.into()) };
    let mut digest = Digest::new(hash);
    digest.update(message);
    whole(key, mechanism, digest.finish().into())
}

fn data(answer: Answer) -> Result<Data> {
    let Answer::Data(data) = answer else { return Err(Error::UnexpectedReply) };
    Ok(data)
}
