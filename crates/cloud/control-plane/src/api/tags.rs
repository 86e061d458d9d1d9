//! Tags of clusters and backups.

use casemate_aws_wire::{Code, Error, Output, PageRequest, Result, Tags, add_tags, validate};
use casemate_iam::Call;
use serde_json::json;

use super::CloudHsm;
use super::access::{NO_TAGS, Resource as _, modify, owned};
use super::input::{self, Tag};
use super::output::Shape;
use crate::model::{Backup, Cluster};

/// The tag with which `CreateCluster` chooses a cluster's custody.
pub(super) const CUSTODY_TAG: &str = "casemate:custody";

casemate_aws_wire::input! {
    struct Request {
        resource_id: String,
        tag_list: Option<Vec<Tag>>,
        tag_key_list: Option<Vec<String>>,
        next_token: Option<String>,
        max_results: Option<i64>,
    }
}

impl CloudHsm {
    pub(super) async fn tag_resource(&self, call: &Call<'_>, request: Request) -> Result<Output> {
        let added = input::tag_map(request.tag_list.as_deref())?;
        validate::length("tagList", added.len(), 1..=50)?;
        let change = |tags: &mut Tags| {
            if added.get(CUSTODY_TAG).is_some_and(|custody| tags.get(CUSTODY_TAG) != Some(custody))
            {
                let message = format!("The tag {CUSTODY_TAG} takes effect only in CreateCluster.");
                return Err(Error::new(Code::TagException, message));
            }
            *tags = add_tags(tags.clone(), &added)?;
            Ok(())
        };
        self.change_tags(call, &request.resource_id, &added, change).await
    }

    pub(super) async fn untag_resource(&self, call: &Call<'_>, request: Request) -> Result<Output> {
        let keys = request.tag_key_list.into_iter().flatten();
        let removed: Tags = keys.map(|key| (key, String::new())).collect();
        validate::length("tagKeyList", removed.len(), 1..=50)?;
        let change = |tags: &mut Tags| {
            tags.retain(|key, _| !removed.contains_key(key));
            Ok(())
        };
        self.change_tags(call, &request.resource_id, &removed, change).await
    }

    async fn change_tags(
        &self,
        call: &Call<'_>,
        id: &str,
        named: &Tags,
        change: impl FnOnce(&mut Tags) -> Result<()>,
    ) -> Result<Output> {
        let change = |tags: &mut Tags| change(tags).map(|()| Shape::new(json!({})));
        if id.starts_with(Backup::KIND) {
            modify(&self.database, call, id, named, |it: &mut Backup| change(it.tags())).await
        } else {
            modify(&self.database, call, id, named, |it: &mut Cluster| change(it.tags())).await
        }
    }

    pub(super) async fn list_tags(&self, call: &Call<'_>, request: Request) -> Result<Output> {
        let id = &request.resource_id;
        let tags = if id.starts_with(Backup::KIND) {
            owned::<Backup>(call, id, self.database.get(id).await?, NO_TAGS)?.tags
        } else {
            owned::<Cluster>(call, id, self.database.get(id).await?, NO_TAGS)?.tags
        };
        let page = PageRequest::new(request.next_token.as_deref(), request.max_results, 100)?;
        // The token holds a position, because a tag's key can be longer than the API allows a token
        // to be.
        let (tags, token) = page.select(tags.into_iter().enumerate(), |(at, _)| format!("{at:03}"));
        let tags: Vec<_> = tags.into_iter().map(|(_, (key, value))| Tag { key, value }).collect();
        call.reply(&Shape::new(json!({ "TagList": tags, "NextToken": token })))
    }
}
