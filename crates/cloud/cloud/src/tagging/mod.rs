//! The Resource Groups Tagging API, which finds and tags resources across the other services. This
//! file has the service and `GetResources`, and `changes` has the operations that write.

mod changes;

use std::sync::{Arc, OnceLock, Weak};

use casemate_aws_wire::{
    Code, Number, Output, PageRequest, Protocol, Result, Tags, Text, input, validate,
};
use casemate_control_plane::model::{Backup, BackupState, Cluster, ClusterState, regional_scope};
use casemate_control_plane::network::{NetworkInterface, SecurityGroup, Subnet, Vpc};
use casemate_database::{Database, Record};
use casemate_iam::policy::Access;
use casemate_iam::{Call, Effect, Gateway, Operation, Reply, Service, ServiceInfo};
use serde_json::{Value, json};

/// The resource types that `GetResources` lists, in order. The order must be alphabetical, because
/// pagination compares the names.
const TYPES: [&str; 7] = [
    "cloudhsm:backup",
    "cloudhsm:cluster",
    "ec2:network-interface",
    "ec2:security-group",
    "ec2:subnet",
    "ec2:vpc",
    "kms:key",
];
/// A page ends after this many resources have been examined, even if none of them matched.
const EXAMINED_PER_PAGE: usize = 200;

input! {
    struct TagFilter { key: Text<1, 128>, values: Option<Vec<Text<0, 256>>> }
    struct GetResources {
        pagination_token: Option<Text<0, 2048>>,
        resources_per_page: Option<Number<1, 100>>,
        tag_filters: Option<Vec<TagFilter>>,
        resource_type_filters: Option<Vec<Text<0, 256>>>,
        resource_a_r_n_list: Option<Vec<Text<1, 1011>>>,
    }
}

impl GetResources {
    fn check_filters(&self) -> Result<()> {
        let filters = self.tag_filters.as_deref().unwrap_or_default();
        validate::length("tagFilters", filters.len(), 0..=50)?;
        for values in filters.iter().flat_map(|filter| &filter.values) {
            validate::length("tagFilters.values", values.len(), 0..=20)?;
        }

        let Some(arns) = &self.resource_a_r_n_list else { return Ok(()) };
        validate::length("resourceARNList", arns.len(), 1..=100)?;
        let alone = filters.is_empty() && self.resource_type_filters.iter().all(Vec::is_empty);
        validate::require("resourceARNList", alone, "not be combined with filters")
    }

    fn wants_type(&self, name: &str) -> bool {
        let (service, _) = name.split_once(':').unwrap_or_default();
        let types = self.resource_type_filters.as_deref().unwrap_or_default();
        types.is_empty() || types.iter().any(|wanted| wanted.0 == name || wanted.0 == service)
    }

    fn wants(&self, arn: &str, tags: &Tags) -> bool {
        let passes = |filter: &TagFilter| {
            let values = filter.values.as_deref().unwrap_or_default();
            let is_listed =
                |value: &String| values.is_empty() || values.iter().any(|it| it.0 == *value);
            tags.get(&*filter.key).is_some_and(is_listed)
        };
        !tags.is_empty()
            && self.tag_filters.iter().flatten().all(passes)
            && self.resource_a_r_n_list.iter().all(|arns| arns.iter().any(|it| it.0 == arn))
    }
}

/// The record id, ARN and tags of resources.
type Resources = Vec<(String, String, Tags)>;

/// A query for the next resources of one type in the caller's account and region.
struct Scan<'a> {
    database: &'a Database,
    call: &'a Call<'a>,
    name: &'a str,
    after: &'a str,
    limit: usize,
}

impl Scan<'_> {
    async fn records<R: Record>(&self, tags: fn(R) -> Tags) -> Result<Resources> {
        let (account, region) = (&self.call.caller.account, self.call.region);
        let (service, kind) = self.name.split_once(':').unwrap_or_default();
        let records = self
            .database
            .page::<R>(&regional_scope(account, region), self.after, self.limit)
            .await?;
        let resource = |record: R| {
            let arn = format!("arn:aws:{service}:{region}:{account}:{kind}/{}", record.id());
            (record.id(), arn, tags(record))
        };
        Ok(records.into_iter().map(resource).collect())
    }

    async fn run(&self) -> Result<Resources> {
        let Self { database, call, after, limit, .. } = *self;
        match self.name {
            "cloudhsm:backup" => {
                self.records(
                    |it: Backup| {
                        if it.state == BackupState::Deleted { Tags::new() } else { it.tags }
                    },
                )
                .await
            }
            "cloudhsm:cluster" => {
                self.records(
                    |it: Cluster| {
                        if it.state == ClusterState::Deleted { Tags::new() } else { it.tags }
                    },
                )
                .await
            }
            "ec2:network-interface" => self.records(|it: NetworkInterface| it.tags).await,
            "ec2:security-group" => self.records(|it: SecurityGroup| it.tags).await,
            "ec2:subnet" => self.records(|it: Subnet| it.tags).await,
            "ec2:vpc" => self.records(|it: Vpc| it.tags).await,
            _ => {
                casemate_kms::key_tags(database, &call.caller.account, call.region, after, limit)
                    .await
            }
        }
    }
}

fn mapping(arn: &str, tags: &Tags) -> Value {
    let tags = tags.iter().map(|(key, value)| json!({ "Key": key, "Value": value }));
    json!({ "ResourceARN": arn, "Tags": Vec::from_iter(tags) })
}

pub(crate) struct Tagging {
    database: Database,
    /// The gateway through which a change is passed to the resource's own service. The reference is
    /// weak, because the gateway owns this service.
    gateway: OnceLock<Weak<Gateway>>,
}

impl Tagging {
    pub(crate) fn new(database: Database) -> Self {
        Self { database, gateway: OnceLock::new() }
    }

    /// Gives this service the gateway with which it is registered.
    pub(crate) fn connect(&self, gateway: &Arc<Gateway>) {
        self.gateway.get_or_init(|| Arc::downgrade(gateway));
    }

    async fn get_resources(&self, call: &Call<'_>, input: GetResources) -> Result<Output> {
        input.check_filters()?;
        call.authorize(&Access::new("tag:GetResources", "*"))?;

        let size = input.resources_per_page.map(|it| it.0);
        let page = PageRequest::new(input.pagination_token.as_deref(), size, 100)?;
        // The token has the type and the id of the last resource that was examined.
        let (first_type, last_id) = page.after.split_once(' ').unwrap_or_default();
        let (mut found, mut limit) = (Vec::new(), EXAMINED_PER_PAGE);
        let reply = |found: &[Value], token: &str| {
            call.reply(&json!({ "ResourceTagMappingList": found, "PaginationToken": token }))
        };

        for name in TYPES {
            if name < first_type || !input.wants_type(name) {
                continue;
            }
            let after = if name == first_type { last_id } else { "" };
            for (id, arn, tags) in
                (Scan { database: &self.database, call, name, after, limit }).run().await?
            {
                found.extend(input.wants(&arn, &tags).then(|| mapping(&arn, &tags)));
                limit -= 1;
                if limit == 0 || found.len() == page.limit {
                    return reply(&found, &PageRequest::token(&format!("{name} {id}")));
                }
            }
        }
        reply(&found, "")
    }
}

type Handler = for<'a> fn(&'a Tagging, &'a Call<'a>) -> Reply<'a>;

macro_rules! operations {
    ($($name:ident $effect:ident $handler:ident;)*) => {
        const OPERATIONS: &[Operation<Handler>] = &[$(Operation {
            name: stringify!($name),
            effect: Effect::$effect,
            handler: |service, call| {
                Box::pin(async move { service.$handler(call, call.read()?).await })
            },
        }),*];
    };
}

operations! {
    GetResources   Read  get_resources;
    TagResources   Write tag_resources;
    UntagResources Write untag_resources;
}

const INFO: ServiceInfo = ServiceInfo {
    name: "tagging",
    protocol: Protocol::Json,
    target: "ResourceGroupsTaggingAPI_20170126",
    message_member: "Message",
    error_codes: &[
        (Code::InternalFailure, Code::InternalServiceException),
        (Code::InvalidMarkerException, Code::InvalidParameterException),
        (Code::ThrottlingException, Code::ThrottledException),
        (Code::ValidationException, Code::InvalidParameterException),
    ],
};

impl Service for Tagging {
    fn info(&self) -> &'static ServiceInfo {
        &INFO
    }

    fn effect(&self, operation: &str) -> Option<Effect> {
        Operation::effect_of(OPERATIONS, operation)
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(
            async move { (Operation::find(OPERATIONS, call.operation)?.handler)(self, call).await },
        )
    }
}
