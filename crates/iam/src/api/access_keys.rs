//! Long-term access keys of users and of the root user.

use casemate_aws_wire::{Result, Timestamp, enumeration, input};
use serde_json::{Value, json};

use super::input::check_quota;
use super::request::{Request, missing};
use crate::limits::KEYS_PER_USER;
use crate::records::{AccessKey, Kind};
use crate::{Call, Credentials, Iam};

input! {
    struct Update { status: Status }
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

impl Iam {
    async fn authorized_owner<'a>(&self, call: &'a Call<'a>) -> Result<(Request<'a>, Owner)> {
        let account = &call.caller.account;
        let request = Request::new(call, Kind::User, self.directories.latest(account).await?)?;
        let owner = match request.user_or_caller()? {
            Some(user) => Owner { id: user.unique_id, user_name: Some(user.name) },
            None => Owner { id: account.clone(), user_name: None },
        };
        Ok((request, owner))
    }

    pub(super) async fn create_access_key(&self, call: &Call<'_>) -> Result<Value> {
        let (_, owner) = self.authorized_owner(call).await?;
        let credentials = Credentials::generate();
        let key = self.access_key(&call.caller.account, &owner.id, &credentials).await?;
        let mut transaction = self.database.begin_for(&call.caller.account).await?;
        let existing = transaction.count::<AccessKey>(&owner.id).await?;
        check_quota("AccessKeysPerUser", existing + 1, KEYS_PER_USER)?;
        transaction.put(&key).await?;
        transaction.commit().await?;
        call.record_response(&json!({ "accessKey": { "accessKeyId": key.id } }));
        let mut created = view(&key, &owner);
        created["SecretAccessKey"] = credentials.expose_secret().into();
        Ok(json!({ "AccessKey": created }))
    }

    pub(super) async fn list_access_keys(&self, call: &Call<'_>) -> Result<Value> {
        let (request, owner) = self.authorized_owner(call).await?;
        let keys = self.database.list::<AccessKey>(&owner.id).await?;
        request
            .page("AccessKeyMetadata", keys.iter().map(|key| (key.id.clone(), view(key, &owner))))
    }

    pub(super) async fn change_access_key(&self, call: &Call<'_>) -> Result<Value> {
        let (request, owner) = self.authorized_owner(call).await?;
        let id = request.params.required("AccessKeyId")?;
        let mut transaction = self.database.begin_for(&call.caller.account).await?;
        let key = transaction.get::<AccessKey>(id).await?.filter(|key| key.owner == owner.id);
        let key = key.ok_or_else(|| missing("access key", id))?;
        if call.operation == "DeleteAccessKey" {
            transaction.delete::<AccessKey>(id).await?;
        } else {
            let active = request.input::<Update>()?.status == Status::Active;
            let deactivations = key.deactivations.wrapping_add(u32::from(!active));
            transaction.put(&AccessKey { active, deactivations, ..key }).await?;
        }
        transaction.commit().await?;
        Ok(json!({}))
    }
}
