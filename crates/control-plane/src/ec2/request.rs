//! An EC2 call's parameters, and ownership and authorization of the resources that it names.

use std::sync::Arc;

use casemate_aws_wire::{Code, Error, Params, Result, Tags, add_tags};
use casemate_database::{Database, Sorted, Transaction, Views};
use casemate_iam::Call;
use casemate_iam::policy::{Access, tag_context};
use serde_json::Value;

use super::Ec2;
use super::resources::{Conditions, Resource};
use crate::model::regional_scope;
use crate::network::{Cidr, SecurityGroup, Subnet, Vpc};
use crate::settings::ApiSettings;

/// The parameters of all operations. Events omit any other.
const PARAMETERS: &[&str] = &[
    "AmazonProvidedIpv6CidrBlock",
    "Attribute",
    "AvailabilityZone",
    "AvailabilityZoneId",
    "CidrBlock",
    "CidrIp",
    "Description",
    "DryRun",
    "EnableDnsHostnames.Value",
    "EnableDnsSupport.Value",
    "EnableNetworkAddressUsageMetrics.Value",
    "Filter.N.Name",
    "Filter.N.Value.N",
    "FromPort",
    "GroupDescription",
    "GroupId",
    "GroupId.N",
    "GroupName",
    "GroupName.N",
    "Groups.N.Description",
    "Groups.N.GroupId",
    "Groups.N.GroupName",
    "IpPermissions.N.CidrIp",
    "IpPermissions.N.Description",
    "IpPermissions.N.FromPort",
    "IpPermissions.N.Groups.N.Description",
    "IpPermissions.N.Groups.N.GroupId",
    "IpPermissions.N.Groups.N.GroupName",
    "IpPermissions.N.IpProtocol",
    "IpPermissions.N.IpRanges.N.CidrIp",
    "IpPermissions.N.IpRanges.N.Description",
    "IpPermissions.N.ToPort",
    "IpProtocol",
    "IpRanges.N.CidrIp",
    "IpRanges.N.Description",
    "Ipv6CidrBlock",
    "MaxResults",
    "NetworkInterfaceId.N",
    "NextToken",
    "RegionName.N",
    "ResourceId.N",
    "SecurityGroupRuleId.N",
    "SubnetId",
    "SubnetId.N",
    "Tag.N.Key",
    "Tag.N.Value",
    "TagSpecification.N.ResourceType",
    "TagSpecification.N.Tag.N.Key",
    "TagSpecification.N.Tag.N.Value",
    "ToPort",
    "VpcId",
    "VpcId.N",
    "ZoneId.N",
    "ZoneName.N",
];

pub(super) fn parse_cidr(text: &str) -> Result<Cidr> {
    let invalid = || Error::validation(format!("'{text}' is not a valid IPv4 CIDR block."));
    Cidr::try_from(text.to_owned()).ok().ok_or_else(invalid)
}

/// Fails if `user`, the id of a resource that depends on `id`, is given.
pub(super) fn require_unused(id: &str, user: Option<&String>) -> Result<()> {
    let Some(user) = user else { return Ok(()) };
    Err(Error::new(
        Code::DependencyViolation,
        format!("{id} cannot be deleted while {user} uses it."),
    ))
}

/// The kinds of which an account can have too many to read for each call.
pub(super) struct Cached {
    pub(super) groups: Views<Sorted<SecurityGroup>>,
    pub(super) subnets: Views<Sorted<Subnet>>,
}

pub(super) struct Request<'a> {
    cached: &'a Cached,
    pub(super) database: &'a Database,
    pub(super) settings: &'a ApiSettings,
    pub(super) call: &'a Call<'a>,
    pub(super) params: Params,
    /// The caller's account and region.
    pub(super) scope: String,
    /// The tags that the call sets or removes.
    pub(super) tags: Tags,
}

impl<'a> Request<'a> {
    pub(super) fn new(call: &'a Call<'a>, ec2: &'a Ec2) -> Result<Self> {
        let params = call.input.params()?;
        call.record_query(&params, PARAMETERS);
        let tags = match call.operation {
            "CreateTags" | "DeleteTags" => params.tags("Tag")?,
            "CreateVpc" | "CreateSubnet" | "CreateSecurityGroup" => {
                params.tags("TagSpecification.1.Tag")?
            }
            _ => Tags::new(),
        };
        let scope = regional_scope(&call.caller.account, call.region);
        let Ec2 { database, settings, cached } = ec2;
        Ok(Self {
            cached,
            database,
            settings,
            call,
            params,
            scope,
            tags: add_tags(Tags::new(), &tags)?,
        })
    }

    fn authorize(&self, operation: &str, arn: &str, tags: &Tags, keys: &Conditions) -> Result<()> {
        // Without tags in the request, this operation deletes all of the resource's.
        let deletes_all = operation == "DeleteTags" && self.tags.is_empty();
        let requested = if deletes_all { tags } else { &self.tags };
        let context = |key: &str| match keys.iter().find(|(known, _)| known == key) {
            Some((_, value)) => vec![value.clone()],
            None if key == "ec2:region" => vec![self.call.region.into()],
            None => {
                tag_context(&key.replacen("ec2:resourcetag", "aws:resourcetag", 1), tags, requested)
            }
        };
        let action = format!("ec2:{operation}");
        self.call.authorize(&Access { context: &context, ..Access::new(&action, arn) })
    }

    /// Authorizes an operation that has no resource.
    pub(super) fn authorize_operation(&self) -> Result<()> {
        self.authorize(self.call.operation, "*", &Tags::new(), &Vec::new())
    }

    fn arn<R: Resource>(&self, id: &str) -> String {
        R::arn(self.call.region, &self.call.caller.account, id)
    }

    /// Authorizes the creation of an `R` and returns its tags.
    pub(super) fn authorize_new<R: Resource>(&self) -> Result<Tags> {
        let (arn, mut keys) = (self.arn::<R>("*"), vec![(R::ID_KEY.into(), "*".into())]);
        self.authorize(self.call.operation, &arn, &Tags::new(), &keys)?;
        if !self.tags.is_empty() {
            keys.push(("ec2:createaction".into(), self.call.operation.into()));
            self.authorize("CreateTags", &arn, &Tags::new(), &keys)?;
        }
        Ok(self.tags.clone())
    }

    /// Authorizes the call on the record that was `found` for `id`, which must be the caller's.
    pub(super) fn owned<R: Resource>(&self, id: &str, found: Option<R>) -> Result<R> {
        self.owned_with(id, found, Vec::new())
    }

    /// Like [`Self::owned`], with further condition keys.
    pub(super) fn owned_with<R: Resource>(
        &self,
        id: &str,
        found: Option<R>,
        mut keys: Conditions,
    ) -> Result<R> {
        let mut found = found.filter(|record| record.scope() == self.scope);
        let tags = found.as_mut().map(|record| record.tags().clone()).unwrap_or_default();
        keys.push((R::ID_KEY.into(), id.into()));
        keys.extend(found.iter().flat_map(R::conditions));
        self.authorize(self.call.operation, &self.arn::<R>(id), &tags, &keys)?;
        found.ok_or_else(|| R::not_found(id))
    }

    /// Loads and authorizes the resource that the request names.
    pub(super) async fn target<R: Resource>(&self, store: &mut Transaction) -> Result<R> {
        let id = self.params.required(R::PARAMETER)?;
        self.owned(id, store.get(id).await?)
    }

    /// The `CidrBlock` of a new VPC or subnet.
    pub(super) fn block(&self, range_error: Code) -> Result<Cidr> {
        if self.params.get("Ipv6CidrBlock").is_some()
            || self.params.parsed("AmazonProvidedIpv6CidrBlock")? == Some(true)
        {
            return Err(Error::new(Code::Unsupported, "IPv6 is not supported."));
        }
        let cidr = parse_cidr(self.params.required("CidrBlock")?)?;
        if !(16..=28).contains(&cidr.0.prefix_len()) {
            return Err(Error::new(range_error, "The block size must be between /16 and /28."));
        }
        Ok(cidr)
    }

    /// The caller's security groups as last committed, so without this call's writes.
    pub(super) async fn groups(&self) -> Result<Arc<Sorted<SecurityGroup>>> {
        Ok(self.cached.groups.latest(&self.scope).await?)
    }

    /// Likewise its subnets.
    pub(super) async fn subnets(&self) -> Result<Arc<Sorted<Subnet>>> {
        Ok(self.cached.subnets.latest(&self.scope).await?)
    }

    /// Adds the result of a change, and the resource that it created, to the event.
    pub(super) fn record_result(&self, result: &Value) {
        let created = [
            result["vpc"]["vpcId"].as_str().map(|id| self.arn::<Vpc>(id)),
            result["subnet"]["subnetId"].as_str().map(|id| self.arn::<Subnet>(id)),
            result["groupId"].as_str().map(|id| self.arn::<SecurityGroup>(id)),
        ];
        created.iter().flatten().for_each(|arn| self.call.record_resource(arn));
        let mut elements = result.as_object().cloned().unwrap_or_default();
        elements.insert("requestId".into(), self.call.origin.request_id.clone().into());
        elements.extend(result.get("return").map(|done| ("_return".into(), done.clone())));
        self.call.record_response(&elements);
    }

    pub(super) fn stop_if_dry_run(&self) -> Result<()> {
        if self.params.parsed("DryRun")? == Some(true) {
            let message = "Request would have succeeded, but DryRun flag is set.";
            return Err(Error::new(Code::DryRunOperation, message).with_status(412));
        }
        Ok(())
    }
}
