//! CNG keys as objects in the cluster: a private key, a public key and an optional certificate,
//! all with the key's name as their label.

use casemate_sdk::{
    AttributeType as A, Attributes, Buffer, Client, Curve, KeyPairSpec, KeyType, Object,
    ObjectClass, Search, limits,
};

use crate::algorithm::{Algorithm, CURVES, Group, usage};
use crate::blob::{Material, PublicKey};
use crate::error::{Nte, Result, ensure};

pub(crate) const ALLOW_EXPORT: u32 = 1;
pub(crate) const ALLOW_PLAINTEXT_EXPORT: u32 = 2;

/// PKCS#11 does not tell ECDH keys from ECDSA keys, so the `CKA_ID` of ours starts with this.
const ECDH_ID_PREFIX: &[u8] = b"ECDH";
const USAGES: [(u32, A); 3] =
    [(usage::DECRYPT, A::Decrypt), (usage::SIGN, A::Sign), (usage::AGREE, A::Derive)];
const DESCRIPTION: [A; 9] = [
    A::Label,
    A::Id,
    A::KeyType,
    A::EcParams,
    A::Decrypt,
    A::Sign,
    A::Derive,
    A::Extractable,
    A::Sensitive,
];

/// The properties that are stored with a key.
#[derive(Clone, Debug)]
pub(crate) struct Description {
    /// `None` for an ephemeral key, which becomes a session key.
    pub(crate) name: Option<String>,
    pub(crate) algorithm: Algorithm,
    pub(crate) usage: u32,
    pub(crate) export_policy: u32,
}

impl Description {
    pub(crate) fn new(name: Option<String>, algorithm: Algorithm) -> Result<Self> {
        name.as_deref().map_or(Ok(()), check_name)?;
        Ok(Self { name, algorithm, usage: algorithm.group.usages(), export_policy: 0 })
    }

    /// Returns `None` for a key that CNG cannot name or use.
    pub(crate) fn of(attributes: &Attributes) -> Option<Self> {
        let has = |attribute| attributes.flag(attribute) == Some(true);
        let algorithm = if attributes.number(A::KeyType)? == KeyType::Rsa.number() {
            Algorithm::RSA
        } else {
            let curve = Curve::from_ec_params(attributes.bytes(A::EcParams)?)
                .filter(|it| CURVES.contains(it))?;
            let marked = attributes.bytes(A::Id).is_some_and(|id| id.starts_with(ECDH_ID_PREFIX));
            let ecdh = marked || (has(A::Derive) && !has(A::Sign));
            Algorithm { group: if ecdh { Group::Ecdh } else { Group::Ecdsa }, curve: Some(curve) }
        };
        let name = str::from_utf8(attributes.bytes(A::Label)?).ok()?.to_owned();
        Some(Self {
            usage: USAGES.iter().filter(|it| has(it.1)).fold(0, |all, it| all | it.0),
            export_policy: match (has(A::Extractable), has(A::Sensitive)) {
                (false, _) => 0,
                (true, true) => ALLOW_EXPORT,
                (true, false) => ALLOW_EXPORT | ALLOW_PLAINTEXT_EXPORT,
            },
            ..Self::new(Some(name), algorithm).ok()?
        })
    }

    pub(crate) fn with_usage(&self, base: Attributes) -> Attributes {
        USAGES.iter().fold(base, |all, it| all.with_flag(it.1, self.usage & it.0 != 0))
    }

    pub(crate) fn with_export_policy(&self, base: Attributes) -> Attributes {
        base.extractable(self.export_policy != 0)
            .with_flag(A::Sensitive, self.export_policy & ALLOW_PLAINTEXT_EXPORT == 0)
    }
}

fn check_name(name: &str) -> Result {
    ensure(
        (1..=limits::LABEL_BYTES_MAX).contains(&name.len()) && !name.contains('\0'),
        Nte::InvalidParameter,
    )
}

fn named(class: ObjectClass, name: &str) -> Attributes {
    Attributes::new().class(class).label(name)
}

pub(crate) fn public_template(group: Group) -> Attributes {
    Attributes::new()
        .class(ObjectClass::PublicKey)
        .with_flag(A::Verify, true)
        .with_flag(A::Encrypt, group == Group::Rsa)
}

pub(crate) fn private_keys(client: &Client, name: &str) -> Result<Vec<Object>> {
    Ok(client.find(named(ObjectClass::PrivateKey, name))?)
}

pub(crate) fn open(client: &Client, name: &str) -> Result<(Description, Object, PublicKey)> {
    check_name(name)?;
    let key = client.find_private_key(name)?;
    let description =
        Description::of(&client.attributes(&key, &DESCRIPTION)?).ok_or(Nte::NotSupported)?;
    let public = PublicKey::from_spki(&client.public_key_der(&key)?)?;
    Ok((description, key.into(), public))
}

pub(crate) fn list(client: &Client) -> Result<Vec<Description>> {
    let filter = Attributes::new().class(ObjectClass::PrivateKey);
    let (mut search, mut keys) = (Search::new(filter).with_attributes(&DESCRIPTION), Vec::new());
    while !search.is_done() {
        let page = search.next_page(client, usize::MAX)?;
        keys.extend(page.iter().filter_map(|found| Description::of(&found.attributes)));
    }
    Ok(keys)
}

/// What `NCryptFinalizeKey` is to do.
#[derive(Clone)]
pub(crate) struct Draft {
    pub(crate) rsa_bits: u64,
    pub(crate) imported: Option<Material>,
    pub(crate) overwrite: bool,
}

/// Generates or imports a key. An overwritten key is deleted only once its successor exists.
pub(crate) fn create(
    client: &Client,
    key: &Description,
    draft: &Draft,
) -> Result<(Object, PublicKey)> {
    if let (Some(name), false) = (&key.name, draft.overwrite) {
        ensure(private_keys(client, name)?.is_empty(), Nte::Exists)?;
    }
    let mut random = [0; 16];
    client.fill_random(&mut random)?;
    let id =
        [if key.algorithm.group == Group::Ecdh { ECDH_ID_PREFIX } else { &[] }, &random].concat();
    let identify = |base: Attributes| {
        base.label(key.name.as_deref().unwrap_or_default())
            .id(id.clone())
            .token(key.name.is_some())
    };
    let public = identify(public_template(key.algorithm.group));
    let secrets = draft.imported.as_ref().and_then(|it| it.private.clone()).unwrap_or_default();
    let private =
        identify(key.with_export_policy(key.with_usage(secrets))).class(ObjectClass::PrivateKey);
    let (object, public) = if let Some(imported) = &draft.imported {
        let companion = client.create_object(imported.public.template(public))?;
        let object =
            client.create_object(private).inspect_err(|_| drop(client.destroy(&companion)))?;
        (object, imported.public.clone())
    } else {
        let spec =
            key.algorithm.curve.map_or(KeyPairSpec::Rsa { bits: draft.rsa_bits }, KeyPairSpec::Ec);
        let pair = client.generate_key_pair(spec, public, private)?;
        (pair.private.into(), PublicKey::from_spki(&client.public_key_der(&pair.public)?)?)
    };
    if let Some(name) = &key.name {
        claim_name(client, name, &object, draft.overwrite)?;
    }
    Ok((object, public))
}

/// Labels need not be unique, so concurrent creators settle on one key by the order of references.
fn claim_name(client: &Client, name: &str, new: &Object, overwrite: bool) -> Result {
    for older in private_keys(client, name)?.iter().filter(|it| it.reference() < new.reference()) {
        match ensure(overwrite, Nte::Exists).and_then(|()| delete(client, name, older)) {
            Err(error) if matches!(error.code, Nte::Exists | Nte::Perm) => {
                delete(client, name, new)?;
                return Err(error);
            }
            Err(error) if error.code != Nte::BadKeyset => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

/// Selects the objects of a class that have the key's label and id.
fn companions(client: &Client, class: ObjectClass, name: &str, key: &Object) -> Result<Attributes> {
    Ok(named(class, name).id(client.attribute(key, A::Id)?.to_vec()))
}

pub(crate) fn delete(client: &Client, name: &str, key: &Object) -> Result {
    let mut others = client.find(companions(client, ObjectClass::PublicKey, name, key)?)?;
    others.extend(client.find(companions(client, ObjectClass::Certificate, name, key)?)?);
    client.destroy(key)?;
    for object in others {
        // The key is gone, so the call has succeeded even if a public object is protected.
        drop(client.destroy(&object));
    }
    Ok(())
}

pub(crate) fn certificate(client: &Client, name: &str, key: &Object) -> Result<Buffer> {
    let found = client.find(companions(client, ObjectClass::Certificate, name, key)?)?;
    Ok(client.attribute(found.last().ok_or(Nte::NotFound)?, A::Value)?)
}

pub(crate) fn set_certificate(client: &Client, name: &str, key: &Object, der: &[u8]) -> Result {
    let attributes = companions(client, ObjectClass::Certificate, name, key)?;
    let previous = client.find(attributes.clone())?;
    client.import_certificate(der, attributes.token(true))?;
    Ok(previous.iter().try_for_each(|object| client.destroy(object))?)
}
