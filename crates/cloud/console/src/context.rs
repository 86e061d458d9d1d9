//! The request of a signed-in user, as pages and their templates see it. Pages call the APIs and
//! build their links through [`Context`].

use std::sync::Arc;

use casemate_aws_wire::{Code, Error, Input, Output, Protocol, Region, Result, ids};
use casemate_iam::policy::ActionScope;
use casemate_iam::{Call, Caller, Origin};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::fields::{self, Fields};
use crate::request::Request;
use crate::services::{KeyType, Services};
use crate::sessions::{Sessions, Token};
use crate::shared::Shared;

pub(crate) const CLOUDHSM: &str = "cloudhsm";
pub(crate) const CLOUDTRAIL: &str = "cloudtrail";
pub(crate) const EC2: &str = "ec2";
pub(crate) const IAM: &str = "iam";
pub(crate) const KMS: &str = "kms";

pub(crate) struct Context<'a> {
    services: &'a dyn Services,
    sessions: &'a Sessions,
    origin: &'a Origin<'a>,
    pub(crate) token: &'a Token,
    pub(crate) caller: Arc<Caller>,
    pub(crate) region: &'a Region,
    /// The prefix of this region's pages: `/console/REGION`.
    pub(crate) base: String,
    pub(crate) path: &'a str,
    pub(crate) query: &'a Fields,
    pub(crate) form: &'a Fields,
    pub(crate) is_post: bool,
    pub(crate) csrf: String,
    /// A random value in this response's forms, by which a repeated submission is recognized.
    pub(crate) once: String,
}

/// Links to the other pages of a list.
pub(crate) struct Pager {
    pub(crate) first: Option<String>,
    pub(crate) next: Option<String>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        shared: &'a Shared,
        request: &'a Request<'a>,
        caller: Arc<Caller>,
        region: &'a Region,
        token: &'a Token,
    ) -> Self {
        let Request { uri, origin, query, form, is_post, .. } = request;
        let (base, path, is_post) = (format!("/console/{region}"), uri.path(), *is_post);
        Self {
            services: &*shared.services,
            sessions: &shared.sessions,
            origin,
            token,
            caller,
            region,
            base,
            path,
            query,
            form,
            is_post,
            csrf: token.csrf(),
            once: ids::hex("", 32),
        }
    }

    /// Calls an operation as the signed-in principal. Null members of `input` are left out.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        service: &'static str,
        operation: &str,
        input: Value,
    ) -> Result<T> {
        self.call_in(self.region, service, operation, input).await
    }

    /// Like [`Self::call`], in another region than the page's.
    pub(crate) async fn call_in<T: DeserializeOwned>(
        &self,
        region: &Region,
        service: &'static str,
        operation: &str,
        input: Value,
    ) -> Result<T> {
        self.exchange(region, service, operation, input, None).await
    }

    /// Like [`Self::call`], for the change that a form asks for. It fails if the same form was
    /// submitted before, or if the stored value is no longer `replaced`.
    pub(crate) async fn write<T: DeserializeOwned>(
        &self,
        service: &'static str,
        operation: &str,
        input: Value,
        replaced: Option<&str>,
    ) -> Result<T> {
        if self.form.optional("once").is_some()
            && !Box::pin(self.sessions.spend(self.token, &self.form.digest())).await?
        {
            let message = "This form was already sent, so it is not sent again. Check whether it \
                           has taken effect before you repeat it.";
            return Err(Error::new(Code::ConflictException, message).with_status(409));
        }
        self.exchange(self.region, service, operation, input, replaced).await
    }

    async fn exchange<T: DeserializeOwned>(
        &self,
        region: &Region,
        service: &'static str,
        operation: &str,
        input: Value,
        replaced: Option<&str>,
    ) -> Result<T> {
        let output = Box::pin(self.send(region, service, operation, input, replaced)).await?;
        serde_json::from_slice(&output).map_err(Error::internal)
    }

    async fn send(
        &self,
        region: &Region,
        service: &'static str,
        operation: &str,
        mut input: Value,
        replaced: Option<&str>,
    ) -> Result<Output> {
        if let Some(members) = input.as_object_mut() {
            members.retain(|_, member| !member.is_null());
        }

        let body = Output::new(input.to_string().into());
        let input = Input { protocol: Protocol::Json, body: &body };

        let Origin { source_ip, user_agent, secure, .. } = *self.origin;
        let origin = Origin::new(source_ip, user_agent, secure);
        let origin = Origin { console: true, replaced, ..origin };

        let call = Call::new(operation, region, &self.caller, &origin, input);
        self.services.call(service, &call).await
    }

    pub(crate) fn regions(&self) -> &[Region] {
        self.services.regions()
    }

    pub(crate) const fn is_secure(&self) -> bool {
        self.origin.secure
    }

    /// The root certificate that API clients must trust, in PEM. Returns `None` without TLS.
    pub(crate) fn certificate_authority(&self) -> Option<String> {
        self.is_secure().then(|| self.services.certificate_authority()).flatten()
    }

    pub(crate) fn key_types(&self) -> &[KeyType] {
        self.services.key_types()
    }

    pub(crate) fn action_scopes(&self) -> &[ActionScope] {
        self.services.action_scopes()
    }

    /// The signed-in principal's short name: `root`, a user name, or `ROLE/SESSION`.
    pub(crate) fn principal(&self) -> &str {
        crate::format::principal(&self.caller.arn)
    }

    /// Returns the submitted value of a field, or else `default`. A form that is shown again after
    /// an error keeps the user's input this way.
    pub(crate) fn typed<'b>(&'b self, name: &str, default: &'b str) -> &'b str {
        self.form.verbatim(name).unwrap_or(default)
    }

    /// The pagination marker of the requested page of a list, or `None` on the first page.
    pub(crate) fn marker(&self) -> Option<&str> {
        self.query.optional("after")
    }

    /// Returns this page's URL without the query parameters in `removed`, and with those in
    /// `added`. The `done` parameter is always dropped, so that a notice is shown only once.
    pub(crate) fn url(&self, removed: &[&str], added: &[(&str, &str)]) -> String {
        let kept =
            self.query.pairs().filter(|(name, _)| *name != "done" && !removed.contains(name));
        match fields::encode(kept.chain(added.iter().copied())) {
            query if query.is_empty() => self.path.into(),
            query => format!("{}?{query}", self.path),
        }
    }

    pub(crate) fn here(&self) -> String {
        self.url(&[], &[])
    }

    pub(crate) fn pager(&self, next: Option<&str>) -> Pager {
        Pager {
            first: self.marker().map(|_| self.url(&["after"], &[])),
            next: next.map(|next| self.url(&["after"], &[("after", next)])),
        }
    }
}
