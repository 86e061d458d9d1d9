//! The IAM operations on the long-term access keys of users and of the root user.

use casemate_aws_wire::{AccountId, Error, Result, Timestamp, enumeration, input, validate};
use casemate_database::{Range, Reads, Transaction};
use serde_json::{Value, json};

use super::input::{NoMembers, check_quota};
use super::request::{Conditions, Outcome, Request, not_found};
use crate::events::KeyOwner;
use crate::limits::KEYS_PER_USER;
use crate::records::{AccessKey, Entity};
use crate::uses::{LastUse, UNKNOWN};
use crate::{Credentials, sessions};

input! {
    struct Named { access_key_id: String }
    struct Update { access_key_id: String, status: Status }
}

enumeration! {
    enum Status { Active = "Active", Inactive = "Inactive" }
}

struct Owner {
    id: String,
    user_name: Option<String>,
}

fn view(key: &AccessKey, owner: &Owner) -> Value {
    json!({
        "AccessKeyId": key.id,
        "UserName": owner.user_name,
        "Status": if key.active { "Active" } else { "Inactive" },
        "CreateDate": Timestamp(key.created).iso8601(),
    })
}

/// Returns the error for an access key that was not found: a validation error if the id lacks AWS's
/// format, and `NoSuchEntity` otherwise. The format is not checked earlier, because a seed file can
/// create a key with any id.
fn missing(id: &str) -> Error {
    let is_word = id.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    let form = validate::length("accessKeyId", id.len(), 16..=128)
        .and_then(|()| validate::pattern("accessKeyId", is_word, r"[\w]+"));
    form.err()
        .unwrap_or_else(|| not_found(format!("The Access Key with id {id} cannot be found.")))
}

fn authorized_owner(request: &Request<'_>) -> Result<Owner> {
    Ok(match request.user_or_caller()? {
        Some(user) => Owner { id: user.unique_id, user_name: Some(user.name) },
        None => Owner { id: request.account().into(), user_name: None },
    })
}

pub(super) async fn create(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let owner = authorized_owner(request)?;
    let credentials = Credentials::generate();
    let key = request.iam.access_key(request.account(), &owner.id, &credentials).await?;

    let reads = Reads::default().count(Range::scope::<AccessKey>(&owner.id));
    let mut transaction = request.begin(reads.record::<AccessKey>(&key.id)).await?;
    let existing = transaction.count::<AccessKey>(&owner.id).await?;
    check_quota("AccessKeysPerUser", existing + 1, KEYS_PER_USER)?;
    transaction.put(&key).await?;

    let mut result =
        request.commit(transaction, json!({ "AccessKey": view(&key, &owner) })).await?;
    // The secret is added only now, after the event has recorded the result.
    result["AccessKey"]["SecretAccessKey"] = credentials.expose_secret().into();
    Ok(Outcome::Done(result))
}

pub(super) async fn list(request: &Request<'_>, _: NoMembers) -> Result<Outcome> {
    let owner = authorized_owner(request)?;
    let keys = request.iam.database.list::<AccessKey>(&owner.id).await?;
    request.page("AccessKeyMetadata", keys.iter().map(|key| (key.id.clone(), view(key, &owner))))
}

/// Authorizes a change to the access key `id`, begins the transaction, and reads the key.
async fn begin(request: &Request<'_>, id: &str, reads: Reads) -> Result<(Transaction, AccessKey)> {
    let owner = authorized_owner(request)?;
    let mut reads = reads.record::<AccessKey>(id);
    if owner.id == request.account().as_str() {
        reads = reads.list::<AccessKey>(&owner.id);
    }

    let mut transaction = request.begin(reads).await?;
    let key = transaction.get::<AccessKey>(id).await?;
    let key = key.filter(|key| key.owner == owner.id && key.session.is_none());
    Ok((transaction, key.ok_or_else(|| missing(id))?))
}

/// Commits a change to an access key of `owner`. If that leaves the root user without an active
/// key, the root user's sessions are deleted too.
async fn commit(
    request: &Request<'_>,
    mut transaction: Transaction,
    owner: &str,
) -> Result<Outcome> {
    if owner == request.account()
        && !transaction.list::<AccessKey>(owner).await?.iter().any(|key| key.active)
    {
        sessions::delete_root_sessions(&mut transaction, &AccountId::new(owner)).await?;
    }
    request.commit(transaction, json!({})).await.map(Outcome::Done)
}

pub(super) async fn update(request: &Request<'_>, input: Update) -> Result<Outcome> {
    let (mut transaction, mut key) = begin(request, &input.access_key_id, Reads::default()).await?;
    match input.status {
        Status::Active => key.active = true,
        Status::Inactive => key.deactivate(),
    }
    transaction.put(&key).await?;
    commit(request, transaction, &key.owner).await
}

pub(super) async fn delete(request: &Request<'_>, input: Named) -> Result<Outcome> {
    let id = &input.access_key_id;
    let reads = Reads::default().count(Range::scope::<KeyOwner>(request.account()));
    let reads = reads.record::<KeyOwner>(id).record::<LastUse>(id);

    let (mut transaction, key) = begin(request, id, reads).await?;
    key.delete(&mut transaction).await?;
    commit(request, transaction, &key.owner).await
}

/// Another account's key is reported like one that does not exist.
pub(super) async fn last_used(request: &Request<'_>, input: Named) -> Result<Outcome> {
    let id = &input.access_key_id;
    let account = request.account();
    let key = request.iam.database.get::<AccessKey>(id).await?;
    let Some(key) = key.filter(|key| key.account == account && key.session.is_none()) else {
        request.authorize_operation()?;
        return Err(missing(id));
    };

    let user = request.directory.by_unique_id(&key.owner);
    let arn = user.map_or_else(|| format!("arn:aws:iam::{account}:root"), Entity::arn);
    request.authorize(&arn, Conditions::default().on(user))?;

    let used = request.iam.last_uses(&[key.id]).await?.remove(id);
    Ok(Outcome::Done(json!({
        "UserName": user.map(|user| &user.name),
        "AccessKeyLastUsed": {
            "LastUsedDate": used.as_ref().map(|it| Timestamp(it.time).iso8601()),
            "ServiceName": used.as_ref().map_or(UNKNOWN, |it| &it.service),
            "Region": used.as_ref().map_or(UNKNOWN, |it| &it.region),
        },
    })))
}
