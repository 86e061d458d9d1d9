//! The sign-in page. A visitor signs in with IAM credentials, with a one-time link or through an
//! OpenID Connect issuer.

use std::sync::Arc;

use askama::Template;
use casemate_aws_wire::{Error, Input, Protocol, Region, Result};
use casemate_crypto::Secret;
use casemate_iam::{Call, Caller};

use crate::fields;
use crate::request::{Request, destination};
use crate::response::{self, Response, rejected};
use crate::sessions::{Token, is_invalid_credential};
use crate::shared::Shared;
use crate::single_sign_on::{go_to_issuer, retry_at_issuer, return_from_issuer, wanted_role};

#[derive(Template)]
#[template(path = "sign_in.html")]
struct Form<'a> {
    csrf: String,
    access_key_id: &'a str,
    issuer: Option<&'a str>,
    role: &'a str,
    /// The URL to which the form posts. It is explicit, because the issuer's callback shows this
    /// form at a different address.
    action: String,
    error: Option<&'a Error>,
    /// Whether the visitor comes from a form that was sent after the session had ended.
    has_unsent_form: bool,
}

fn show_form(shared: &Shared, request: &Request<'_>, error: Option<&Error>) -> Result<Response> {
    // A new visitor gets a cookie that belongs to no session. It only binds the form's CSRF token
    // to this browser.
    let fresh = Token::generate();
    let token = request.token.as_ref().unwrap_or(&fresh);

    let next = destination(request.query.text("next"));
    let form = Form {
        csrf: token.csrf(),
        access_key_id: request.form.text("access_key_id"),
        issuer: shared.services.federation().console_issuer().map(|it| it.label.as_str()),
        role: &wanted_role(request),
        action: format!("/console/sign-in?{}", fields::encode([("next", next)])),
        error,
        has_unsent_form: request.query.optional("unsent").is_some(),
    };

    let page = response::html(error.map_or(200, response::status_of), &form)?;
    Ok(if request.token.is_some() { page } else { request.set_cookie(page, token) })
}

pub(crate) async fn serve(shared: &Shared, request: &Request<'_>) -> Result<Response> {
    if !request.is_post && request.query.optional("link").is_none() {
        return show_form(shared, request, None);
    }

    if request.form.verbatim("role").is_some() {
        return go_to_issuer(shared, request)
            .await
            .or_else(|error| show_form(shared, request, Some(&error)));
    }

    let caller = authenticate(shared, request).await;
    complete_sign_in(shared, request, caller.map(|it| (it, request.query.text("next").into())))
        .await
}

/// Handles the request with which the OpenID Connect issuer sends the visitor back.
pub(crate) async fn serve_callback(shared: &Shared, request: &Request<'_>) -> Result<Response> {
    if let Some(page) = retry_at_issuer(shared, request).await {
        return page.or_else(|error| show_form(shared, request, Some(&error)));
    }
    complete_sign_in(shared, request, return_from_issuer(shared, request).await).await
}

/// Starts a session and redirects to the page that the visitor wanted. If `outcome` is an error,
/// shows the sign-in form again instead.
async fn complete_sign_in(
    shared: &Shared,
    request: &Request<'_>,
    outcome: Result<(Arc<Caller>, String)>,
) -> Result<Response> {
    let (caller, next) = match outcome {
        Ok(accepted) => accepted,
        Err(error) => return show_form(shared, request, Some(&error)),
    };

    if let Some(previous) = &request.token {
        shared.sessions.end(previous).await?;
    }
    let token = shared.sessions.begin(&caller).await?;

    let input = Input { protocol: Protocol::Json, body: &[] };
    let region = Region::new("us-east-1");
    let call = Call::new("ConsoleLogin", &region, &caller, &request.origin, input);
    shared.services.events().record_sign_in(&call);

    Ok(request.set_cookie(response::redirect(destination(&next)), &token))
}

async fn authenticate(shared: &Shared, request: &Request<'_>) -> Result<Arc<Caller>> {
    let Request { origin, form, query, .. } = request;
    shared.sign_ins.admit(&origin.source_ip.to_string())?;

    if !request.is_post {
        let used = || rejected("This link has expired or was already used.");
        let link = Token::parse(query.text("link")).ok_or_else(used)?;
        return shared.sessions.redeem(&link, origin).await?.ok_or_else(used);
    }

    let id = form.text("access_key_id");
    let secret = Secret::from_slice(form.text("secret_access_key").as_bytes());
    let caller = shared.sessions.iam.sign_in(id, &secret, form.optional("session_token"), origin);
    let error = match caller.await {
        Ok(caller) => return Ok(caller),
        Err(error) => error,
    };

    // The event records the id only if it looks like an access key id. Anything else may be a
    // secret that was pasted into the wrong field.
    let is_id = id.len() == 20 && (id.starts_with("AKIA") || id.starts_with("ASIA"));
    let (events, id) = (shared.services.events(), if is_id { id } else { "" });
    events.record_failed_sign_in(&shared.sessions.iam, id, origin, &error).await;

    if is_invalid_credential(&error) {
        return Err(rejected("These credentials are wrong, deactivated or expired."));
    }
    Err(error)
}
