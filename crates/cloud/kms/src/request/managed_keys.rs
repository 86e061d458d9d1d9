//! AWS managed keys (`alias/aws/SERVICE`), which are created on their first authorized use.

use casemate_aws_wire::{AccountId, Error, Region, Result, UnixMillis};
use casemate_iam::Activity;
use casemate_iam::policy::{Policy, PolicyKind};
use serde_json::json;

use super::Request;
use crate::model::key::{Key, Rotation};
use crate::model::records::Alias;
use crate::model::{arn, root_arn};
use crate::state::LoadedKey;
use crate::storage;

/// The services with an AWS managed key that any principal can look up. The key of any other
/// service is created only when that service asks for it.
pub(crate) const PREDEFINED: [&str; 8] =
    ["dynamodb", "ebs", "rds", "s3", "secretsmanager", "sns", "sqs", "ssm"];

/// The policy of an AWS managed key. It allows no action that changes the key, which is how the key
/// is made immutable for the customer.
fn policy(account: &AccountId, region: &Region, service: &str) -> String {
    let policy = json!({
        "Version": "2012-10-17",
        "Id": format!("auto-{service}-1"),
        "Statement": [{
            "Sid": "Use through the service",
            "Effect": "Allow",
            "Principal": { "AWS": "*" },
            "Action": [
                "kms:Encrypt", "kms:Decrypt", "kms:ReEncrypt*", "kms:GenerateDataKey*", "kms:DescribeKey",
            ],
            "Resource": "*",
            "Condition": { "StringEquals": {
                "kms:CallerAccount": account,
                "kms:ViaService": format!("{service}.{region}.amazonaws.com"),
            } },
        }, {
            "Sid": "Read metadata",
            "Effect": "Allow",
            "Principal": { "AWS": root_arn(account) },
            "Action": ["kms:Describe*", "kms:Get*", "kms:List*"],
            "Resource": "*",
        }],
    });
    format!("{policy:#}")
}

impl Request<'_> {
    /// If `alias` names an AWS managed key, returns the key that would be created for it. That key
    /// is not stored, and has no material yet.
    pub(super) fn future_managed_key(&self, alias: &str) -> Result<Option<LoadedKey>> {
        let via = self.call.caller.via_service.as_deref();
        let known = |service: &&str| PREDEFINED.contains(service) || via == Some(*service);
        let Some(service) = alias.strip_prefix("alias/aws/").filter(known) else {
            return Ok(None);
        };

        let account = self.account();
        let region = self.call.region;
        let record = Key {
            aws_managed: true,
            description: format!("Default key of {service}"),
            rotation: Some(Rotation::starting_now(Rotation::DEFAULT_DAYS)),
            aliases: [alias.into()].into(),
            ..Key::new(account, region, policy(account, region, service))
        };

        let parsed =
            Policy::parse(&record.policy, PolicyKind::Resource).map_err(Error::internal)?;
        Ok(Some(LoadedKey::new(record, parsed.into(), false, UnixMillis::EPOCH)))
    }

    /// Stores a key from [`Self::future_managed_key`], unless a concurrent request has created it
    /// first.
    pub(super) async fn create_managed_key(&self, future: &Key) -> Result<()> {
        self.kms.write_rate.admit(self.call.caller)?;
        let mut key = future.clone();
        let alias = key.aliases.pop_first().unwrap_or_default();
        let mut material = self.kms.generate_material(&key, self.object_quota(&key)).await?;
        let object = material.object.clone();

        let store = async {
            let alias_arn = arn(&key.region, &key.account, &alias);
            let reads = storage::reads_to_insert(&key).record::<Alias>(&alias_arn);
            let mut tx = self.begin(&key.account, reads).await?;
            if tx.get::<Alias>(&alias_arn).await?.is_some() {
                storage::discard(&mut tx, &mut material).await?;
                return Ok(tx.commit().await?);
            }

            storage::adopt(&mut tx, &material).await?;
            key.materials.push(material);
            storage::attach_alias(&mut tx, &mut key, &alias, UnixMillis::now()).await?;
            storage::insert(&mut tx, &mut key, usize::MAX).await?;

            let event = Activity::service("kms", "CreateKey").account(&key.account);
            let details = json!({ "aliasName": alias, "description": key.description });
            event.region(&key.region).resource(&key.arn()).details(details).commit(tx).await?;
            Ok(())
        };
        self.kms.storing(&future.account, object, store).await
    }
}
