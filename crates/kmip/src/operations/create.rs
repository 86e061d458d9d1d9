//! Create, Create Key Pair and Register.

use super::{Context, about};
use crate::attributes::rules::{self, Access};
use crate::attributes::{Attribute, AttributeList};
use crate::enumerations::{LinkType, ObjectType, usage};
use crate::error::{Failure, Reason, Result};
use crate::keys::{self, import::Import};
use crate::lifecycle;
use crate::store::Uid;
use crate::ttlv::{Structure, Tag};

const RNG_ALGORITHM_DRBG: u32 = 3;

pub(super) fn create(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let kind = ObjectType::SymmetricKey;
    if payload.required::<u32>(Tag::OBJECT_TYPE)? != kind as u32 {
        return Err(Failure::invalid_field("Create generates only symmetric keys"));
    }
    let attributes = generated(context, kind, template(payload, Tag::TEMPLATE_ATTRIBUTE)?)?;
    let uid = context.store.create(|uid| {
        context.store.check_names(&attributes)?;
        Ok(vec![keys::generate_symmetric(context.client, uid, attributes.clone())?])
    })?;
    let response =
        Structure::new().with(Tag::OBJECT_TYPE, kind).with(Tag::UNIQUE_IDENTIFIER, uid.as_str());
    context.placeholder.set(Some(uid));
    Ok(response)
}

pub(super) fn create_key_pair(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let mut common = template(payload, Tag::COMMON_TEMPLATE_ATTRIBUTE)?;
    let private = inherit(template(payload, Tag::PRIVATE_KEY_TEMPLATE_ATTRIBUTE)?, &common);
    // A pair whose public key could not be fetched would be useless.
    common.retain(|it| ![rules::SENSITIVE, rules::EXTRACTABLE].contains(&it.name.as_str()));
    let public = inherit(template(payload, Tag::PUBLIC_KEY_TEMPLATE_ATTRIBUTE)?, &common);
    let private = generated(context, ObjectType::PrivateKey, private)?;
    let public = generated(context, ObjectType::PublicKey, public)?;
    let uid = context.store.create(|uid| {
        context.store.check_names(&private)?;
        context.store.check_names(&public)?;
        let private = linked(&private, LinkType::PublicKey, &uid.public_half());
        keys::generate_pair(
            context.client,
            uid,
            private,
            linked(&public, LinkType::PrivateKey, uid),
        )
    })?;
    let response = Structure::new()
        .with(Tag::PRIVATE_KEY_UNIQUE_IDENTIFIER, uid.as_str())
        .with(Tag::PUBLIC_KEY_UNIQUE_IDENTIFIER, uid.public_half().as_str());
    context.placeholder.set(Some(uid));
    Ok(response)
}

pub(super) fn register(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    payload.required::<u32>(Tag::OBJECT_TYPE)?;
    let kind = payload.required(Tag::OBJECT_TYPE).ok().ok_or_else(|| {
        Failure::invalid_field("Register takes symmetric, private and public keys, and Secret Data")
    })?;
    let import = Import::read(kind, payload)?;
    let mut given = template(payload, Tag::TEMPLATE_ATTRIBUTE)?;
    given.extend_from_slice(&import.attributes);
    let attributes = initial(context, kind, given)?;
    let uid = context.store.create(|uid| {
        context.store.check_names(&attributes)?;
        Ok(vec![import.store(context.client, uid, attributes.clone())?])
    })?;
    let response = about(&uid);
    context.placeholder.set(Some(uid));
    Ok(response)
}

fn template(payload: &Structure, tag: Tag) -> Result<Vec<Attribute>> {
    let Some(template) = payload.optional::<&Structure>(tag)? else { return Ok(Vec::new()) };
    if template.has(Tag::NAME) {
        let message = "Template objects are not supported: give the attributes themselves";
        return Err(Failure::new(Reason::ItemNotFound, message));
    }
    Attribute::read_all(template)
}

/// A half's own attribute replaces a common one, unless the attribute can have several instances.
fn inherit(mut own: Vec<Attribute>, common: &[Attribute]) -> Vec<Attribute> {
    let is_replaced = |it: &Attribute| {
        let is_multiple = rules::rule(&it.name).is_some_and(|rule| rule.access == Access::Multiple);
        own.iter().any(|own| own.name == it.name && (!is_multiple || own.value == it.value))
    };
    let mut inherited = common.iter().filter(|it| !is_replaced(it)).cloned().collect();
    own.append(&mut inherited);
    own
}

/// The attributes of a registered object, whose key has been outside the HSM.
fn initial(
    context: &Context<'_>,
    kind: ObjectType,
    mut given: Vec<Attribute>,
) -> Result<AttributeList> {
    let kind_attribute = Attribute::new(rules::OBJECT_TYPE, kind);
    given.retain(|attribute| *attribute != kind_attribute);
    let mut attributes = AttributeList::from_client(given)?;
    attributes.0.insert(0, kind_attribute);
    let mask = if kind == ObjectType::SymmetricKey { usage::ENCRYPT | usage::DECRYPT } else { 0 };
    attributes.set_default(rules::USAGE_MASK, mask);
    attributes.set_default(rules::SENSITIVE, false);
    attributes.set_default(rules::EXTRACTABLE, true);
    attributes.set(rules::FRESH, false);
    attributes.set(rules::ALWAYS_SENSITIVE, false);
    attributes.set(rules::NEVER_EXTRACTABLE, false);
    lifecycle::begin(&mut attributes, context.now)?;
    attributes.check_limits()?;
    Ok(attributes)
}

fn generated(
    context: &Context<'_>,
    kind: ObjectType,
    given: Vec<Attribute>,
) -> Result<AttributeList> {
    let mut attributes = initial(context, kind, given)?;
    attributes.set(rules::ALWAYS_SENSITIVE, attributes.get(rules::SENSITIVE) == Some(true));
    attributes.set(rules::NEVER_EXTRACTABLE, attributes.get(rules::EXTRACTABLE) == Some(false));
    attributes.set(rules::FRESH, true);
    attributes.set_default(rules::ORIGINAL_CREATION_DATE, context.now);
    let generator = Structure::new().with(Tag::RNG_ALGORITHM, RNG_ALGORITHM_DRBG);
    attributes.set(rules::RANDOM_NUMBER_GENERATOR, generator);
    Ok(attributes)
}

fn linked(attributes: &AttributeList, kind: LinkType, other: &Uid) -> AttributeList {
    let link = Structure::new()
        .with(Tag::LINK_TYPE, kind)
        .with(Tag::LINKED_OBJECT_IDENTIFIER, other.as_str());
    let mut attributes = attributes.clone();
    attributes.append(rules::LINK, link.into());
    attributes
}
