//! Turns an HTTP request into an authenticated call, and its result into a response.

use std::borrow::Cow;
use std::io::Cursor;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use casemate_aws_wire::ids::{self, Uuid};
use casemate_aws_wire::limits::BODY_BYTES;
use casemate_aws_wire::sigv4::{SOURCE_ARN_HEADER, Signature, TARGET_HEADER, wrong_region};
use casemate_aws_wire::{Error, Input, Output, Protocol, Region, Result};
use casemate_control_plane::ApiSettings;
use casemate_iam::{Call, Effect, Federation, Gateway, Iam, Origin, RateLimiter, ServiceInfo};
use casemate_installation::Backend;
use casemate_monitor::Monitor;
use casemate_service::http::{Content, read_body, response_in};
use casemate_service::with_request_id;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::metrics::Metrics;
use super::{Request, Response, dev_hints};

/// How many failed authentications are recorded for each client address. This bounds what
/// unauthenticated clients can add to the event log.
const REJECTIONS_RECORDED_PER_SECOND: u32 = 10;

static REQUEST_ID: HeaderName = HeaderName::from_static("x-amzn-requestid");

/// A placeholder service, which determines the format of the error if a request names none of our
/// services.
const UNKNOWN: ServiceInfo = ServiceInfo {
    name: "unknown",
    protocol: Protocol::Json,
    target: "",
    message_member: "message",
    error_codes: &[],
};
const UNKNOWN_QUERY: ServiceInfo = ServiceInfo { protocol: Protocol::Query(""), ..UNKNOWN };

pub(super) struct Api {
    gateway: Arc<Gateway>,
    iam: Arc<Iam>,
    federation: Federation,
    metrics: Arc<Metrics>,
    monitor: Arc<Monitor>,
    settings: ApiSettings,
    rejections: RateLimiter,
    is_dev: bool,
}

pub(super) fn header<'a>(request: &'a Parts, name: &str) -> Option<&'a str> {
    request.headers.get(name)?.to_str().ok()
}

/// The service, protocol and operation of a request, as far as its path and headers show them.
struct Route<'a> {
    request: &'a Parts,
    service: &'static ServiceInfo,
    protocol: Protocol,
    /// The service's target name and the operation. A request in the Query protocol has neither,
    /// because its operation is a parameter.
    target: Option<(&'a str, &'a str)>,
}

impl<'a> Route<'a> {
    /// `signed_for` is the service that the request's signature names.
    fn of(request: &'a Parts, signed_for: Option<&str>, gateway: &Gateway) -> Self {
        let path = request.uri.path().strip_prefix("/service/");
        let cbor = path.and_then(|rest| rest.split_once("/operation/"));
        let target = cbor.or_else(|| header(request, TARGET_HEADER)?.rsplit_once('.'));
        let service = gateway.services().find(|service| Some(service.name) == signed_for);
        let unknown = if target.is_some() { &UNKNOWN } else { &UNKNOWN_QUERY };
        let service = service.unwrap_or(unknown);

        let protocol = match service.protocol {
            Protocol::Json if cbor.is_some() => Protocol::Cbor,
            own => own.accepting(header(request, "accept")),
        };
        Self { request, service, protocol, target }
    }

    /// Returns the operation's name and its undecoded input.
    fn operation(&self, body: &'a [u8]) -> Result<(Cow<'a, str>, Input<'a>)> {
        let protocol = self.protocol;
        if self.service.protocol == Protocol::Json {
            let (target, operation) = self.target.unwrap_or_default();
            if target.rsplit('.').next() != Some(self.service.target) {
                return Err(Error::unknown_operation(&format!("{target}.{operation}")));
            }
            return Ok((operation.into(), Input { protocol, body }));
        }

        let input = self.query_input(body);
        Ok((input.params()?.required("Action")?.to_owned().into(), input))
    }

    fn query_input(&self, body: &'a [u8]) -> Input<'a> {
        let query = self.request.uri.query().unwrap_or_default().as_bytes();
        Input { protocol: self.protocol, body: if body.is_empty() { query } else { body } }
    }

    fn answer(&self, result: Result<Output>, request_id: Uuid) -> Answer {
        let Self { protocol, service, .. } = *self;
        let (status, body) = match result {
            Ok(body) => (200, body),
            Err(error) => {
                (error.status, protocol.encode_error(&error, service.message_member, &request_id))
            }
        };
        Answer { protocol, status, body, request_id }
    }
}

/// A response that no longer borrows from its request.
struct Answer {
    protocol: Protocol,
    status: u16,
    body: Output,
    request_id: Uuid,
}

impl Answer {
    fn into_response(self, request_headers: HeaderMap) -> Response {
        let Self { protocol, status, body, request_id } = self;
        let body = Content::Secret(Cursor::new(body));
        let mut response = response_in(request_headers, status, protocol.content_type(), body);

        let headers = response.headers_mut();
        if let Ok(id) = HeaderValue::from_str(&request_id) {
            headers.insert(&REQUEST_ID, id);
        }
        if protocol == Protocol::Cbor {
            headers.insert("smithy-protocol", HeaderValue::from_static("rpc-v2-cbor"));
        }
        if status == 413 {
            headers.insert("connection", HeaderValue::from_static("close"));
        }
        response
    }
}

/// Answers that the service is unavailable, in the protocol that the request appears to use.
pub(super) fn unavailable(request: Request, message: &str) -> Response {
    let request = &request.into_parts().0;
    let protocol = match header(request, TARGET_HEADER) {
        _ if request.uri.path().starts_with("/service/") => Protocol::Cbor,
        Some(_) => Protocol::Json,
        None => UNKNOWN_QUERY.protocol.accepting(header(request, "accept")),
    };
    let route = Route { request, service: &UNKNOWN, protocol, target: None };
    route
        .answer(Err(Error::unavailable(message)), ids::small_uuid())
        .into_response(HeaderMap::new())
}

impl Api {
    pub(super) fn new(
        backend: &Backend,
        gateway: Arc<Gateway>,
        metrics: Arc<Metrics>,
        monitor: Arc<Monitor>,
    ) -> Self {
        let (iam, settings) = (Arc::clone(&backend.iam), backend.config.api_settings());
        let rejections = RateLimiter::new(REJECTIONS_RECORDED_PER_SECOND);
        let federation = Federation::new(Arc::clone(&iam), Arc::clone(&gateway));
        let is_dev = backend.config.is_dev;
        Self { gateway, iam, federation, metrics, monitor, settings, rejections, is_dev }
    }

    pub(super) async fn handle(&self, request: Request, peer: IpAddr, secure: bool) -> Response {
        let (request, body) = request.into_parts();
        let body = read_body(body, BODY_BYTES).await;
        let answer = self.answer(&request, body.as_deref(), peer, secure).await;
        answer.into_response(request.headers)
    }

    async fn answer(
        &self,
        request: &Parts,
        body: std::result::Result<&[u8], &Error>,
        peer: IpAddr,
        secure: bool,
    ) -> Answer {
        let started = Instant::now();
        let origin = Origin::new(peer, header(request, "user-agent").unwrap_or_default(), secure);
        let (referer, source_arn) =
            (header(request, "referer"), header(request, SOURCE_ARN_HEADER));
        let origin = Origin { referer, source_arn, ..origin };

        let signature = Signature::parse(request);
        let signed_for = signature.as_ref().ok().map(Signature::service);
        // `AssumeRoleWithWebIdentity` is authenticated by its token alone. Some clients sign it
        // anyway, so a signature for STS is ignored.
        if let (Ok(body), None | Some("sts")) = (body, signed_for) {
            let route = Route::of(request, Some("sts"), &self.gateway);
            let input = route.query_input(body);
            if Federation::serves(input) {
                let result = Box::pin(self.federation.assume_role(input, &origin));
                let result = with_request_id(origin.request_id.clone(), result).await;
                return self.finish(&route, result, &origin, started);
            }
        }

        let claimed = signed_for.is_none().then(|| Signature::claimed_service(request)).flatten();
        let route = Route::of(request, signed_for.or(claimed.as_deref()), &self.gateway);
        let result = match (body, &signature) {
            (Ok(body), Ok(signature)) => {
                let call = pin!(self.call(&route, signature, body, &origin));
                with_request_id(origin.request_id.clone(), call).await
            }
            (Err(error), _) | (_, Err(error)) => Err(error.clone()),
        };

        self.finish(
            &route,
            result.map_err(|error| route.service.translate(error)),
            &origin,
            started,
        )
    }

    fn finish(
        &self,
        route: &Route<'_>,
        result: Result<Output>,
        origin: &Origin<'_>,
        started: Instant,
    ) -> Answer {
        let code = result.as_ref().map_or_else(|error| error.code.as_str(), |_| "OK");
        self.metrics.observe(route.service.name, code, started.elapsed());
        route.answer(result, origin.request_id.clone())
    }

    /// Authenticates a signed request, and passes it to its service.
    async fn call(
        &self,
        route: &Route<'_>,
        signature: &Signature<'_>,
        body: &[u8],
        origin: &Origin<'_>,
    ) -> Result<Output> {
        self.gateway.check_health()?;
        let (operation, input) = route.operation(body)?;

        let caller = self.iam.authenticate(signature, route.request, body, origin).await;
        if let Err(error) = &caller
            && self.rejections.admit(&origin.source_ip.to_string()).is_ok()
        {
            let operation = (&*operation, self.gateway.effect(route.service.name, &operation));
            let events = self.gateway.events();
            let signed = (signature, route.request, body);
            Box::pin(events.record_rejection(&self.iam, signed, operation, origin, error)).await;
        }
        let caller = match caller.inspect_err(|error| self.monitor.reads.count(error.status)) {
            Err(error) if self.is_dev => {
                let is_current = signature.check_time(origin.time).is_ok();
                return Err(dev_hints::of_authentication(error, is_current));
            }
            caller => caller?,
        };

        let service = route.service.name;
        let region = &Region::new(signature.region());
        // IAM and STS are exempt, because clients sign for these global services in us-east-1
        // regardless of their own region.
        if !["iam", "sts"].contains(&service) && !self.settings.serves(region) {
            let served = self.settings.regions.join(", ");
            return Err(wrong_region(region, &format!("This installation serves only {served}.")));
        }

        let result = self
            .gateway
            .call(service, &Call::new(&operation, region, &caller, origin, input))
            .await;
        let is_read = self.gateway.effect(service, &operation) == Some(Effect::Read);
        let counter = if is_read { &self.monitor.reads } else { &self.monitor.writes };
        counter.count(result.as_ref().map_or_else(|error| error.status, |_| 200));

        match result {
            Err(error) if self.is_dev => Err(dev_hints::of_call(error, body, &caller.account)),
            result => result,
        }
    }
}
