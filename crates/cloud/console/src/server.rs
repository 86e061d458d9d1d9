//! The console's entry point, which checks a request's CSRF token and session, and routes the
//! request to its page.

use std::pin::Pin;
use std::sync::Arc;

use askama::Template;
use casemate_aws_wire::{Code, Error, Region, Result, validate};
use casemate_iam::{Origin, RateLimiter};
use http::request::Parts;

use crate::context::Context;
use crate::request::Request;
use crate::response::{self, Response, redirect};
use crate::services::Services;
use crate::sessions::Sessions;
use crate::shared::Shared;
use crate::{assets, fields, pages, sign_in};

const DEFAULT_REGION: &Region = &Region::from_static("us-east-1");
const SIGN_INS_PER_SECOND: u32 = 10;

/// Serves everything under `/console/`.
pub struct Console {
    shared: Shared,
}

/// An error page without the layout, because the visitor may not be signed in.
#[derive(Template)]
#[template(path = "failure.html")]
struct Failure<'a> {
    error: &'a Error,
}

impl Console {
    /// Creates the console. The caller must also run [`Sessions::delete_expired`] in the
    /// background.
    #[must_use]
    pub fn new(services: Box<dyn Services>, sessions: Arc<Sessions>) -> Self {
        let sign_ins = RateLimiter::new(SIGN_INS_PER_SECOND);
        Self { shared: Shared { services, sessions, sign_ins } }
    }

    /// Answers a request. `body` is an error if it could not be read.
    // The future is boxed as `dyn`, because otherwise the caller's crate would compile every page.
    pub fn handle<'a>(
        &'a self,
        parts: &'a Parts,
        body: std::result::Result<&'a [u8], &'a Error>,
        origin: Origin<'a>,
    ) -> Pin<Box<dyn Future<Output = http::Response<Vec<u8>>> + Send + 'a>> {
        Box::pin(self.answer(parts, body, origin))
    }

    async fn answer(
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
        self.shared.services.check_health()?;

        let path = request.uri.path().trim_start_matches("/console").trim_matches('/');
        if path == "sign-in" {
            return sign_in::serve(&self.shared, request).await;
        }
        if path == "sign-in/callback" {
            return sign_in::serve_callback(&self.shared, request).await;
        }

        let caller = match &request.token {
            Some(token) => self.shared.sessions.resume(token, &request.origin).await?,
            None => None,
        };
        let (Some(caller), Some(token)) = (caller, &request.token) else {
            return Ok(to_sign_in(request, path));
        };

        let regions = self.shared.services.regions();
        let (region, page) = path.split_once('/').unwrap_or((path, ""));
        match region {
            "sign-out" if request.is_post => {
                self.shared.sessions.end(token).await?;
                Ok(redirect("/console/sign-in"))
            }
            "" => {
                let default = regions.first().unwrap_or(DEFAULT_REGION);
                let region = request.query.optional("region").unwrap_or(default);
                self.check_region(&Region::new(region))?;
                let section = pages::section(request.query.text("section"));
                Ok(redirect(&format!("/console/{region}/{section}")))
            }
            _ => {
                let region = Region::new(region);
                self.check_region(&region)?;
                let context = Context::new(&self.shared, request, caller, &region, token);
                Box::pin(pages::serve(&context, page)).await
            }
        }
    }

    fn check_region(&self, region: &Region) -> Result<()> {
        let regions = self.shared.services.regions();
        let served = regions.is_empty() || regions.iter().any(|served| served == region);
        if served && validate::is_region(region) {
            return Ok(());
        }
        let message = format!("This installation does not serve the region {region:.64}.");
        Err(Error::new(Code::NotFound, message))
    }
}

fn to_sign_in(request: &Request<'_>, path: &str) -> Response {
    let next = request.uri.path_and_query().filter(|_| !["", "sign-out"].contains(&path));
    let unsent = request.is_post.then_some(("unsent", "yes"));
    let pairs = |next| [("next", next)].into_iter().chain(unsent);
    let query = next.map(|next| format!("?{}", fields::encode(pairs(next.as_str()))));
    redirect(&format!("/console/sign-in{}", query.unwrap_or_default()))
}
