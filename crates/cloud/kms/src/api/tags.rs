//! Tags on keys.

use casemate_aws_wire::{Code, Error, Output, Result, Tags, add_tags};
use serde_json::{Value, json};

use crate::errors::ensure;
use crate::model::key::Key;
use crate::request::{Permission, Request, page};
use crate::wire::{KeyId, Limit, Marker, Text, input};

input! {
    struct Tag { pub(super) tag_key: Text<1, 128>, pub(super) tag_value: Text<0, 256> }
    struct Add { key_id: KeyId, tags: Vec<Tag> }
    struct Remove { key_id: KeyId, tag_keys: Vec<Text<1, 128>> }
    struct List { key_id: KeyId, marker: Marker, limit: Limit }
}

fn merge(existing: Tags, added: &Tags) -> Result<Tags> {
    add_tags(existing, added).map_err(|error| Error { code: Code::TagException, ..error })
}

pub(super) fn collect(list: Vec<Tag>) -> Result<Tags> {
    let count = list.len();
    let tags: Tags = list.into_iter().map(|tag| (tag.tag_key.0, tag.tag_value.0)).collect();
    ensure(tags.len() == count, || Error::new(Code::TagException, "Duplicate tag keys"))?;
    merge(Tags::new(), &tags)
}

pub(super) fn entry((key, value): (&String, &String)) -> Value {
    json!({ "TagKey": key, "TagValue": value })
}

pub(super) async fn add(request: &Request<'_>, input: Add) -> Result<Output> {
    let tags = collect(input.tags)?;
    let permission = Permission { request_tags: Some(&tags), ..Permission::default() };
    let key = request.key_with(&input.key_id, permission).await?;
    let change = |key: &mut Key| {
        key.require_not_deleting()?;
        key.tags = merge(key.tags.clone(), &tags)?;
        Ok(())
    };
    request.update(&key, change).await?;
    request.reply_empty()
}

pub(super) async fn remove(request: &Request<'_>, input: Remove) -> Result<Output> {
    let conditions: Vec<_> = input.tag_keys.iter().map(|name| ("aws:tagkeys", &**name)).collect();
    let key = request.key_with(&input.key_id, Permission::with(&conditions)).await?;
    let change = |key: &mut Key| {
        key.require_not_deleting()?;
        key.tags.retain(|name, _| input.tag_keys.iter().all(|removed| removed.0 != *name));
        Ok(())
    };
    request.update(&key, change).await?;
    request.reply_empty()
}

pub(super) async fn list(request: &Request<'_>, input: List) -> Result<Output> {
    let page = page(&input.marker, input.limit, 50, 50)?;
    let key = request.key(&input.key_id).await?;
    request.reply_page("Tags", &page, key.tags.iter().map(|tag| (tag.0.clone(), entry(tag))))
}
