//! Builds HTTP responses, all of which carry the console's security headers, and maps API errors to
//! statuses.

use askama::Template;
use casemate_aws_wire::{Code, Error, Result};
use http::{HeaderValue, StatusCode};

pub(crate) type Response = http::Response<Vec<u8>>;

const HEADERS: [(&str, &str); 7] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("x-frame-options", "DENY"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

pub(crate) fn new(status: u16, content_type: &str, body: impl Into<Vec<u8>>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() =
        StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = HEADERS.into_iter().chain([("content-type", content_type)]);
    headers.fold(response, |response, (name, value)| with_header(response, name, value))
}

pub(crate) fn with_header(mut response: Response, name: &'static str, value: &str) -> Response {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
    response
}

pub(crate) fn redirect(location: &str) -> Response {
    with_header(new(303, "text/plain", ""), "location", location)
}

pub(crate) fn download(name: &str, content_type: &str, content: String) -> Response {
    let disposition = format!("attachment; filename=\"{name}\"");
    with_header(new(200, content_type, content), "content-disposition", &disposition)
}

pub(crate) fn render(template: &impl Template) -> Result<String> {
    template.render().map_err(Error::internal)
}

pub(crate) fn html(status: u16, template: &impl Template) -> Result<Response> {
    Ok(new(status, "text/html; charset=utf-8", render(template)?))
}

pub(crate) fn rejected(message: &str) -> Error {
    Error::new(Code::FailedAuthentication, message).with_status(403)
}

pub(crate) fn not_found() -> Error {
    Error::new(Code::NotFound, "There is no page at this address.")
}

/// Returns the HTTP status for a page that shows `error`. The AWS APIs answer most errors with 400,
/// so the error code decides where it is more specific.
pub(crate) fn status_of(error: &Error) -> u16 {
    match error.code {
        Code::AccessDeniedException | Code::UnauthorizedOperation => 403,
        Code::ThrottlingException | Code::Throttling | Code::RequestLimitExceeded => 429,
        code if code.as_str().contains("NotFound") => 404,
        _ => error.status,
    }
}

pub(crate) fn is_denial(error: &Error) -> bool {
    status_of(error) == 403
}

pub(crate) fn headline(error: &Error) -> &'static str {
    match status_of(error) {
        403 => "Access denied",
        404 => "Not found",
        429 => "Too many requests",
        500.. => "The service is unavailable",
        _ => "The request was rejected",
    }
}
