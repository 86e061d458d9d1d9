//! Key generation.

use std::time::Duration;

use casemate_protocol::messages::{Answer, Ask, GenerateKey, GenerateKeyPair, MadePair};

use super::defaults::Origin::Generated;
use super::new_object;
use crate::{
    AttributeType, Attributes, Client, Curve, Error, Found, KeyPair, KeyType, Mechanism,
    MechanismType, MlDsaParameterSet, MlKemParameterSet, Object, ObjectClass, PrivateKey, Profile,
    PublicKey, Result, SecretKey, cloudhsm,
};

/// The type and size of a symmetric key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeySpec {
    /// AES-128.
    Aes128,
    /// AES-192.
    Aes192,
    /// AES-256.
    Aes256,
    /// A key for HMAC or derivation.
    GenericSecret {
        /// The length, at most 1,024.
        bytes: u64,
    },
}

/// The type and size of a key pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyPairSpec {
    /// RSA. The public exponent is 65537 unless the template gives another.
    Rsa {
        /// The size of the modulus, 2,048 to 4,096.
        bits: u64,
    },
    /// A Weierstrass curve, Ed25519 or X25519.
    Ec(Curve),
    /// ML-DSA (FIPS 204).
    MlDsa(MlDsaParameterSet),
    /// ML-KEM (FIPS 203).
    MlKem(MlKemParameterSet),
}

/// Key generation.
impl Client {
    /// Generates a symmetric key.
    ///
    /// # Errors
    /// If the HSM rejects the size or an attribute.
    pub fn generate_key(&self, spec: KeySpec, attributes: Attributes) -> Result<SecretKey> {
        let (mechanism, bytes) = match spec {
            KeySpec::Aes128 => (MechanismType::AesKeyGen, 16),
            KeySpec::Aes192 => (MechanismType::AesKeyGen, 24),
            KeySpec::Aes256 => (MechanismType::AesKeyGen, 32),
            KeySpec::GenericSecret { bytes } => (MechanismType::GenericSecretKeyGen, bytes),
        };
        self.generate_key_with(mechanism, attributes.with_number(AttributeType::ValueLen, bytes))
    }

    /// Generates a symmetric key whose size is in `attributes`, like `C_GenerateKey`.
    ///
    /// # Errors
    /// If the HSM rejects the mechanism or an attribute.
    pub fn generate_key_with(
        &self,
        mechanism: impl Into<Mechanism>,
        attributes: Attributes,
    ) -> Result<SecretKey> {
        let request = GenerateKey {
            mechanism: Some(mechanism.into().into_wire()),
            template: Some(self.template(attributes, Generated(ObjectClass::SecretKey))?),
        };
        new_object(self.call(Ask::GenerateKey(request))?).map(SecretKey::from_object)
    }

    /// Generates a key pair.
    ///
    /// # Errors
    /// If the HSM rejects the size or an attribute.
    pub fn generate_key_pair(
        &self,
        spec: KeyPairSpec,
        public: Attributes,
        private: Attributes,
    ) -> Result<KeyPair> {
        self.generate_key_pair_within(spec, public, private, self.config().deadline)
    }

    /// Like [`Self::generate_key_pair`], with another deadline than the configured one. The time
    /// that an RSA key takes varies widely.
    ///
    /// # Errors
    /// If the HSM rejects the size or an attribute.
    pub fn generate_key_pair_within(
        &self,
        spec: KeyPairSpec,
        public: Attributes,
        private: Attributes,
        deadline: Duration,
    ) -> Result<KeyPair> {
        let mechanism = match spec {
            KeyPairSpec::Rsa { .. } => MechanismType::RsaPkcsKeyPairGen,
            KeyPairSpec::Ec(curve) => generator(curve),
            KeyPairSpec::MlDsa(_) => MechanismType::MlDsaKeyPairGen,
            KeyPairSpec::MlKem(_) => MechanismType::MlKemKeyPairGen,
        };
        let public = match spec {
            KeyPairSpec::Rsa { bits } => public.with_number(AttributeType::ModulusBits, bits),
            KeyPairSpec::Ec(curve) => public.with_bytes(AttributeType::EcParams, curve.ec_params()),
            KeyPairSpec::MlDsa(set) => public.with_number(AttributeType::ParameterSet, set as u64),
            KeyPairSpec::MlKem(set) => public.with_number(AttributeType::ParameterSet, set as u64),
        };
        key_pair(self.request_key_pair(mechanism.into(), public, private, deadline)?)
    }

    /// Generates a key pair whose size is in `public`, like `C_GenerateKeyPair`.
    ///
    /// # Errors
    /// If the HSM rejects the mechanism or an attribute.
    pub fn generate_key_pair_with(
        &self,
        mechanism: impl Into<Mechanism>,
        public: Attributes,
        private: Attributes,
    ) -> Result<KeyPair> {
        key_pair(self.request_key_pair(
            mechanism.into(),
            public,
            private,
            self.config().deadline,
        )?)
    }

    /// Like [`Self::generate_key_pair_with`], but returns the public and the private key with their public attributes.
    ///
    /// # Errors
    /// If the HSM rejects the mechanism or an attribute.
    pub fn generate_key_pair_with_attributes(
        &self,
        mechanism: impl Into<Mechanism>,
        public: Attributes,
        private: Attributes,
    ) -> Result<(Found, Found)> {
        let pair =
            self.request_key_pair(mechanism.into(), public, private, self.config().deadline)?;
        Ok((Found::of_new_key(pair.public)?, Found::of_new_key(pair.private)?))
    }

    fn request_key_pair(
        &self,
        mut mechanism: Mechanism,
        public: Attributes,
        mut private: Attributes,
        deadline: Duration,
    ) -> Result<MadePair> {
        // AWS generates Ed25519 keys with the mechanism of the Weierstrass curves.
        if self.profile() == Profile::CloudHsm
            && mechanism.kind() == MechanismType::EcKeyPairGen
            && cloudhsm::names_ed25519(&public)
        {
            private = cloudhsm::with_standard_ed25519_type(private);
            mechanism = MechanismType::EcEdwardsKeyPairGen.into();
        }
        let request = GenerateKeyPair {
            mechanism: Some(mechanism.into_wire()),
            public: Some(self.template(public, Generated(ObjectClass::PublicKey))?),
            private: Some(self.template(private, Generated(ObjectClass::PrivateKey))?),
        };
        let answer = self.transport.call_within(Ask::GenerateKeyPair(request), deadline)?;
        let Answer::PairMade(pair) = answer else { return Err(Error::UnexpectedReply) };
        Ok(pair)
    }
}

fn key_pair(pair: MadePair) -> Result<KeyPair> {
    Ok(KeyPair {
        public: PublicKey::from_object(Object::from_wire(pair.public)?),
        private: PrivateKey::from_object(Object::from_wire(pair.private)?),
    })
}

const fn generator(curve: Curve) -> MechanismType {
    match curve.key_type() {
        KeyType::EcEdwards => MechanismType::EcEdwardsKeyPairGen,
        KeyType::EcMontgomery => MechanismType::EcMontgomeryKeyPairGen,
        _ => MechanismType::EcKeyPairGen,
    }
}
