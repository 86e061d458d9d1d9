//! `TagResources` and `UntagResources`. Each resource is changed by a call to the resource's own
//! service, made as the same caller, so that the permissions, rules and events of that service
//! apply.

use casemate_aws_wire::{
    AccountId, Arn, Error, Input, Output, Params, Protocol, Region, Result, Tags, Text, add_tags,
    input, validate,
};
use casemate_database::{Reads, all_together};
use casemate_iam::policy::{Access, tag_context};
use casemate_iam::{Call, Origin};
use serde_json::{Map, Value, json};

use super::Tagging;

input! {
    struct TagResources { resource_a_r_n_list: Vec<Text<1, 1011>>, tags: Tags }
    struct UntagResources { resource_a_r_n_list: Vec<Text<1, 1011>>, tag_keys: Vec<Text<1, 128>> }
}

/// Tags to add, or the keys of tags to remove.
struct Change {
    removes: bool,
    tags: Tags,
}

/// A request to the service that owns a resource.
struct Delegated {
    service: &'static str,
    operation: String,
    protocol: Protocol,
    body: Vec<u8>,
}

impl Change {
    fn verb(&self) -> &'static str {
        if self.removes { "Untag" } else { "Tag" }
    }

    /// Builds the request for a JSON service. `lists` has that service's member names for a list of
    /// tags and for a list of tag keys. `pair` has its names for a tag's key and value.
    fn json(
        &self,
        service: &'static str,
        mut body: Value,
        lists: [&str; 2],
        pair: [&str; 2],
    ) -> Delegated {
        let item = |(key, value): (&String, &String)| {
            if self.removes { json!(key) } else { json!({ pair[0]: key, pair[1]: value }) }
        };
        body[lists[usize::from(self.removes)]] = self.tags.iter().map(item).collect();
        let operation = format!("{}Resource", self.verb());
        Delegated { service, operation, protocol: Protocol::Json, body: body.to_string().into() }
    }

    fn ec2(&self, id: &str) -> Delegated {
        let mut form = vec![("ResourceId.1".to_owned(), id.to_owned())];
        for (index, (key, value)) in (1..).zip(&self.tags) {
            form.push((format!("Tag.{index}.Key"), key.clone()));
            form.extend((!self.removes).then(|| (format!("Tag.{index}.Value"), value.clone())));
        }
        let operation = if self.removes { "DeleteTags" } else { "CreateTags" }.into();
        Delegated {
            service: "ec2",
            operation,
            protocol: Protocol::Ec2(""),
            body: Params::encode(form),
        }
    }

    /// Builds the request for IAM. For example, the `noun` `User` and the `suffix` `Name` give the
    /// operation `TagUser` with the parameter `UserName`.
    fn iam(&self, noun: &str, suffix: &str, target: &str) -> Delegated {
        let mut form = vec![(format!("{noun}{suffix}"), target.to_owned())];
        for (index, (key, value)) in (1..).zip(&self.tags) {
            if self.removes {
                form.push((format!("TagKeys.member.{index}"), key.clone()));
            } else {
                form.push((format!("Tags.member.{index}.Key"), key.clone()));
                form.push((format!("Tags.member.{index}.Value"), value.clone()));
            }
        }
        let (operation, body) = (format!("{}{noun}", self.verb()), Params::encode(form));
        Delegated { service: "iam", operation, protocol: Protocol::Query(""), body }
    }

    /// Builds the request that changes the resource with the ARN `text`. The resource must be in
    /// the caller's account and region.
    fn delegate(&self, text: &str, account: &AccountId, region: &Region) -> Result<Delegated> {
        let arn = Arn::parse(text).ok_or_else(|| Error::validation("This is not an ARN."))?;
        let region = if arn.service == "iam" { "" } else { region };
        if (arn.partition, arn.account, arn.region) != ("aws", account, region) {
            return Err(Error::validation("The resource is in another account or region."));
        }

        let (kind, id) = arn.resource.split_once('/').unwrap_or_default();
        let name = id.rsplit('/').next().unwrap_or_default();
        // CloudHSM and EC2 get only the id, so its prefix must match the resource type in the ARN.
        let prefix = id.split('-').next().unwrap_or_default();
        Ok(match (arn.service, kind, prefix) {
            ("kms", "key", _) => self.json(
                "kms",
                json!({ "KeyId": text }),
                ["Tags", "TagKeys"],
                ["TagKey", "TagValue"],
            ),
            ("cloudhsm", "backup" | "cluster", _) if prefix == kind => {
                let body = json!({ "ResourceId": id });
                self.json("cloudhsm", body, ["TagList", "TagKeyList"], ["Key", "Value"])
            }
            ("ec2", "vpc", "vpc")
            | ("ec2", "subnet", "subnet")
            | ("ec2", "security-group", "sg")
            | ("ec2", "security-group-rule", "sgr")
            | ("ec2", "network-interface", "eni") => self.ec2(id),
            ("iam", "user", _) => self.iam("User", "Name", name),
            ("iam", "role", _) => self.iam("Role", "Name", name),
            ("iam", "instance-profile", _) => self.iam("InstanceProfile", "Name", name),
            ("iam", "policy", _) => self.iam("Policy", "Arn", text),
            ("iam", "oidc-provider", _) => self.iam("OpenIDConnectProvider", "Arn", text),
            _ => return Err(Error::validation("Resources of this type cannot be tagged.")),
        })
    }
}

impl Tagging {
    pub(super) async fn tag_resources(
        &self,
        call: &Call<'_>,
        input: TagResources,
    ) -> Result<Output> {
        validate::length("tags", input.tags.len(), 1..=50)?;
        let tags =
            add_tags(Tags::new(), &input.tags).map_err(|it| Error::validation(it.message))?;
        self.change(call, &input.resource_a_r_n_list, &Change { removes: false, tags }).await
    }

    pub(super) async fn untag_resources(
        &self,
        call: &Call<'_>,
        input: UntagResources,
    ) -> Result<Output> {
        validate::length("tagKeys", input.tag_keys.len(), 1..=50)?;
        let tags = input.tag_keys.into_iter().map(|key| (key.0, String::new())).collect();
        self.change(call, &input.resource_a_r_n_list, &Change { removes: true, tags }).await
    }

    async fn change(
        &self,
        call: &Call<'_>,
        arns: &[Text<1, 1011>],
        change: &Change,
    ) -> Result<Output> {
        validate::length("resourceARNList", arns.len(), 1..=20)?;
        let (action, none) = (format!("tag:{}", call.operation), Tags::new());
        let context = |key: &str| match key {
            _ if change.removes && key != "aws:tagkeys" => Vec::new(),
            _ => tag_context(key, &none, &change.tags),
        };
        call.authorize(&Access { context: &context, ..Access::new(&action, "*") })?;

        // This call's own event records only the request. Each service then commits its change
        // together with an event of its own.
        let intent = call.join(&self.database, &call.caller.account, Reads::default()).await?;
        call.commit(intent).await?;

        // KMS's writes share one commit if they run at once. The other services' would only queue.
        let (keys, others): (Vec<_>, Vec<_>) =
            arns.iter().partition(|arn| Arn::parse(arn).is_some_and(|it| it.service == "kms"));
        let changes = Vec::from_iter(keys.iter().map(|arn| self.change_one(call, arn, change)));
        let mut results = all_together(changes).await;
        for arn in &others {
            results.push(Box::pin(self.change_one(call, arn, change)).await);
        }

        let mut failed = Map::new();
        for (arn, result) in keys.into_iter().chain(others).zip(results) {
            if let Err(error) = result {
                let failure = json!({
                    "StatusCode": error.status,
                    "ErrorCode": error.code.as_str(),
                    "ErrorMessage": error.message,
                });
                failed.insert(arn.0.clone(), failure);
            }
        }

        call.reply(&json!({ "FailedResourcesMap": failed }))
    }

    async fn change_one(&self, call: &Call<'_>, arn: &str, change: &Change) -> Result<()> {
        let delegated = change.delegate(arn, &call.caller.account, call.region);
        let Delegated { service, operation, protocol, body } =
            delegated.map_err(|error| super::INFO.translate(error))?;

        let gateway = self.gateway.get().and_then(std::sync::Weak::upgrade);
        let gateway = gateway.ok_or_else(|| Error::unavailable("The service is stopping."))?;

        let Origin { source_ip, user_agent, referer, source_arn, secure, .. } = *call.origin;
        let origin = Origin { referer, source_arn, ..Origin::new(source_ip, user_agent, secure) };
        let input = Input { protocol, body: &body };
        let call = Call::new(&operation, call.region, call.caller, &origin, input);
        gateway.call(service, &call).await.map(drop)
    }
}
