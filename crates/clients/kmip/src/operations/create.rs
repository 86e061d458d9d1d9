//! Create, Create Key Pair, Register and Derive Key.

use super::Context;
use super::new_object::{Template, generated, inherit, initial};
use crate::attributes::{Attribute, rules};
use crate::enumerations::{LinkType, ObjectType};
use crate::error::{Failure, Reason, Result};
use crate::keys;
use crate::keys::derivation::Derivation;
use crate::keys::import::Import;
use crate::keys::wrapping::{self, WrappingKey};
use crate::lifecycle::{self, Use};
use crate::store::Uid;
use crate::ttlv::{Structure, Tag};

pub(super) fn create(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let kind = ObjectType::SymmetricKey;
    if payload.required::<u32>(Tag::OBJECT_TYPE)? != kind as u32 {
        return Err(Failure::invalid_field("Create generates only symmetric keys"));
    }
    let attributes = generated(context.now, kind, Template::SINGLE.read(context, payload)?)?;
    let uid = context.store.create(|uid| {
        context.store.check_names(&attributes)?;
        Ok(vec![keys::generate_symmetric(context.client, uid, attributes.clone())?])
    })?;
    let mut response = Structure::new().with(Tag::OBJECT_TYPE, kind);
    response.0.extend(context.created(uid).0);
    Ok(response)
}

pub(super) fn create_key_pair(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let mut common = Template::COMMON.read(context, payload)?;
    let private = inherit(Template::PRIVATE.read(context, payload)?, &common);
    // A pair whose public key could not be fetched would be useless.
    common.retain(|it| ![rules::SENSITIVE, rules::EXTRACTABLE].contains(&it.name.as_str()));
    let public = inherit(Template::PUBLIC.read(context, payload)?, &common);
    let private = generated(context.now, ObjectType::PrivateKey, private)?;
    let public = generated(context.now, ObjectType::PublicKey, public)?;
    let uid = context.store.create(|uid| {
        context.store.check_names(&private)?;
        context.store.check_names(&public)?;
        let (mut private, mut public) = (private.clone(), public.clone());
        private.link(LinkType::PublicKey, uid.public_half().as_str());
        public.link(LinkType::PrivateKey, uid.as_str());
        keys::generate_pair(context.client, uid, private, public)
    })?;
    let response = Structure::new()
        .with(Tag::PRIVATE_KEY_UNIQUE_IDENTIFIER, uid.as_str())
        .with(Tag::PUBLIC_KEY_UNIQUE_IDENTIFIER, uid.public_half().as_str());
    context.placeholder.set(Some(uid));
    Ok(response)
}

pub(super) fn register(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    payload.required::<u32>(Tag::OBJECT_TYPE)?;
    let kind: ObjectType = payload.required(Tag::OBJECT_TYPE).ok().ok_or_else(|| {
        Failure::invalid_field(
            "Register takes keys, Secret Data, certificates, opaque objects and templates",
        )
    })?;
    context.require_type(kind)?;
    if ObjectType::ALL.into_iter().any(|other| other != kind && payload.has(other.tag())) {
        return Err(Failure::invalid_field("the object is not of its Object Type"));
    }
    let mut import = Import::read(kind, payload)?;
    if let Some(wrapped) = &import.wrapped
        && let Some(key) = unwrapping_key(context, &wrapped.data)?
    {
        import.unwrap_with(context.client, key)?;
    }
    let mut given = Template::SINGLE.read(context, payload)?;
    given.extend_from_slice(&import.attributes);
    let attributes = initial(context.now, kind, given)?;
    let uid = context.store.create(|uid| {
        context.store.check_names(&attributes)?;
        Ok(vec![import.store(context.client, uid, attributes.clone())?])
    })?;
    Ok(context.created(uid))
}

/// `None` unless the wrapping key is one of the client's objects, and is meant to unwrap.
fn unwrapping_key(context: &Context<'_>, data: &Structure) -> Result<Option<WrappingKey>> {
    let Some(uid) = wrapping::identifier(data).ok().and_then(Uid::parse) else { return Ok(None) };
    let key = match context.store.load(&uid, context.now) {
        Err(failure) if failure.reason == Reason::ItemNotFound => return Ok(None),
        key => key?,
    };
    if lifecycle::permit_usage(&key.attributes, Use::Unwrap as i32).is_err() {
        return Ok(None);
    }
    lifecycle::permit_use(&key.attributes, Use::Unwrap, context.now)?;
    WrappingKey::new(key, data, Use::Unwrap).map(Some)
}

pub(super) fn derive_key(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let kind = payload.required(Tag::OBJECT_TYPE)?;
    if !matches!(kind, ObjectType::SymmetricKey | ObjectType::SecretData) {
        return Err(Failure::invalid_field("Derive Key creates symmetric keys and Secret Data"));
    }
    if payload.all::<&str>(Tag::UNIQUE_IDENTIFIER)?.len() != 1 {
        return Err(Failure::unsupported("deriving from other than one named object"));
    }
    let (base_uid, base) = context.key(payload, Use::Derive)?;
    // After a failure, the rest of the batch must not act on an earlier object.
    context.placeholder.set(None);
    let derivation = Derivation {
        base: &base,
        method: payload.required(Tag::DERIVATION_METHOD)?,
        given: payload.required(Tag::DERIVATION_PARAMETERS)?,
    };
    let mut given = Template::SINGLE.read(context, payload)?;
    given.push(Attribute::link(LinkType::DerivationBase, base_uid.as_str()));
    let mut attributes = initial(context.now, kind, given)?;
    attributes.set(rules::FRESH, true);
    attributes.set_default(rules::ORIGINAL_CREATION_DATE, context.now);
    let bytes =
        attributes.get::<i32>(rules::LENGTH).and_then(|bits| usize::try_from(bits / 8).ok());
    context.consume(&base_uid, &base, bytes.unwrap_or(0))?;
    let uid = context.store.create(|uid| {
        context.store.check_names(&attributes)?;
        Ok(vec![derivation.derive(context.client, uid, attributes.clone())?])
    })?;
    Ok(context.created(uid))
}
