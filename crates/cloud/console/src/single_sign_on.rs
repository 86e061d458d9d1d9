//! Signing in to a role through the operator's OpenID Connect issuer.
//!
//! Nothing is stored until it succeeds. The issuer hands back the visitor's request in `state`,
//! which only this browser's cookie can authenticate. That cookie changes with every sign-in.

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

fn attempt(browser: &Token, wish: &str) -> Attempt {
    let derive = |purpose: &str| browser.derive(&format!("{purpose}:{wish}"));
    let state = format!("{}.{}", derive("state"), hex::encode(wish));
    let is_retry = Fields::parse(wish.as_bytes()).is_ok_and(|it| it.text("retry") == "true");
    Attempt { state, nonce: derive("nonce"), verifier: derive("verifier").into(), is_retry }
}

/// The attempt that this browser has begun, and what it asked for.
fn resume(request: &Request<'_>) -> Option<(Attempt, Fields)> {
    let state = request.query.text("state");
    let wish = String::from_utf8(hex::decode(state.split_once('.')?.1).ok()?).ok()?;
    let attempt = attempt(request.token.as_ref()?, &wish);
    let wish = Fields::parse(wish.as_bytes()).ok()?;
    let valid = constant_time_eq(attempt.state.as_bytes(), state.as_bytes())
        && request.origin.time.seconds() < wish.text("until").parse().ok()?;
    valid.then_some((attempt, wish))
}

/// The role that the visitor has typed, that a link names, or that a failed sign-in asked for.
pub(crate) fn wanted_role(request: &Request<'_>) -> String {
    let wish = resume(request).map(|(_, wish)| wish).unwrap_or_default();
    [&request.form, &request.query, &wish]
        .into_iter()
        .find_map(|it| it.optional("role"))
        .unwrap_or_default()
        .into()
}

/// Answers the sign-in form with a page that leads to the issuer.
pub(crate) async fn go_to_issuer(shared: &Shared, request: &Request<'_>) -> Result<Response> {
    begin(shared, request, request.form.text("role"), request.query.text("next"), false).await
}

/// Leads to the issuer once more, if it has refused a scope that the operator did not ask for.
pub(crate) async fn retry_at_issuer(
    shared: &Shared,
    request: &Request<'_>,
) -> Option<Result<Response>> {
    let (attempt, wish) = resume(request)?;
    let issuer = shared.services.federation().console_issuer()?;
    if !issuer.should_retry(&attempt, request.query.text("error")) {
        return None;
    }
    let page = begin(shared, request, wish.text("role"), wish.text("next"), true).await;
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
    let wish = [
        ("role", role),
        ("next", next.unwrap_or_default()),
        ("until", &until),
        ("retry", &is_retry.to_string()),
        ("salt", &ids::base32("", 16)),
    ];
    let url = issuer.authorization_url(&attempt(browser, &fields::encode(wish))).await?;
    // The content security policy forbids a form to redirect to another site.
    let page = response::html(200, &ToIssuer { issuer: &issuer.label, url: &url })?;
    Ok(response::with_header(page, "refresh", &format!("0; url={url}")))
}

/// The role session of a visitor whom the issuer has sent back, and the page that they wanted.
pub(crate) async fn return_from_issuer(
    shared: &Shared,
    request: &Request<'_>,
) -> Result<(Arc<Caller>, String)> {
    shared.sign_ins.admit(&request.origin.source_ip.to_string())?;
    let outdated =
        || rejected("This sign-in has expired, or began in another browser or at another address.");
    let (attempt, wish) = resume(request).ok_or_else(outdated)?;
    let Some(code) = request.query.optional("code") else {
        let reason = request.query.text("error");
        return Err(rejected(&format!(
            "The identity provider refused the sign-in ({reason:.64})."
        )));
    };
    let caller =
        shared.services.federation().sign_in(wish.text("role"), &attempt, code, &request.origin);
    let explain = |error: Error| match error.code {
        Code::AccessDenied | Code::AccessDeniedException => rejected(&format!(
            "{}. Check the role's ARN, or ask an administrator of its account to look up the reason \
             in the event history.",
            error.message.trim_end_matches('.')
        )),
        _ => error,
    };
    Ok((caller.await.map_err(explain)?, wish.text("next").into()))
}
