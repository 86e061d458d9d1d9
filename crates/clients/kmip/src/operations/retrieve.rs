//! Locate and Get.

use super::Context;
use crate::attributes::{Attribute, AttributeList, rules, wire};
use crate::enumerations::{KeyFormat, KeyWrapType};
use crate::error::{Failure, Reason, Result};
use crate::keys::export;
use crate::keys::wrapping::{self, WrappingKey};
use crate::lifecycle::{self, Use};
use crate::store::{Managed, Uid, Wrapped};
use crate::ttlv::{Structure, Tag, codec};

const ON_LINE_STORAGE: i32 = 1;
const UNCOMPRESSED: u32 = 1;

pub(super) fn locate(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    // Percona's libkmip pages by offset in versions that lack the field.
    let offset = count(payload, Tag::OFFSET_ITEMS)?.unwrap_or(0);
    let maximum = count(payload, Tag::MAXIMUM_ITEMS)?.unwrap_or(usize::MAX);
    let filter = filter(payload)?;
    // With a maximum of 0, the client asks only for the number.
    let enough = if maximum == 0 { usize::MAX } else { offset.saturating_add(maximum) };
    let mut found = context.store.locate(&filter, enough, context.now)?;
    if payload
        .optional(Tag::STORAGE_STATUS_MASK)?
        .is_some_and(|mask: i32| mask != 0 && mask & ON_LINE_STORAGE == 0)
    {
        found.uids.clear();
    }
    let total = i32::try_from(found.uids.len()).ok();
    let total = total.filter(|_| found.is_complete && context.version.has(Tag::LOCATED_ITEMS));
    let page: Vec<_> = found.uids.into_iter().skip(offset).take(maximum).collect();
    context.placeholder.set(page.first().filter(|_| page.len() == 1).cloned());
    Ok(Structure::new()
        .with_each(Tag::LOCATED_ITEMS, total)
        .with_each(Tag::UNIQUE_IDENTIFIER, page.iter().map(Uid::as_str)))
}

/// Every field that does not select a page is a criterion, however it is nested: FortiGate puts
/// the Name into a Template-Attribute.
fn filter(payload: &Structure) -> Result<AttributeList> {
    if payload.has(Tag::OBJECT_GROUP_MEMBER) {
        return Err(Failure::unsupported("Object Group Member"));
    }
    let paging = [Tag::OFFSET_ITEMS, Tag::MAXIMUM_ITEMS, Tag::STORAGE_STATUS_MASK];
    let lists = [Tag::ATTRIBUTE, Tag::ATTRIBUTES, Tag::TEMPLATE_ATTRIBUTE];
    let criteria = payload.0.iter().filter(|it| !paging.contains(&it.tag));
    match criteria.clone().find(|it| !lists.contains(&it.tag) && rules::name_of(it.tag).is_none()) {
        Some(item) => Err(Failure::unsupported(&format!("the field {} in Locate", item.tag))),
        None => Attribute::read_all(criteria).map(AttributeList),
    }
}

fn count(payload: &Structure, tag: Tag) -> Result<Option<usize>> {
    let negative = |_| Failure::invalid_field(format!("{tag} is negative"));
    payload
        .optional::<i32>(tag)?
        .map(|count| usize::try_from(count).map_err(negative))
        .transpose()
}

pub(super) fn get(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    if payload.optional(Tag::KEY_COMPRESSION_TYPE)?.is_some_and(|kind: u32| kind != UNCOMPRESSED) {
        let message = "points are returned uncompressed";
        return Err(Failure::new(Reason::KeyCompressionTypeNotSupported, message));
    }
    let format =
        payload.optional(Tag::KEY_FORMAT_TYPE).ok().ok_or_else(export::unsupported_format)?;
    let object = context.store.load(&uid, context.now)?;
    export::permit(&object)?;
    context.require_type(export::object_type(&object)?)?;
    // A client that asks for no particular form gets back what it registered.
    let is_as_registered = format.is_none() && !payload.has(Tag::KEY_WRAPPING_SPECIFICATION);
    let format = format.unwrap_or(object.format);
    let stated = object.stated_format.filter(|_| is_as_registered).unwrap_or(format);
    let wrapped = match (
        payload.optional(Tag::KEY_WRAPPING_SPECIFICATION)?,
        payload.optional(Tag::KEY_WRAP_TYPE)?,
    ) {
        (Some(specification), None) => Some(wrap(context, &object, format, specification)?),
        (Some(_), Some(_)) => {
            return Err(Failure::invalid_field("give a Key Wrap Type or a wrapping key, not both"));
        }
        (None, Some(KeyWrapType::NotWrapped)) => None,
        (None, _) if object.wrapped.is_some() && format != object.format => {
            let message = "a key that was registered wrapped is returned only in that format";
            return Err(Failure::new(Reason::KeyFormatTypeNotSupported, message));
        }
        (None, None | Some(KeyWrapType::AsRegistered)) => object.wrapped.clone(),
    };
    let mut response = Structure::new()
        .with(Tag::OBJECT_TYPE, export::object_type(&object)?)
        .with(Tag::UNIQUE_IDENTIFIER, uid.as_str());
    response.0.push(export::item(context.client, &object, format, stated, wrapped)?);
    if object.attributes.get(rules::FRESH) == Some(true) {
        context.fresh.clear(uid, context.now);
    }
    Ok(response)
}

fn wrap(
    context: &Context<'_>,
    object: &Managed,
    format: KeyFormat,
    specification: &Structure,
) -> Result<Wrapped> {
    let no_key = || Failure::new(Reason::ItemNotFound, "the wrapping key does not exist");
    let uid = Uid::parse(wrapping::identifier(specification)?).ok_or_else(no_key)?;
    let key = context.store.load(&uid, context.now);
    let key = key.map_err(|it| if it.reason == Reason::ItemNotFound { no_key() } else { it })?;
    lifecycle::permit_use(&key.attributes, Use::Wrap, context.now)?;
    let key = WrappingKey::new(key, specification, Use::Wrap)?;
    let (names, mut attributes) = (wire::read_names(specification)?, Structure::new());
    if !names.is_empty() {
        let wanted = object.attributes.0.iter().filter(|it| names.contains(&it.name));
        attributes = wire::with_attributes(attributes, wanted, context.version);
    }
    let wrapped = key.wrap(context.client, object, format, attributes)?;
    context.consume(&uid, &key.object, codec::encoded_len(&wrapped.value))?;
    Ok(wrapped)
}
