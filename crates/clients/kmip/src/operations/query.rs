//! Query and Discover Versions.

use super::Context;
use super::table::OPERATIONS;
use crate::enumerations::ObjectType;
use crate::error::Result;
use crate::ttlv::{Structure, Tag};
use crate::version::{self, Version};

const QUERY_OPERATIONS: u32 = 1;
const QUERY_OBJECTS: u32 = 2;
const QUERY_SERVER_INFORMATION: u32 = 3;
const VENDOR: &str = concat!("Casemate ", env!("CARGO_PKG_VERSION"));

/// The other query functions have an empty answer.
pub(super) fn query(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let functions: Vec<u32> = payload.all(Tag::QUERY_FUNCTION)?;
    let mut response = Structure::new();
    if functions.contains(&QUERY_OPERATIONS) {
        let known = OPERATIONS.iter().filter(|operation| operation.since <= context.version);
        response = response.with_each(Tag::OPERATION, known.map(|operation| operation.number));
    }
    if functions.contains(&QUERY_OBJECTS) {
        let exists = |kind: &ObjectType| context.require_type(*kind).is_ok();
        response = response.with_each(Tag::OBJECT_TYPE, ObjectType::ALL.into_iter().filter(exists));
    }
    if functions.contains(&QUERY_SERVER_INFORMATION) {
        response = response
            .with(Tag::VENDOR_IDENTIFICATION, VENDOR)
            .with(Tag::SERVER_INFORMATION, Structure::new());
    }
    Ok(response)
}

pub(super) fn discover_versions(_: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let offered = payload.all(Tag::PROTOCOL_VERSION)?.into_iter().map(version::numbers);
    let offered = offered.collect::<Result<Vec<_>>>()?;
    let common = Version::NEWEST_FIRST
        .into_iter()
        .filter(|it| offered.is_empty() || offered.contains(&it.numbers()));
    Ok(Structure::new().with_each(Tag::PROTOCOL_VERSION, common.map(Version::to_structure)))
}
