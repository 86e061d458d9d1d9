//! The operations that read and change attributes.

use std::collections::BTreeSet;

use super::{Context, about};
use crate::attributes::{Attribute, AttributeList, rules};
use crate::error::{Failure, Result};
use crate::lifecycle;
use crate::ttlv::{Structure, Tag};

pub(super) fn get(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    let names: Vec<&str> = payload.all(Tag::ATTRIBUTE_NAME)?;
    if names.iter().collect::<BTreeSet<_>>().len() < names.len() {
        return Err(Failure::invalid_message("an attribute is requested more than once"));
    }
    let all = context.store.load(&uid, context.now)?.attributes;
    let wanted: Vec<_> = if names.is_empty() {
        // PyKMIP cannot decode this attribute, so it must be requested by name.
        all.0.iter().filter(|it| it.name != rules::RANDOM_NUMBER_GENERATOR).collect()
    } else {
        names.iter().flat_map(|name| all.instances(name)).collect()
    };
    let known = wanted.into_iter().filter(|it| it.exists_in(context.version));
    Ok(about(&uid).with_each(Tag::ATTRIBUTE, known.map(|it| it.to_structure(context.version))))
}

pub(super) fn list(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    let all = context.store.load(&uid, context.now)?.attributes;
    let known = all.0.iter().filter(|it| it.exists_in(context.version));
    let names: BTreeSet<_> = known.map(|it| it.name.as_str()).collect();
    Ok(about(&uid).with_each(Tag::ATTRIBUTE_NAME, names))
}

pub(super) fn add(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    set(context, payload, AttributeList::add)
}

pub(super) fn modify(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    set(context, payload, AttributeList::modify)
}

fn set(
    context: &mut Context<'_>,
    payload: &Structure,
    change: fn(&mut AttributeList, &Attribute) -> Result<Attribute>,
) -> Result<Structure> {
    let uid = context.target(payload)?;
    let attribute = Attribute::read(payload.required(Tag::ATTRIBUTE)?)?;
    let changed = context.store.update(&uid, context.now, |attributes| {
        lifecycle::permit_change(attributes, &attribute.name, context.now)?;
        let changed = change(attributes, &attribute)?;
        attributes.check_limits().map(|()| changed)
    })?;
    Ok(about(&uid).with(Tag::ATTRIBUTE, changed.to_structure(context.version)))
}

pub(super) fn delete(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    let name = payload.required(Tag::ATTRIBUTE_NAME)?;
    let index = payload.optional(Tag::ATTRIBUTE_INDEX)?.unwrap_or(0);
    let deleted = context.store.update(&uid, context.now, |it| it.delete(name, index))?;
    Ok(about(&uid).with(Tag::ATTRIBUTE, deleted.to_structure(context.version)))
}
