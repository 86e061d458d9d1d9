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

use casemate_aws_wire::{Error, Protocol, Result};
use casemate_database::{Database, Transaction, Views};
use casemate_iam::{Call, Reply, Service, ServiceInfo};
use serde_json::{Value, json};

use self::request::{Cached, Request};
use crate::settings::ApiSettings;

const SCOPES_CACHED: usize = 10_000;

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

    async fn write(&self, request: &Request<'_>, store: &mut Transaction) -> Result<Value> {
        let done = |()| json!({ "return": true });
        match request.call.operation {
            "CreateVpc" => vpcs::create(request, store, &self.settings).await,
            "CreateDefaultVpc" => vpcs::create_default(request, store, &self.settings).await,
            "ModifyVpcAttribute" => vpcs::modify_attribute(request, store).await.map(done),
            "DeleteVpc" => vpcs::delete(request, store).await.map(done),
            "CreateSubnet" => subnets::create(request, store).await,
            "DeleteSubnet" => subnets::delete(request, store).await.map(done),
            "CreateSecurityGroup" => groups::create(request, store).await,
            "DeleteSecurityGroup" => groups::delete(request, store).await.map(done),
            "AuthorizeSecurityGroupIngress" => {
                rules::authorize(request, store, &self.settings, false).await
            }
            "AuthorizeSecurityGroupEgress" => {
                rules::authorize(request, store, &self.settings, true).await
            }
            "RevokeSecurityGroupIngress" => rules::revoke(request, store, false).await.map(done),
            "RevokeSecurityGroupEgress" => rules::revoke(request, store, true).await.map(done),
            "CreateTags" | "DeleteTags" => tags::change(request, store).await.map(done),
            other => Err(Error::unknown_operation(other)),
        }
    }
}

impl Service for Ec2 {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "ec2",
            protocol: Protocol::Ec2("http://ec2.amazonaws.com/doc/2016-11-15/"),
            target: "",
            message_member: "Message",
            error_codes: &[("InternalFailure", "InternalError")],
        }
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        Box::pin(async move {
            let request = Request::new(call, &self.cached)?;
            if call.operation.starts_with("Describe") {
                let result = self.describe(&request).await?;
                request.stop_if_dry_run()?;
                return call.reply_tree(result);
            }
            self.write(&request, &mut self.database.rehearse().await?).await?;
            let mut transaction = self.database.begin_for(&call.caller.account).await?;
            let result = self.write(&request, &mut transaction).await?;
            request.stop_if_dry_run()?;
            transaction.commit().await?;
            call.record_response(&result);
            call.reply(&result)
        })
    }
}
