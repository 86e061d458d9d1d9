//! The part of the EC2 API that describes where HSMs are placed and who reaches them.

mod describe;
mod groups;
mod input;
mod interfaces;
mod listing;
mod request;
mod resources;
mod rule_changes;
mod rules;
mod subnets;
mod tags;
mod view;
mod vpcs;

use casemate_aws_wire::{Code, Protocol};
use casemate_database::{Database, Views};
use casemate_iam::{Call, Effect, Operation, Reply, Service, ServiceInfo};
use serde_json::Value;

use self::request::{Cached, Currency, LockedViews, Request};
use crate::settings::ApiSettings;

const SCOPES_CACHED: usize = 10_000;

type Handler = for<'a> fn(&'a Ec2, &'a Call<'a>) -> Reply<'a>;

/// Builds the table of operations. A handler gets the request and its typed input.
///
/// A handler that writes also gets a transaction, and runs twice. The first run is a rehearsal
/// without the account's lock: it refuses most bad requests, and finds out which records the second
/// run will read. To save round trips, the rehearsal works with cached views and empty lists. It is
/// repeated with current records before its refusal counts.
macro_rules! operations {
    (@Read $request:ident $input:ident $handler:path) => {
        $request.reply($handler(&$request, &$input).await?)
    };
    (@Write $request:ident $input:ident $handler:path) => {{
        let steps = $request.call.budget().remaining();
        let (quick, mut rehearsal) = $request.rehearse_quickly().await?;
        if $handler(&quick, &mut rehearsal, &$input).await.is_err() {
            drop(rehearsal);
            $request.call.forget_run(steps);
            rehearsal = $request.database.rehearse().await?;
            $handler(&$request, &mut rehearsal, &$input).await?;
        }

        let (account, reads) = (&$request.call.caller.account, rehearsal.into_reads());
        let mut transaction = $request.call.begin($request.database, account, reads).await?;
        let views = LockedViews::default();
        let locked = $request.with_views(Currency::Locked(&views));
        let result = Value::from($handler(&locked, &mut transaction, &$input).await?);
        $request.commit(transaction, result).await
    }};
    ($($name:ident $effect:ident $handler:path;)*) => {
        &[$(Operation {
            name: stringify!($name),
            effect: Effect::$effect,
            handler: |ec2, call| Box::pin(async move {
                let (request, input) = Request::read(call, ec2)?;
                operations!(@$effect request input $handler)
            }),
        }),*]
    };
}

const OPERATIONS: &[Operation<Handler>] = operations! {
    AuthorizeSecurityGroupEgress  Write rules::authorize::<true>;
    AuthorizeSecurityGroupIngress Write rules::authorize::<false>;
    CreateDefaultVpc              Write vpcs::create_default;
    CreateNetworkInterface        Write interfaces::create;
    CreateSecurityGroup           Write groups::create;
    CreateSubnet                  Write subnets::create;
    CreateTags                    Write tags::change::<false>;
    CreateVpc                     Write vpcs::create;
    DeleteNetworkInterface        Write interfaces::delete;
    DeleteSecurityGroup           Write groups::delete;
    DeleteSubnet                  Write subnets::delete;
    DeleteTags                    Write tags::change::<true>;
    DeleteVpc                     Write vpcs::delete;
    DescribeAvailabilityZones     Read  describe::zones;
    DescribeNetworkInterfaceAttribute Read interfaces::describe_attribute;
    DescribeNetworkInterfaces     Read  describe::interfaces;
    DescribeRegions               Read  describe::regions;
    DescribeSecurityGroupRules    Read  describe::rules;
    DescribeSecurityGroups        Read  describe::groups;
    DescribeSubnets               Read  describe::subnets;
    DescribeVpcAttribute          Read  vpcs::describe_attribute;
    DescribeVpcs                  Read  describe::vpcs;
    ModifyNetworkInterfaceAttribute Write interfaces::modify_attribute;
    ModifySecurityGroupRules      Write rule_changes::modify;
    ModifySubnetAttribute         Write subnets::modify_attribute;
    ModifyVpcAttribute            Write vpcs::modify_attribute;
    RevokeSecurityGroupEgress     Write rules::revoke::<true>;
    RevokeSecurityGroupIngress    Write rules::revoke::<false>;
    UpdateSecurityGroupRuleDescriptionsEgress  Write rule_changes::describe::<true>;
    UpdateSecurityGroupRuleDescriptionsIngress Write rule_changes::describe::<false>;
};

#[cfg(test)]
pub(crate) fn reference() -> String {
    Operation::reference(OPERATIONS, "EC2")
}

/// Serves the EC2 API.
pub struct Ec2 {
    database: Database,
    settings: ApiSettings,
    cached: Cached,
}

impl Ec2 {
    /// The database must have [`crate::model::SCHEMA`].
    #[must_use]
    pub fn new(database: Database, settings: ApiSettings) -> Self {
        let cached = Cached {
            groups: Views::new(&database, SCOPES_CACHED),
            subnets: Views::new(&database, SCOPES_CACHED),
        };
        Self { database, settings, cached }
    }
}

impl Service for Ec2 {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "ec2",
            protocol: Protocol::Ec2("http://ec2.amazonaws.com/doc/2016-11-15/"),
            target: "",
            message_member: "Message",
            error_codes: &[(Code::InternalFailure, Code::InternalError)],
        }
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
