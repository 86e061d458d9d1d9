//! `CreateTags` and `DeleteTags`.

use casemate_aws_wire::{Code, Error, Params, Result, add_tags, validate};
use casemate_database::Transaction;

use super::request::Request;
use super::resources::Resource;
use crate::limits::TAGGED_BYTES;
use crate::network::{NetworkInterface, SecurityGroup, Subnet, Vpc};

pub(super) async fn change(request: &Request<'_>, store: &mut Transaction) -> Result<()> {
    let ids = request.params.strings("ResourceId");
    validate::length("resourceId", ids.len(), 1..=100)?;
    for id in ids {
        match id.split('-').next() {
            Some("vpc") => change_one::<Vpc>(request, store, id).await?,
            Some("subnet") => change_one::<Subnet>(request, store, id).await?,
            Some("sg") => change_one::<SecurityGroup>(request, store, id).await?,
            Some("eni") => change_one::<NetworkInterface>(request, store, id).await?,
            _ => return Err(Error::new(Code::InvalidID, format!("The ID '{id}' is not valid"))),
        }
        let rule = "name fewer resources, because these have many tags or rules";
        validate::require("resourceId", store.bytes() <= TAGGED_BYTES, rule)?;
    }
    Ok(())
}

async fn change_one<R: Resource>(
    request: &Request<'_>,
    store: &mut Transaction,
    id: &str,
) -> Result<()> {
    let mut record: R = request.owned(id, store.get(id).await?)?;
    let tags = record.tags();
    if request.call.operation == "CreateTags" {
        *tags = add_tags(tags.clone(), &request.tags)?;
    } else {
        // No tag in the request deletes all. A tag with a value deletes only that value.
        let named = request.params.structures("Tag");
        tags.retain(|key, value| {
            let selects = |tag: &Params| {
                tag.get("Key") == Some(key) && tag.get("Value").is_none_or(|it| it == value)
            };
            !named.is_empty() && !named.iter().any(selects)
        });
    }
    Ok(store.put(&record).await?)
}
