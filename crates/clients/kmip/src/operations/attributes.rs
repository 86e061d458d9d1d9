//! The operations that read and change attributes.

use std::collections::BTreeSet;

use super::{Context, about};
use crate::attributes::{Attribute, AttributeList, Instance, rules, wire};
use crate::error::{Failure, Result};
use crate::lifecycle;
use crate::store::Uid;
use crate::ttlv::{Structure, Tag};

/// PyKMIP cannot decode these, so before KMIP 2 they must be requested by name.
const ONLY_BY_NAME: [&str; 4] = [
    rules::RANDOM_NUMBER_GENERATOR,
    rules::X509_IDENTIFIER,
    rules::X509_ISSUER,
    rules::X509_SUBJECT,
];

pub(super) fn get(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    let names = wire::read_names(payload)?;
    if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        return Err(Failure::invalid_message("an attribute is requested more than once"));
    }
    let all = context.store.load(&uid, context.now)?.all_attributes();
    let wanted: Vec<_> = if names.is_empty() {
        let is_listed = |name| context.version.is_2() || !ONLY_BY_NAME.contains(&name);
        all.0.iter().filter(|it| is_listed(it.name.as_str())).collect()
    } else {
        names.iter().flat_map(|name| all.instances(name)).collect()
    };
    Ok(wire::with_attributes(about(&uid), wanted, context.version))
}

pub(super) fn list(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    let all = context.store.load(&uid, context.now)?.all_attributes();
    let known = all.0.iter().filter(|it| it.exists_in(context.version));
    let names: BTreeSet<_> = known.map(|it| it.name.as_str()).collect();
    let mut response = about(&uid);
    response.0.extend(names.into_iter().map(|name| wire::name_item(name, context.version)));
    Ok(response)
}

pub(super) fn add(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    change(context, payload, AttributeList::add)
}

pub(super) fn modify(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let current = single(payload, Tag::CURRENT_ATTRIBUTE)?;
    change(context, payload, |attributes, new| {
        let instance = match &current {
            Some(current) if current.name == new.name => Instance::Value(&current.value),
            Some(_) => {
                return Err(Failure::invalid_field(
                    "the current and the new attribute differ in name",
                ));
            }
            None if payload.has(Tag::NEW_ATTRIBUTE) => Instance::Only,
            None => Instance::Index(new.index),
        };
        attributes.modify(new, instance)
    })
}

pub(super) fn set(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    change(context, payload, |attributes, new| {
        if attributes.has(&new.name) {
            attributes.modify(new, Instance::Only)
        } else {
            attributes.add(new)
        }
    })
}

fn change(
    context: &mut Context<'_>,
    payload: &Structure,
    change: impl Fn(&mut AttributeList, &Attribute) -> Result<Attribute>,
) -> Result<Structure> {
    let uid = context.target(payload)?;
    let new = match (single(payload, Tag::NEW_ATTRIBUTE)?, payload.optional(Tag::ATTRIBUTE)?) {
        (Some(new), None) => new,
        (None, Some(fields)) => Attribute::read(fields)?,
        _ => return Err(Failure::invalid_message("the request needs exactly one new attribute")),
    };
    let changed = context.store.update(&uid, context.now, |attributes| {
        lifecycle::permit_change(attributes, &new.name, context.now)?;
        let changed = change(attributes, &new)?;
        attributes.check_limits().map(|()| changed)
    })?;
    Ok(respond(context, &uid, &changed))
}

pub(super) fn delete(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    let (current, names) = (single(payload, Tag::CURRENT_ATTRIBUTE)?, wire::read_names(payload)?);
    let (name, instance) =
        match (&current, names.as_slice(), payload.optional(Tag::ATTRIBUTE_INDEX)?) {
            (Some(it), names, None) if names.iter().all(|name| *name == it.name) => {
                (&it.name, Instance::Value(&it.value))
            }
            // A reference stands for all instances.
            (None, [name], None) if payload.has(Tag::ATTRIBUTE_REFERENCE) => {
                (name, Instance::First)
            }
            (None, [name], index) => (name, Instance::Index(index.unwrap_or(0))),
            _ => {
                return Err(Failure::invalid_message(
                    "the request must name exactly one attribute",
                ));
            }
        };
    let deleted = context.store.update(&uid, context.now, |attributes| {
        let deleted = attributes.delete(name, instance)?;
        attributes.0.retain(|it| !matches!(instance, Instance::First) || it.name != *name);
        Ok(deleted)
    })?;
    Ok(respond(context, &uid, &deleted))
}

/// Reads a Current Attribute or a New Attribute.
fn single(payload: &Structure, tag: Tag) -> Result<Option<Attribute>> {
    match payload.optional::<&Structure>(tag)?.map(|it| it.0.as_slice()) {
        None => Ok(None),
        Some([item]) => Attribute::from_item(item).map(Some),
        Some(_) => Err(Failure::invalid_message(format!("{tag} must hold exactly one attribute"))),
    }
}

/// Only KMIP 1 repeats the attribute.
fn respond(context: &Context<'_>, uid: &Uid, attribute: &Attribute) -> Structure {
    let repeated = (!context.version.is_2()).then(|| attribute.to_structure(context.version));
    about(uid).with_each(Tag::ATTRIBUTE, repeated)
}
