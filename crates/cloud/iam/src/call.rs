//! [`Call`] is one authenticated API call, as a service sees it: the operation, the caller and the
//! input, with the methods that authorize it. Other files add the methods for transactions
//! (`writing`) and events (`events`).

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use casemate_aws_wire::{Error, Input, Member, Output, Path, Region, Result, Timestamp, ids};
use serde::Serialize;

use crate::caller::Caller;
use crate::events::Details;
use crate::policy::{self, Access, Budget, Denial};

/// Where and when a request arrived.
pub struct Origin<'a> {
    /// The client's address.
    pub source_ip: IpAddr,
    /// The `User-Agent` header.
    pub user_agent: &'a str,
    /// The `Referer` header.
    pub referer: Option<&'a str>,
    /// The `X-Amz-Source-Arn` header.
    pub source_arn: Option<&'a str>,
    /// Whether the connection uses TLS.
    pub secure: bool,
    /// The time of arrival.
    pub time: Timestamp,
    /// Identifies the request in the response and in its event.
    pub request_id: ids::Uuid,
    /// Whether the console makes the call. Only the console can call operations that AWS lacks.
    pub console: bool,
    /// What the console showed its user of the value that the call replaces: a policy's text, or
    /// the id of an alias's key. The call must fail if the stored value differs.
    pub replaced: Option<&'a str>,
}

impl<'a> Origin<'a> {
    /// Describes a request that arrives now, and gives it a new request id.
    #[must_use]
    pub fn new(source_ip: IpAddr, user_agent: &'a str, secure: bool) -> Self {
        let time = Timestamp::now();
        let request_id = ids::small_uuid();
        // A dual-stack listener reports an IPv4 client as IPv6, which no IPv4 condition matches.
        let source_ip = source_ip.to_canonical();
        Self {
            source_ip,
            user_agent,
            referer: None,
            source_arn: None,
            secure,
            time,
            request_id,
            console: false,
            replaced: None,
        }
    }
}

/// The state that a call accumulates while it runs.
#[derive(Default)]
struct Progress {
    details: Mutex<Details>,
    budget: Budget,
    is_revocation: AtomicBool,
}

/// An operation with its caller and its input.
pub struct Call<'a> {
    /// For example `CreateCluster`.
    pub operation: &'a str,
    /// The region of the credential scope.
    pub region: &'a Region,
    /// The authenticated principal.
    pub caller: &'a Caller,
    /// Where and when the request arrived.
    pub origin: &'a Origin<'a>,
    /// The request body.
    pub input: Input<'a>,
    progress: Progress,
    /// Set by `in_region` to the original call's progress, which is then used instead of
    /// `progress`.
    shared: Option<&'a Progress>,
}

impl<'a> Call<'a> {
    /// Describes a call for [`crate::Gateway::call`].
    #[must_use]
    pub fn new(
        operation: &'a str,
        region: &'a Region,
        caller: &'a Caller,
        origin: &'a Origin<'a>,
        input: Input<'a>,
    ) -> Self {
        Self {
            operation,
            region,
            caller,
            origin,
            input,
            progress: Progress::default(),
            shared: None,
        }
    }

    /// Returns a view of this call as if it had been made in `region`. Both share one event and one
    /// policy budget.
    #[must_use]
    pub fn in_region(&'a self, region: &'a Region) -> Self {
        Self { region, progress: Progress::default(), shared: Some(self.progress()), ..*self }
    }

    fn progress(&self) -> &Progress {
        self.shared.unwrap_or(&self.progress)
    }

    /// Decodes and checks the request, and makes it the event's `requestParameters`.
    pub fn read<T: Member + Serialize>(&self) -> Result<T> {
        let input: T = self.input.read()?;
        self.record_parameters(&input);
        self.charge_parameters()?;
        input.check(&Path::Root).map(|()| input)
    }

    /// Returns the ARN of the resource on whose behalf an integrated service makes the call. The
    /// header is ignored unless the operator has registered the access key for a service.
    #[must_use]
    pub fn source_arn(&self) -> Option<&'a str> {
        self.origin.source_arn.filter(|_| self.caller.via_service.is_some())
    }

    /// Encodes the result in the protocol of the request.
    pub fn reply(&self, result: &impl Serialize) -> Result<Output> {
        self.input.protocol.encode(self.operation, &self.origin.request_id, result)
    }

    /// Like [`Self::reply`], without copying a large result.
    pub fn reply_tree(&self, result: serde_json::Value) -> Result<Output> {
        self.input.protocol.encode_tree(self.operation, &self.origin.request_id, result)
    }

    /// Returns the steps that the call may still spend on evaluating policies.
    #[must_use]
    pub fn budget(&self) -> &Budget {
        &self.progress().budget
    }

    /// Decides whether the policies allow `access`. The global condition keys, such as
    /// `aws:SourceIp`, are added to those of `access`.
    pub fn decide(&self, access: &Access<'_>) -> std::result::Result<(), Denial> {
        self.decide_within(access, self.budget())
    }

    /// Like [`Self::decide`], but spends a separate `budget`, for an evaluation whose cost must not
    /// count against the call.
    pub fn decide_within(
        &self,
        access: &Access<'_>,
        budget: &Budget,
    ) -> std::result::Result<(), Denial> {
        let context = |key: &str| self.condition_values(key, access);
        policy::decide(self.caller, &Access { context: &context, ..*access }, budget)
    }

    /// Fails if a Deny statement applies. Unlike [`Self::decide`], it does not require an Allow.
    pub fn check_denies(&self, access: &Access<'_>) -> std::result::Result<(), Denial> {
        let context = |key: &str| self.condition_values(key, access);
        policy::check_denies(self.caller, &Access { context: &context, ..*access }, self.budget())
    }

    /// Like [`Self::decide`], but names the resource in the event and turns a denial into an error.
    pub fn authorize(&self, access: &Access<'_>) -> Result<()> {
        self.decide(access).map_err(|denial| self.deny(access.action, access.resource, denial))?;
        self.record_use(access);
        Ok(())
    }

    /// Adds a denial to the event, and returns the error for it.
    #[must_use]
    pub fn deny(&self, action: &str, resource: &str, denial: Denial) -> Error {
        let caller = &self.caller.arn;
        let reason = denial.reason(action);
        self.record_resource(resource);
        self.details().denial = Some(denial);
        Error::access_denied(format!(
            "User: {caller} is not authorized to perform: {action} on resource: {resource:.600} \
             {reason}"
        ))
    }

    pub(crate) fn mark_revocation(&self, is_revocation: bool) {
        self.progress().is_revocation.store(is_revocation, Ordering::Relaxed);
    }

    pub(crate) fn is_marked_revocation(&self) -> bool {
        self.progress().is_revocation.load(Ordering::Relaxed)
    }

    pub(crate) fn details(&self) -> MutexGuard<'_, Details> {
        self.progress().details.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks up a condition key: first among the global keys, then in the context of `access`.
    fn condition_values(&self, key: &str, access: &Access<'_>) -> Vec<String> {
        if let Some(name) = key.strip_prefix("aws:principaltag/") {
            return policy::tag_values(&self.caller.tags, name);
        }

        if let Some(values) =
            self.caller.session.as_ref().and_then(|it| it.web_identity_keys.get(key))
        {
            return values.clone();
        }

        self.condition_value(key, access)
            .map_or_else(|| (access.context)(key), |value| vec![value])
    }

    fn condition_value(&self, key: &str, access: &Access<'_>) -> Option<String> {
        Some(match key {
            "aws:sourceip" => self.origin.source_ip.to_string(),
            "aws:useragent" => Some(self.origin.user_agent).filter(|it| !it.is_empty())?.into(),
            "aws:referer" => self.origin.referer?.into(),
            "aws:securetransport" => self.origin.secure.to_string(),
            "aws:currenttime" => self.origin.time.iso8601(),
            "aws:epochtime" => self.origin.time.seconds().to_string(),
            policy::time::EXACT_CURRENT_TIME => policy::time::exact(self.origin.time),
            "aws:requestedregion" => self.region.into(),
            "aws:resourceaccount" => access.owner.unwrap_or(&self.caller.account).into(),
            _ => self.caller.condition_value(key)?,
        })
    }
}
