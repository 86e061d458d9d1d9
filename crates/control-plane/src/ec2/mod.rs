//! The part of the EC2 API that describes where HSMs are placed and who reaches them.

mod describe;
mod groups;
mod listing;
mod request;
mod resources;
mod rules;
mod subnets;
mod tags;
mod view;
mod vpcs;

use std::pin::Pin;

use casemate_aws_wire::{Code, Protocol, Result};
use casemate_database::{Database, Transaction, Views};
use casemate_iam::{Call, Effect, Operation, Reply, Service, ServiceInfo};
use serde_json::{Value, json};

use self::request::{Cached, Request};
use crate::settings::ApiSettings;

const SCOPES_CACHED: usize = 10_000;

type Pending<'a> = Pin<Box<dyn Future<Output = Result<Value>> + Send + 'a>>;
/// It runs twice: first without the lock, which refuses most bad requests.
type Write = for<'a> fn(&'a Request<'a>, &'a mut Transaction) -> Pending<'a>;

#[derive(Clone, Copy)]
enum Handler {
    Read(for<'a> fn(&'a Request<'a>) -> Pending<'a>),
    Write(Write),
}

/// A handler that has no result returns `()`, which becomes null.
fn or_done(result: impl Into<Value>) -> Value {
    match result.into() {
        Value::Null => json!({ "return": true }),
        result => result,
    }
}

macro_rules! operations {
    (@Read $handler:path) => { Handler::Read(|request| Box::pin($handler(request))) };
    (@Write $handler:path) => {
        Handler::Write(|request, store| Box::pin(async move { $handler(request, store).await.map(or_done) }))
    };
    ($($name:ident $effect:ident $handler:path;)*) => {
        &[$(Operation {
            name: stringify!($name),
            effect: Effect::$effect,
            handler: operations!(@$effect $handler),
        }),*]
    };
}

const OPERATIONS: &[Operation<Handler>] = operations! {
    AuthorizeSecurityGroupEgress  Write rules::authorize::<true>;
    AuthorizeSecurityGroupIngress Write rules::authorize::<false>;
    CreateDefaultVpc              Write vpcs::create_default;
    CreateSecurityGroup           Write groups::create;
    CreateSubnet                  Write subnets::create;
    CreateTags                    Write tags::change;
    CreateVpc                     Write vpcs::create;
    DeleteSecurityGroup           Write groups::delete;
    DeleteSubnet                  Write subnets::delete;
    DeleteTags                    Write tags::change;
    DeleteVpc                     Write vpcs::delete;
    DescribeAvailabilityZones     Read  describe::zones;
    DescribeNetworkInterfaces     Read  describe::interfaces;
    DescribeRegions               Read  describe::regions;
    DescribeSecurityGroupRules    Read  describe::rules;
    DescribeSecurityGroups        Read  describe::groups;
    DescribeSubnets               Read  describe::subnets;
    DescribeVpcAttribute          Read  vpcs::describe_attribute;
    DescribeVpcs                  Read  describe::vpcs;
    ModifyVpcAttribute            Write vpcs::modify_attribute;
    RevokeSecurityGroupEgress     Write rules::revoke::<true>;
    RevokeSecurityGroupIngress    Write rules::revoke::<false>;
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

    async fn write(&self, request: &Request<'_>, handler: Write) -> Result<Value> {
        let call = request.call;
        handler(request, &mut self.database.rehearse().await?).await?;
        let mut transaction = self.database.begin_for(&call.caller.account).await?;
        let result = handler(request, &mut transaction).await?;
        request.stop_if_dry_run()?;
        request.record_result(&result);
        call.commit(transaction).await?;
        Ok(result)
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
        Box::pin(async move {
            let request = Request::new(call, self)?;
            call.reply_tree(match Operation::find(OPERATIONS, call.operation)?.handler {
                Handler::Read(read) => {
                    let result = read(&request).await?;
                    request.stop_if_dry_run().map(|()| result)?
                }
                Handler::Write(write) => self.write(&request, write).await?,
            })
        })
    }
}
