//! `CreateTags` and `DeleteTags`.

use casemate_aws_wire::{Code, Error, Result, Tags, add_tags, input, validate};
use casemate_database::Transaction;

use super::input::{List, Tag};
use super::request::{RESOURCES_MAX, Request};
use super::resources::Resource;
use super::rules;
use crate::limits::TAGGED_BYTES;
use crate::network::{NetworkInterface, SecurityGroup, Subnet, Vpc};

input! {
    struct Change { resource_id: List<String>, tag: List<Tag> }
}

pub(super) async fn change<const DELETE: bool>(
    request: &Request<'_>,
    store: &mut Transaction,
    input: &Change,
) -> Result<()> {
    let mut request = request.with_tags(&input.tag)?;
    // `DeleteTags` without any tag deletes all tags. A tag with a value is deleted only if it has
    // that value.
    request.tags.take_if(|tags| DELETE && tags.is_empty());
    let edit = |mut tags: Tags| match &request.tags {
        None => Ok(Tags::new()),
        Some(added) if !DELETE => add_tags(tags, added),
        Some(_) => {
            tags.retain(|key, value| {
                let selects = |tag: &Tag| {
                    tag.key.as_ref() == Some(key) && tag.value.as_ref().is_none_or(|it| it == value)
                };
                !input.tag.iter().any(selects)
            });
            Ok(tags)
        }
    };

    validate::length("resourceId", input.resource_id.len(), 1..=RESOURCES_MAX)?;
    for id in input.resource_id.iter() {
        match id.split('-').next() {
            Some("vpc") => change_one::<Vpc>(&request, store, id, edit).await?,
            Some("subnet") => change_one::<Subnet>(&request, store, id, edit).await?,
            Some("sg") => change_one::<SecurityGroup>(&request, store, id, edit).await?,
            Some("sgr") => change_rule(&request, store, id, edit).await?,
            Some("eni") => change_one::<NetworkInterface>(&request, store, id, edit).await?,
            _ => return Err(Error::new(Code::InvalidID, format!("The ID '{id}' is not valid"))),
        }
        let rule = format!(
            "name fewer resources, because their tags and rules exceed {TAGGED_BYTES} bytes"
        );
        validate::require("resourceId", store.bytes() <= TAGGED_BYTES, &rule)?;
    }
    Ok(())
}

async fn change_one<R: Resource>(
    request: &Request<'_>,
    store: &mut Transaction,
    id: &str,
    edit: impl FnOnce(Tags) -> Result<Tags>,
) -> Result<()> {
    let mut record: R = request.owned(id, store.get(id).await?)?;
    *record.tags() = edit(record.tags().clone())?;
    Ok(store.put(&record).await?)
}

async fn change_rule(
    request: &Request<'_>,
    store: &mut Transaction,
    id: &str,
    edit: impl FnOnce(Tags) -> Result<Tags>,
) -> Result<()> {
    let groups = request.groups().await?;
    let Some(cached) = groups.records().find(|it| it.rules.iter().any(|rule| rule.id == id)) else {
        return request.owned_rule(&mut [], id).map(drop);
    };

    // Read the group from the transaction, because this call may already have changed another of
    // its rules.
    let group = store.get::<SecurityGroup>(&cached.id).await?;
    let mut group = group.ok_or_else(|| SecurityGroup::not_found(&cached.id))?;
    let rule = request.owned_rule(&mut group.rules, id)?;
    rule.tags = edit(rule.tags.clone())?;
    rules::save(store, &group).await
}
