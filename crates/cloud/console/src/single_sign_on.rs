//! Signing in to a role through the operator's OpenID Connect issuer.
//!
//! The server stores nothing until the sign-in succeeds. Instead, the sign-in's parameters (the
//! role, the next page and an expiry) travel to the issuer and back in the OAuth `state`. The
//! `state` also has a hash of the parameters and the browser's cookie, so it is valid only in the
//! browser that began the sign-in. That cookie changes with every successful sign-in.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use casemate_aws_wire::{Arn, Code, Error, Result, ids};
use casemate_crypto::constant_time_eq;
use casemate_iam::Caller;
use casemate_oidc::Attempt;

use crate::fields::{self, Fields};
use crate::request::{Request, destination};
use crate::response::{self, Response, rejected};
use crate::sessions::Token;
use crate::shared::Shared;

const ATTEMPT_LIFETIME: Duration = Duration::from_mins(15);

#[derive(Template)]
#[template(path = "to_issuer.html")]
struct ToIssuer<'a> {
    issuer: &'a str,
    url: &'a str,
}

/// Derives the `state`, the nonce and the PKCE verifier from the browser's cookie and the
/// URL-encoded parameters, so that the callback can compute them again.
fn attempt(browser: &Token, parameters: &str) -> Attempt {
    let derive = |purpose: &str| browser.derive(&format!("{purpose}:{parameters}"));
    let state = format!("{}.{}", derive("state"), hex::encode(parameters));
    let is_retry = Fields::parse(parameters.as_bytes()).is_ok_and(|it| it.text("retry") == "true");
    Attempt { state, nonce: derive("nonce"), verifier: derive("verifier").into(), is_retry }
}

/// Recovers the attempt and its parameters from the callback's `state`. Returns `None` if another
/// browser began the attempt, or if it has expired.
fn resume(request: &Request<'_>) -> Option<(Attempt, Fields)> {
    let state = request.query.text("state");
    let parameters = String::from_utf8(hex::decode(state.split_once('.')?.1).ok()?).ok()?;
    let attempt = attempt(request.token.as_ref()?, &parameters);
    let parameters = Fields::parse(parameters.as_bytes()).ok()?;

    let valid = constant_time_eq(attempt.state.as_bytes(), state.as_bytes())
        && request.origin.time.seconds() < parameters.text("until").parse().ok()?;
    valid.then_some((attempt, parameters))
}

/// Returns the role with which to fill the sign-in form: the role that the visitor typed, that the
/// link names, or that the failed attempt asked for.
pub(crate) fn wanted_role(request: &Request<'_>) -> String {
    let parameters = resume(request).map(|(_, parameters)| parameters).unwrap_or_default();
    [&request.form, &request.query, &parameters]
        .into_iter()
        .find_map(|it| it.optional("role"))
        .unwrap_or_default()
        .into()
}

/// Answers the sign-in form with a page that leads to the issuer.
pub(crate) async fn go_to_issuer(shared: &Shared, request: &Request<'_>) -> Result<Response> {
    begin(shared, request, request.form.text("role"), request.query.text("next"), false).await
}

/// Sends the visitor to the issuer again with fewer scopes, if the issuer has refused a scope that
/// the operator did not configure. Returns `None` if no retry is due.
pub(crate) async fn retry_at_issuer(
    shared: &Shared,
    request: &Request<'_>,
) -> Option<Result<Response>> {
    let (attempt, parameters) = resume(request)?;
    let issuer = shared.services.federation().console_issuer()?;
    if !issuer.should_retry(&attempt, request.query.text("error")) {
        return None;
    }

    let page = begin(shared, request, parameters.text("role"), parameters.text("next"), true).await;
    Some(page.inspect(|_| {
        tracing::warn!(
            "the issuer refused the scope `groups`: allow it there, or set `console.scopes`"
        );
    }))
}

async fn begin(
    shared: &Shared,
    request: &Request<'_>,
    role: &str,
    next: &str,
    is_retry: bool,
) -> Result<Response> {
    shared.sign_ins.admit(&request.origin.source_ip.to_string())?;

    let issuer = shared.services.federation().console_issuer();
    let (issuer, browser) = issuer.zip(request.token.as_ref()).ok_or_else(response::not_found)?;
    if role.len() > 600 || !Arn::parse(role).is_some_and(|arn| arn.resource.starts_with("role/")) {
        return Err(Error::validation("Enter a role's ARN: arn:aws:iam::ACCOUNT:role/NAME."));
    }

    let until = (request.origin.time.seconds() + ATTEMPT_LIFETIME).to_string();
    let next = Some(destination(next)).filter(|next| next.len() <= 300);
    let parameters = [
        ("role", role),
        ("next", next.unwrap_or_default()),
        ("until", &until),
        ("retry", &is_retry.to_string()),
        ("salt", &ids::base32("", 16)),
    ];
    let url = issuer.authorization_url(&attempt(browser, &fields::encode(parameters))).await?;

    // The content security policy forbids a form to redirect to another site, so the response is a
    // page with a `refresh` header instead.
    let page = response::html(200, &ToIssuer { issuer: &issuer.label, url: &url })?;
    Ok(response::with_header(page, "refresh", &format!("0; url={url}")))
}

/// Completes the sign-in of a visitor whom the issuer has sent back. Returns the role session and
/// the page that the visitor wanted.
pub(crate) async fn return_from_issuer(
    shared: &Shared,
    request: &Request<'_>,
) -> Result<(Arc<Caller>, String)> {
    shared.sign_ins.admit(&request.origin.source_ip.to_string())?;

    let outdated =
        || rejected("This sign-in has expired, or began in another browser or at another address.");
    let (attempt, parameters) = resume(request).ok_or_else(outdated)?;
    let Some(code) = request.query.optional("code") else {
        let reason = request.query.text("error");
        return Err(rejected(&format!(
            "The identity provider refused the sign-in ({reason:.64})."
        )));
    };

    let caller = shared.services.federation().sign_in(
        parameters.text("role"),
        &attempt,
        code,
        &request.origin,
    );
    let explain = |error: Error| match error.code {
        Code::AccessDenied | Code::AccessDeniedException => rejected(&format!(
            "{}. Check the role's ARN, or ask an administrator of its account to look up the reason \
             in the event history.",
            error.message.trim_end_matches('.')
        )),
        _ => error,
    };
    Ok((caller.await.map_err(explain)?, parameters.text("next").into()))
}
