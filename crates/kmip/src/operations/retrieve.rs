//! Locate and Get.

use super::Context;
use crate::attributes::{Attribute, AttributeList, rules};
use crate::error::{Failure, Reason, Result};
use crate::keys::export;
use crate::store::Uid;
use crate::ttlv::{Structure, Tag};

const ON_LINE_STORAGE: i32 = 1;
const UNCOMPRESSED: u32 = 1;

pub(super) fn locate(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    if payload.has(Tag::OBJECT_GROUP_MEMBER) {
        return Err(Failure::unsupported("Object Group Member"));
    }
    // Percona's libkmip pages by offset in versions that lack the field.
    let offset = count(payload, Tag::OFFSET_ITEMS)?.unwrap_or(0);
    let maximum = count(payload, Tag::MAXIMUM_ITEMS)?.unwrap_or(usize::MAX);
    let filter = AttributeList(Attribute::read_all(payload)?);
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

fn count(payload: &Structure, tag: Tag) -> Result<Option<usize>> {
    let negative = |_| Failure::invalid_field(format!("{tag} is negative"));
    payload
        .optional::<i32>(tag)?
        .map(|count| usize::try_from(count).map_err(negative))
        .transpose()
}

pub(super) fn get(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let uid = context.target(payload)?;
    if payload.has(Tag::KEY_WRAPPING_SPECIFICATION) {
        return Err(Failure::unsupported("key wrapping"));
    }
    if payload.optional(Tag::KEY_COMPRESSION_TYPE)?.is_some_and(|kind: u32| kind != UNCOMPRESSED) {
        let message = "points are returned uncompressed";
        return Err(Failure::new(Reason::KeyCompressionTypeNotSupported, message));
    }
    let format =
        payload.optional(Tag::KEY_FORMAT_TYPE).ok().ok_or_else(export::unsupported_format)?;
    let object = context.store.load(&uid, context.now)?;
    let mut response = Structure::new()
        .with(Tag::OBJECT_TYPE, export::object_type(&object)?)
        .with(Tag::UNIQUE_IDENTIFIER, uid.as_str());
    response.0.push(export::item(context.client, &object, format.unwrap_or(object.format))?);
    if object.attributes.get(rules::FRESH) == Some(true) {
        // Fresh guards nothing, so a cluster that cannot write still serves the key.
        drop(context.store.update(&uid, context.now, |attributes| {
            attributes.set(rules::FRESH, false);
            Ok(())
        }));
    }
    Ok(response)
}
