//! Takes a request through the session and CSRF checks to its page.

use std::sync::Arc;

use askama::Template;
use casemate_aws_wire::{Error, Result, validate};
use casemate_iam::{Origin, RateLimiter};
use http::Method;
use http::request::Parts;

use crate::context::Context;
use crate::fields::{self, Fields};
use crate::response::{self, Response, redirect};
use crate::services::Services;
use crate::sessions::{Sessions, Token};
use crate::{assets, pages};

const DEFAULT_REGION: &str = "us-east-1";
const SIGN_INS_PER_SECOND: u32 = 10;

/// Serves everything under `/console/`.
pub struct Console {
    pub(crate) services: Box<dyn Services>,
    pub(crate) sessions: Arc<Sessions>,
    /// Per client address.
    pub(crate) sign_ins: RateLimiter,
}

/// A request whose form, if it has one, passed the CSRF check.
pub(crate) struct Request<'a> {
    pub(crate) uri: &'a http::Uri,
    pub(crate) origin: Origin<'a>,
    pub(crate) token: Option<Token>,
    pub(crate) query: Fields,
    pub(crate) form: Fields,
    pub(crate) is_post: bool,
}

/// An error for a visitor who may not be signed in.
#[derive(Template)]
#[template(path = "failure.html")]
struct Failure<'a> {
    error: &'a Error,
}

/// The prefix keeps other hosts of the domain from setting the cookie. It needs TLS.
const fn cookie_name(secure: bool) -> &'static str {
    if secure { "__Host-casemate" } else { "casemate" }
}

impl<'a> Request<'a> {
    fn check(parts: &'a Parts, body: &[u8], origin: Origin<'a>) -> Result<Self> {
        let is_post = parts.method == Method::POST;
        if !is_post && parts.method != Method::GET && parts.method != Method::HEAD {
            let message = "The console accepts only GET and POST.";
            return Err(Error::new("MethodNotAllowed", message).with_status(405));
        }
        let headers = parts.headers.get_all("cookie").into_iter();
        let cookies = headers.filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(';'));
        let token = cookies
            .filter_map(|cookie| cookie.trim().split_once('='))
            .find(|(name, _)| *name == cookie_name(origin.secure))
            .and_then(|(_, value)| Token::parse(value));
        let form = if is_post { Fields::parse(body)? } else { Fields::default() };
        let own_site = parts.headers.get("sec-fetch-site").is_none_or(|it| it == "same-origin");
        let genuine =
            own_site && token.as_ref().is_some_and(|it| it.accepts_csrf(form.text("csrf")));
        if is_post && !genuine {
            let message = "The form is outdated or came from another site, so nothing was changed. \
                           Allow cookies, reload the page and try again.";
            return Err(Error::new("InvalidForm", message).with_status(403));
        }
        let query = Fields::parse(parts.uri.query().unwrap_or_default().as_bytes())?;
        Ok(Self { uri: &parts.uri, origin, token, query, form, is_post })
    }

    pub(crate) fn set_cookie(&self, response: Response, token: &Token) -> Response {
        let (name, value) = (cookie_name(self.origin.secure), token.expose());
        let secure = if self.origin.secure { "; Secure" } else { "" };
        let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Lax{secure}");
        response::with_header(response, "set-cookie", &cookie)
    }
}

impl Console {
    /// Run [`Sessions::delete_expired`] beside the console.
    #[must_use]
    pub fn new(services: Box<dyn Services>, sessions: Arc<Sessions>) -> Self {
        Self { services, sessions, sign_ins: RateLimiter::new(SIGN_INS_PER_SECOND) }
    }

    /// Answers a request. `body` is an error if it could not be read.
    pub async fn handle(
        &self,
        parts: &Parts,
        body: std::result::Result<&[u8], &Error>,
        origin: Origin<'_>,
    ) -> http::Response<Vec<u8>> {
        if let Some(asset) = assets::serve(&parts.uri) {
            return asset;
        }
        let origin = Origin { console: true, ..origin };
        let result =
            match body.map_err(Error::clone).and_then(|it| Request::check(parts, it, origin)) {
                Ok(request) => self.route(&request).await,
                Err(error) => Err(error),
            };
        result
            .or_else(|error| {
                response::html(response::status_of(&error), &Failure { error: &error })
            })
            .unwrap_or_else(|error| response::new(500, "text/plain", error.message))
    }

    async fn route(&self, request: &Request<'_>) -> Result<Response> {
        self.services.check_health()?;
        let path = request.uri.path().trim_start_matches("/console").trim_matches('/');
        if path == "sign-in" {
            return self.sign_in(request).await;
        }
        if path == "sign-in/callback" {
            return self.complete_sign_in(request, self.return_from_issuer(request).await).await;
        }
        let caller = match &request.token {
            Some(token) => self.sessions.resume(token, &request.origin).await?,
            None => None,
        };
        let (Some(caller), Some(token)) = (caller, &request.token) else {
            return Ok(to_sign_in(request, path));
        };
        let regions = self.services.regions();
        let (region, page) = path.split_once('/').unwrap_or((path, ""));
        match region {
            "sign-out" if request.is_post => {
                self.sessions.end(token).await?;
                Ok(redirect("/console/sign-in"))
            }
            "" => {
                let default = regions.first().map_or(DEFAULT_REGION, String::as_str);
                let region = request.query.optional("region").unwrap_or(default);
                self.check_region(region)?;
                let section = pages::section(request.query.text("section"));
                Ok(redirect(&format!("/console/{region}/{section}")))
            }
            _ => {
                self.check_region(region)?;
                let context = Context::new(&*self.services, request, caller, region, token.csrf());
                Box::pin(pages::serve(&context, page)).await
            }
        }
    }

    fn check_region(&self, region: &str) -> Result<()> {
        let regions = self.services.regions();
        let served = regions.is_empty() || regions.iter().any(|served| served == region);
        if served && validate::is_region(region) {
            return Ok(());
        }
        let message = format!("This installation does not serve the region {region:.64}.");
        Err(Error::new("NotFound", message))
    }
}

fn to_sign_in(request: &Request<'_>, path: &str) -> Response {
    let next = request.uri.path_and_query().filter(|_| !["", "sign-out"].contains(&path));
    let query = next.map(|next| format!("?{}", fields::encode([("next", next.as_str())])));
    redirect(&format!("/console/sign-in{}", query.unwrap_or_default()))
}
