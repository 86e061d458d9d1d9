//! `casemate key wrap` and `unwrap`.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use casemate_sdk::quorum::EC_OR_EDWARDS;
use casemate_sdk::{
    AttributeType, Attributes, KeyType, Mechanism, MechanismType, Oaep, ObjectClass, Parameters,
    Refusal,
};
use casemate_usage::spelled;
use clap::{Args, ValueEnum};
use serde_json::json;

use super::sharing::Access;
use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::{Result, usage};
use crate::input::algorithms::{HashName, MgfName};
use crate::input::files::{base64_or_file, write};
use crate::input::key_filter::hex_bytes;
use crate::keys::Keys;
use crate::output::Output;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Algorithm {
    /// AES-GCM, with an IV that the HSM generates
    AesGcm,
    /// AES-GCM, with the IV in front of the wrapped key
    CloudhsmAesGcm,
    /// RFC 3394
    AesNoPad,
    /// PKCS#5 padding, then RFC 3394
    AesPkcs5Pad,
    /// RFC 5649
    AesZeroPad,
    /// RFC 5649 under a temporary AES-256 key, which RSA-OAEP wraps
    RsaAes,
    /// RSA-OAEP, for secret keys
    RsaOaep,
    /// RSA PKCS#1 v1.5, for secret keys; not in FIPS mode
    RsaPkcs,
}

#[derive(Debug, Args)]
struct MechanismArgs {
    /// Wrapping mechanism
    #[arg(value_parser = spelled::<Algorithm>())]
    mechanism: Algorithm,
    /// Length of the GCM tag [default: 128]
    #[arg(long)]
    tag_length_bits: Option<u64>,
    /// Additional authenticated data of GCM
    #[arg(long, value_name = "HEX")]
    aad: Option<String>,
    /// Hash function of OAEP [default: sha256]
    #[arg(long, value_parser = spelled::<HashName>())]
    hash_function: Option<HashName>,
    /// Mask generation function of OAEP [default: MGF1 with the hash function]
    #[arg(long, value_parser = spelled::<MgfName>())]
    mgf: Option<MgfName>,
}

fn hex_option(name: &str, text: Option<&str>) -> Result<Vec<u8>> {
    let text = text.unwrap_or_default();
    hex_bytes(text).ok_or_else(|| usage(format!("{name} {text} is not hexadecimal")))
}

impl MechanismArgs {
    /// The class of the key that wraps or unwraps: `half` if the mechanism takes a key pair.
    const fn key_class(&self, half: ObjectClass) -> ObjectClass {
        match self.mechanism {
            Algorithm::RsaAes | Algorithm::RsaOaep | Algorithm::RsaPkcs => half,
            _ => ObjectClass::SecretKey,
        }
    }

    fn build(&self, iv: Vec<u8>) -> Result<Mechanism> {
        let is_gcm = matches!(self.mechanism, Algorithm::AesGcm | Algorithm::CloudhsmAesGcm);
        if !is_gcm && (self.tag_length_bits.is_some() || self.aad.is_some()) {
            return Err(usage("--tag-length-bits and --aad are for aes-gcm and cloudhsm-aes-gcm"));
        }
        let is_oaep = matches!(self.mechanism, Algorithm::RsaAes | Algorithm::RsaOaep);
        if !is_oaep && (self.hash_function.is_some() || self.mgf.is_some()) {
            return Err(usage("--hash-function and --mgf are for rsa-aes and rsa-oaep"));
        }
        let aad = hex_option("--aad", self.aad.as_deref())?;
        let gcm = Parameters::Gcm { iv, aad, tag_bits: self.tag_length_bits.unwrap_or(128) };
        let hash = self.hash_function.unwrap_or(HashName::Sha256).hash()?;
        let oaep = Oaep { hash, mgf: self.mgf.map_or(hash, MgfName::hash), label: Vec::new() };
        let (kind, parameters) = match self.mechanism {
            Algorithm::AesGcm => (MechanismType::AesGcm, gcm),
            Algorithm::CloudhsmAesGcm => (MechanismType::CloudHsmAesGcm, gcm),
            Algorithm::AesNoPad => (MechanismType::CloudHsmAesKeyWrapNoPad, Parameters::None),
            Algorithm::AesPkcs5Pad => (MechanismType::CloudHsmAesKeyWrapPkcs5Pad, Parameters::None),
            Algorithm::AesZeroPad => (MechanismType::CloudHsmAesKeyWrapZeroPad, Parameters::None),
            Algorithm::RsaAes => {
                (MechanismType::RsaAesKeyWrap, Parameters::RsaAes { aes_bits: 256, oaep })
            }
            Algorithm::RsaOaep => (MechanismType::RsaPkcsOaep, Parameters::Oaep(oaep)),
            Algorithm::RsaPkcs => (MechanismType::RsaPkcs, Parameters::None),
        };
        Ok(Mechanism::new(kind, parameters))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Wrap {
    #[command(flatten)]
    how: MechanismArgs,
    /// The key to export: attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    payload_filter: Vec<String>,
    /// The wrapping key, selected in the same way
    #[arg(long, num_args = 1.., required = true)]
    wrapping_filter: Vec<String>,
    /// Write the wrapped key to this file, in binary
    #[arg(long)]
    path: Option<PathBuf>,
    #[command(flatten)]
    approval: Approval,
}

impl Wrap {
    pub(super) fn run(self, keys: &Keys<'_>, output: &Output) -> Result {
        let mechanism = self.how.build(Vec::new())?;
        let payload = keys
            .select_of(&self.payload_filter, &[ObjectClass::SecretKey, ObjectClass::PrivateKey])?;
        let wrapping =
            keys.select_of(&self.wrapping_filter, &[self.how.key_class(ObjectClass::PublicKey)])?;
        let wrapped = self.approval.run(keys.client.quorum(), || {
            Ok(keys.client.wrap_key(&*wrapping, mechanism, &*payload)?)
        })?;

        let encoded = BASE64.encode(&*wrapped.data);
        let mut data = json!({});
        for (name, value) in [
            ("payload_key_reference", payload.to_string()),
            ("wrapping_key_reference", wrapping.to_string()),
            ("wrapped_key_data", encoded.clone()),
        ] {
            // AWS's guide spells these with hyphens for this mechanism, so scripts expect either.
            if output.is_cloudhsm() && self.how.mechanism == Algorithm::RsaAes {
                data[name.replace('_', "-")] = value.as_str().into();
            }
            data[name] = value.into();
        }
        let mut text = encoded;
        if let Some(path) = &self.path {
            write(path, &*wrapped.data)?;
            text = format!("wrote key {payload} to {}", path.display());
        }
        if let Some(iv) = wrapped.iv.filter(|_| self.how.mechanism == Algorithm::AesGcm) {
            let iv = format!("0x{}", hex::encode(&*iv));
            text = format!("{text}\nunwrap with --iv {iv}");
            data["iv"] = iv.into();
        }
        output.result(&text, data);
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum KeyTypeClass {
    Aes,
    Des3,
    GenericSecret,
    RsaPrivate,
    /// Also Ed25519
    EcPrivate,
    /// Unlike ec-private, it needs only one attempt, and so only one quorum token
    Ed25519Private,
    /// Needs --attributes mldsa-algorithm=…
    MlDsaPrivate,
}

#[derive(Debug, Args)]
pub(crate) struct Unwrap {
    #[command(flatten)]
    how: MechanismArgs,
    /// The unwrapping key: attr.NAME=VALUE or key-reference=0x…; all must match
    #[arg(long, num_args = 1.., required = true)]
    filter: Vec<String>,
    /// The wrapped key, in base64
    #[arg(long, required_unless_present = "data_path")]
    data: Option<String>,
    /// File with the wrapped key, in binary
    #[arg(long, conflicts_with = "data")]
    data_path: Option<PathBuf>,
    /// The IV that `key wrap aes-gcm` printed
    #[arg(long, value_name = "HEX", required_if_eq("mechanism", "aes-gcm"))]
    iv: Option<String>,
    /// Type of the wrapped key
    #[arg(long, value_parser = spelled::<KeyTypeClass>())]
    key_type_class: KeyTypeClass,
    /// Label of the new key
    #[arg(long)]
    label: String,
    /// Create a session key, which ends with the login
    #[arg(long)]
    session: bool,
    /// Attributes, as NAME=VALUE
    #[arg(long, num_args = 0..)]
    attributes: Vec<String>,
    #[command(flatten)]
    access: Access,
    #[command(flatten)]
    approval: Approval,
}

impl Unwrap {
    pub(super) fn run(self, keys: &Keys<'_>, context: &Context) -> Result {
        if self.iv.is_some() && self.how.mechanism != Algorithm::AesGcm {
            return Err(usage("--iv is for aes-gcm"));
        }
        let mechanism = self.how.build(hex_option("--iv", self.iv.as_deref())?)?;
        let wrapped = base64_or_file(self.data.as_deref(), self.data_path.as_deref())?;
        let (class, key_type) = match self.key_type_class {
            KeyTypeClass::Aes => (ObjectClass::SecretKey, KeyType::Aes),
            KeyTypeClass::Des3 => (ObjectClass::SecretKey, KeyType::Des3),
            KeyTypeClass::GenericSecret => (ObjectClass::SecretKey, KeyType::GenericSecret),
            KeyTypeClass::RsaPrivate => (ObjectClass::PrivateKey, KeyType::Rsa),
            KeyTypeClass::EcPrivate => (ObjectClass::PrivateKey, KeyType::Ec),
            KeyTypeClass::Ed25519Private => (ObjectClass::PrivateKey, KeyType::EcEdwards),
            KeyTypeClass::MlDsaPrivate => (ObjectClass::PrivateKey, KeyType::MlDsa),
        };
        let base = self.access.guarded(Attributes::new().token(!self.session).label(&self.label));
        let mut template =
            keys.template(base.class(class).key_type(key_type), class, &self.attributes)?;
        // At AWS, Ed25519 keys have the type of the other curves. A wrong first guess would use a token up.
        let mut guesses = key_type == KeyType::Ec;
        if guesses && self.approval.is_given() && context.anonymous()?.status()?.feature_level >= 3
        {
            template = template.with_number(AttributeType::KeyType, EC_OR_EDWARDS);
            guesses = false;
        }
        let by = keys.select_of(&self.filter, &[self.how.key_class(ObjectClass::PrivateKey)])?;
        let unwrap = |template| keys.client.unwrap_key(&*by, &mechanism, &wrapped, template);
        let key = self.approval.run(keys.client.quorum(), || match unwrap(template.clone()) {
            Err(error) if guesses && error.refusal() == Some(Refusal::WrappedKeyInvalid) => {
                Ok(unwrap(template.key_type(KeyType::EcEdwards)).map_err(|_second| error)?)
            }
            key => Ok(key?),
        })?;
        let key = keys.keep(key);
        context.output.result(&format!("unwrapped key {key}"), json!({ "key": keys.json(&key)? }));
        Ok(())
    }
}
