//! An EC2 call, and ownership and authorization of the resources that it names.

use std::sync::Arc;

use casemate_aws_wire::{Code, Error, Member, Output, Result, Tags, add_tags};
use casemate_database::{Database, Reads, Sorted, Transaction, View, Views, together};
use casemate_iam::Call;
use casemate_iam::policy::{Access, tag_context};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use super::Ec2;
use super::input::{Tag, required};
use super::resources::{Conditions, Resource};
use crate::model::regional_scope;
use crate::network::{Cidr, NetworkInterface, Rule, SecurityGroup, Subnet, Vpc};
use crate::settings::ApiSettings;

/// The most resources that a call can name, as `CreateTags` does.
pub(super) const RESOURCES_MAX: usize = 100;

pub(super) fn parse_cidr(text: &str) -> Result<Cidr> {
    let invalid = || Error::validation(format!("'{text}' is not a valid IPv4 CIDR block."));
    Cidr::try_from(text.to_owned()).ok().ok_or_else(invalid)
}

/// The `CidrBlock` of a new VPC or subnet.
pub(super) fn new_block(
    text: Option<&String>,
    wants_ipv6: bool,
    range_error: Code,
) -> Result<Cidr> {
    if wants_ipv6 {
        return Err(Error::new(Code::Unsupported, "IPv6 is not supported."));
    }
    let cidr = parse_cidr(required("CidrBlock", text)?)?;
    if !(16..=28).contains(&cidr.0.prefix_len()) {
        return Err(Error::new(range_error, "The block size must be between /16 and /28."));
    }
    Ok(cidr)
}

/// Fails if `user`, the id of a resource that depends on `id`, is given.
pub(super) fn require_unused(id: &str, user: Option<&String>) -> Result<()> {
    let Some(user) = user else { return Ok(()) };
    // Keep AWS's wording, because programs match on it.
    let cause = match id.split_once('-') {
        Some((kind @ ("vpc" | "subnet"), _)) => {
            format!("The {kind} '{id}' has dependencies and cannot be deleted")
        }
        _ => format!("resource {id} has a dependent object"),
    };
    Err(Error::new(Code::DependencyViolation, format!("{cause}. {user} uses it.")))
}

/// Caches of the records of which an account can have too many to read in each call.
pub(super) struct Cached {
    pub(super) groups: Views<Sorted<SecurityGroup>>,
    pub(super) subnets: Views<Sorted<Subnet>>,
}

/// The views that a handler has read under the account's lock, and that cannot change any more.
#[derive(Default)]
pub(super) struct LockedViews {
    groups: OnceCell<Arc<Sorted<SecurityGroup>>>,
    subnets: OnceCell<Arc<Sorted<Subnet>>>,
}

/// How current the views are that a handler gets.
#[derive(Clone, Copy)]
pub(super) enum Currency<'a> {
    /// They may lack other front ends' writes of the last second.
    Cached,
    /// Each use asks the database for changes.
    Latest,
    /// Only the first use asks the database.
    Locked(&'a LockedViews),
}

pub(super) struct Request<'a> {
    cached: &'a Cached,
    currency: Currency<'a>,
    pub(super) database: &'a Database,
    pub(super) settings: &'a ApiSettings,
    pub(super) call: &'a Call<'a>,
    /// The caller's account and region.
    pub(super) scope: String,
    /// The tags that the call sets or removes. `None` if the call removes all tags of a resource.
    pub(super) tags: Option<Tags>,
    is_dry_run: bool,
}

impl<'a> Request<'a> {
    /// Parses a call into the request and the operation's input.
    pub(super) fn read<T: Member + Serialize>(
        call: &'a Call<'a>,
        ec2: &'a Ec2,
    ) -> Result<(Self, T)> {
        let params = call.input.params()?;
        let input = call.read_query(&params, &["DryRun"])?;
        let scope = regional_scope(&call.caller.account, call.region);
        let tags = Some(Tags::new());
        let is_dry_run = params.parsed("DryRun")? == Some(true);
        let Ec2 { database, settings, cached } = ec2;
        let currency = Currency::Latest;
        Ok((Self { cached, currency, database, settings, call, scope, tags, is_dry_run }, input))
    }

    pub(super) fn with_views(&self, currency: Currency<'a>) -> Self {
        Self { currency, tags: self.tags.clone(), scope: self.scope.clone(), ..*self }
    }

    /// Starts a rehearsal that takes one round trip, and returns it with the request for it. That
    /// round trip reads each resource whose id is among the parameters, and updates the views.
    pub(super) async fn rehearse_quickly(&self) -> Result<(Self, Transaction)> {
        let params = self.call.input.params()?;
        let ids = params.iter().filter(|(name, _)| name.contains("Id")).take(RESOURCES_MAX);
        let named = ids.fold(Reads::default(), |reads, (_, id)| match id.split('-').next() {
            Some("vpc") => reads.record::<Vpc>(id),
            Some("subnet") => reads.record::<Subnet>(id),
            Some("sg") => reads.record::<SecurityGroup>(id),
            Some("eni") => reads.record::<NetworkInterface>(id),
            _ => reads,
        });

        let mut rehearsal = self.database.rehearse().await?;
        rehearsal.guess_lists();

        // A view that cannot be read fails only the handlers that use it.
        let Cached { groups, subnets } = self.cached;
        let views = together(groups.get(&self.scope), subnets.get(&self.scope));
        together(rehearsal.prefetch(&named), views).await.0?;
        Ok((self.with_views(Currency::Cached), rehearsal))
    }

    async fn view<V: View>(
        &self,
        views: &Views<V>,
        kept: fn(&LockedViews) -> &OnceCell<Arc<V>>,
    ) -> Result<Arc<V>> {
        let latest = || views.latest(&self.scope);
        Ok(match self.currency {
            Currency::Cached => views.get(&self.scope).await?,
            Currency::Latest => latest().await?,
            Currency::Locked(locked) => Arc::clone(kept(locked).get_or_try_init(latest).await?),
        })
    }

    /// A copy of this request that policies see as setting or removing `tags`.
    pub(super) fn with_tags(&self, tags: &[Tag]) -> Result<Self> {
        let pair = |Tag { key, value }: &Tag| {
            Ok((required("Key", key.as_ref())?.to_owned(), value.clone().unwrap_or_default()))
        };
        let tags = add_tags(Tags::new(), &tags.iter().map(pair).collect::<Result<Tags>>()?)?;
        Ok(Self { tags: Some(tags), scope: self.scope.clone(), ..*self })
    }

    fn authorize(&self, operation: &str, arn: &str, tags: &Tags, keys: &Conditions) -> Result<()> {
        let requested = self.tags.as_ref().unwrap_or(tags);
        let context = |key: &str| match keys.iter().find(|(known, _)| known == key) {
            Some(_) => keys.iter().filter(|it| it.0 == key).map(|it| it.1.clone()).collect(),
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
        self.authorize_creation(&self.arn::<R>("*"), vec![(R::ID_KEY.into(), "*".into())])
    }

    fn rule_arn(&self, id: &str) -> String {
        let (region, account) = (self.call.region, &self.call.caller.account);
        format!("arn:aws:ec2:{region}:{account}:security-group-rule/{id}")
    }

    /// Authorizes the creation of rules and returns their tags. As at AWS, only a call that tags
    /// the rules needs a permission for them.
    pub(super) fn authorize_new_rules(&self) -> Result<Tags> {
        if self.tags.as_ref().is_none_or(Tags::is_empty) {
            return Ok(Tags::new());
        }
        self.authorize_creation(&self.rule_arn("*"), Vec::new())
    }

    /// Finds the rule `id` among `rules`, which must be the caller's, and authorizes the call on
    /// it.
    pub(super) fn owned_rule<'r>(&self, rules: &'r mut [Rule], id: &str) -> Result<&'r mut Rule> {
        let found = rules.iter_mut().find(|rule| rule.id == id);
        let tags = found.as_ref().map(|rule| rule.tags.clone()).unwrap_or_default();
        self.authorize(self.call.operation, &self.rule_arn(id), &tags, &Vec::new())?;
        let message = || format!("The security group rule ID '{id}' does not exist");
        found.ok_or_else(|| Error::new(Code::InvalidSecurityGroupRuleIdNotFound, message()))
    }

    fn authorize_creation(&self, arn: &str, mut keys: Conditions) -> Result<Tags> {
        self.authorize(self.call.operation, arn, &Tags::new(), &keys)?;
        let tags = self.tags.clone().unwrap_or_default();
        if !tags.is_empty() {
            keys.push(("ec2:createaction".into(), self.call.operation.into()));
            self.authorize("CreateTags", arn, &Tags::new(), &keys)?;
        }
        Ok(tags)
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
    pub(super) async fn target<R: Resource>(
        &self,
        store: &mut Transaction,
        id: Option<&String>,
    ) -> Result<R> {
        let id = required(R::PARAMETER, id)?;
        self.owned(id, store.get(id).await?)
    }

    /// The caller's security groups as last committed, which excludes this call's writes.
    pub(super) async fn groups(&self) -> Result<Arc<Sorted<SecurityGroup>>> {
        self.view(&self.cached.groups, |it| &it.groups).await
    }

    /// The caller's subnets as last committed, which excludes this call's writes.
    pub(super) async fn subnets(&self) -> Result<Arc<Sorted<Subnet>>> {
        self.view(&self.cached.subnets, |it| &it.subnets).await
    }

    /// Adds the result of a change, and the resource that it created, to the event.
    fn record_result(&self, result: &Value) {
        let created = [
            result["vpc"]["vpcId"].as_str().map(|id| self.arn::<Vpc>(id)),
            result["subnet"]["subnetId"].as_str().map(|id| self.arn::<Subnet>(id)),
            result["networkInterface"]["networkInterfaceId"]
                .as_str()
                .map(|id| self.arn::<NetworkInterface>(id)),
            result["groupId"].as_str().map(|id| self.arn::<SecurityGroup>(id)),
        ];
        created.iter().flatten().for_each(|arn| self.call.record_resource(arn));

        let mut elements = result.as_object().cloned().unwrap_or_default();
        elements.insert("requestId".into(), self.call.origin.request_id.as_str().into());
        elements.extend(result.get("return").map(|done| ("_return".into(), done.clone())));
        self.call.record_response(&elements);
    }

    /// Commits a change with its event. A handler that has no result returns `()`, which is null.
    pub(super) async fn commit(&self, transaction: Transaction, result: Value) -> Result<Output> {
        let result = if result.is_null() { json!({ "return": true }) } else { result };
        self.stop_if_dry_run()?;
        self.record_result(&result);
        self.call.commit(transaction).await?;
        self.call.reply_tree(result)
    }

    pub(super) fn reply(&self, result: Value) -> Result<Output> {
        self.stop_if_dry_run()?;
        self.call.reply_tree(result)
    }

    fn stop_if_dry_run(&self) -> Result<()> {
        if self.is_dry_run {
            let message = "Request would have succeeded, but DryRun flag is set.";
            return Err(Error::new(Code::DryRunOperation, message).with_status(412));
        }
        Ok(())
    }
}
