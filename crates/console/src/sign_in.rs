//! Signing in with IAM credentials, with a link or through an issuer.

use std::sync::Arc;

use askama::Template;
use casemate_aws_wire::{Error, Input, Protocol, Result};
use casemate_crypto::Secret;
use casemate_iam::{Call, Caller};

use crate::fields;
use crate::response::{self, Response};
use crate::server::{Console, Request};
use crate::sessions::{Token, is_invalid_credential};

#[derive(Template)]
#[template(path = "sign_in.html")]
struct Form<'a> {
    csrf: String,
    access_key_id: &'a str,
    issuer: Option<&'a str>,
    role: &'a str,
    /// The callback shows the form too, at another address.
    action: String,
    error: Option<&'a Error>,
}

pub(crate) fn rejected(message: &str) -> Error {
    Error::new("FailedAuthentication", message).with_status(403)
}

/// Only a page of the console, whatever the query asks for.
pub(crate) fn destination(next: &str) -> &str {
    let own = next.starts_with("/console/") && next.bytes().all(|byte| byte.is_ascii_graphic());
    if own { next } else { "/console/" }
}

impl Console {
    fn form(&self, request: &Request<'_>, error: Option<&Error>) -> Result<Response> {
        // The cookie signs nobody in yet. It binds the form to this browser.
        let fresh = Token::generate();
        let token = request.token.as_ref().unwrap_or(&fresh);
        let next = destination(request.query.text("next"));
        let form = Form {
            csrf: token.csrf(),
            access_key_id: request.form.text("access_key_id"),
            issuer: self.services.federation().console_issuer().map(|it| it.label.as_str()),
            role: request.form.text("role"),
            action: format!("/console/sign-in?{}", fields::encode([("next", next)])),
            error,
        };
        let page = response::html(error.map_or(200, response::status_of), &form)?;
        Ok(if request.token.is_some() { page } else { request.set_cookie(page, token) })
    }

    pub(crate) async fn sign_in(&self, request: &Request<'_>) -> Result<Response> {
        if !request.is_post && request.query.optional("link").is_none() {
            return self.form(request, None);
        }
        if request.form.verbatim("role").is_some() {
            return self
                .go_to_issuer(request)
                .await
                .or_else(|error| self.form(request, Some(&error)));
        }
        let caller = self.authenticate(request).await;
        self.complete_sign_in(request, caller.map(|it| (it, request.query.text("next").into())))
            .await
    }

    /// Begins a session and leads to the wanted page, or shows the form with the error.
    pub(crate) async fn complete_sign_in(
        &self,
        request: &Request<'_>,
        outcome: Result<(Arc<Caller>, String)>,
    ) -> Result<Response> {
        let (caller, next) = match outcome {
            Ok(accepted) => accepted,
            Err(error) => return self.form(request, Some(&error)),
        };
        if let Some(previous) = &request.token {
            self.sessions.end(previous).await?;
        }
        let token = self.sessions.begin(&caller).await?;
        let input = Input { protocol: Protocol::Json, body: &[] };
        let call = Call::new("ConsoleLogin", "us-east-1", &caller, &request.origin, input);
        self.services.events().record("signin", &call, None);
        Ok(request.set_cookie(response::redirect(destination(&next)), &token))
    }

    async fn authenticate(&self, request: &Request<'_>) -> Result<Arc<Caller>> {
        let Request { origin, form, query, .. } = request;
        self.sign_ins.admit(&origin.source_ip.to_string())?;
        if !request.is_post {
            let used = || rejected("This link has expired or was already used.");
            let link = Token::parse(query.text("link")).ok_or_else(used)?;
            return self.sessions.redeem(&link, origin).await?.ok_or_else(used);
        }
        let id = form.text("access_key_id");
        let secret = Secret::from_slice(form.text("secret_access_key").as_bytes());
        let caller = self.sessions.iam.sign_in(id, &secret, form.optional("session_token"), origin);
        caller.await.map_err(|error| {
            // Anything else in this field may be a secret that was pasted into the wrong one.
            let is_id = id.len() == 20 && (id.starts_with("AKIA") || id.starts_with("ASIA"));
            self.services.events().record_failed_sign_in(
                if is_id { id } else { "" },
                origin,
                &error,
            );
            if is_invalid_credential(&error) {
                return rejected("These credentials are wrong, deactivated or expired.");
            }
            error
        })
    }
}
