//! Parses a request, with its cookie and form, and checks it for CSRF.

use casemate_aws_wire::{Code, Error, Result};
use casemate_iam::Origin;
use http::Method;
use http::request::Parts;

use crate::fields::Fields;
use crate::response::{self, Response};
use crate::sessions::Token;

/// A request whose form, if it has one, passed the CSRF check.
pub(crate) struct Request<'a> {
    pub(crate) uri: &'a http::Uri,
    pub(crate) origin: Origin<'a>,
    pub(crate) token: Option<Token>,
    pub(crate) query: Fields,
    pub(crate) form: Fields,
    pub(crate) is_post: bool,
}

/// Returns the session cookie's name. The `__Host-` prefix keeps other hosts of the domain from
/// setting the cookie, but browsers accept the prefix only over TLS.
const fn cookie_name(secure: bool) -> &'static str {
    if secure { "__Host-casemate" } else { "casemate" }
}

impl<'a> Request<'a> {
    pub(crate) fn check(parts: &'a Parts, body: &[u8], origin: Origin<'a>) -> Result<Self> {
        let is_post = parts.method == Method::POST;
        if !is_post && parts.method != Method::GET && parts.method != Method::HEAD {
            let message = "The console accepts only GET and POST.";
            return Err(Error::new(Code::MethodNotAllowed, message).with_status(405));
        }

        let headers = parts.headers.get_all("cookie").into_iter();
        let cookies = headers.filter_map(|it| it.to_str().ok()).flat_map(|it| it.split(';'));
        let token = cookies
            .filter_map(|cookie| cookie.trim().split_once('='))
            .find(|(name, _)| *name == cookie_name(origin.secure))
            .and_then(|(_, value)| Token::parse(value));

        let form = if is_post { Fields::parse(body)? } else { Fields::default() };
        // A POST must come from the console's own origin, and carry the CSRF token that is derived
        // from the cookie.
        let own_site = parts.headers.get("sec-fetch-site").is_none_or(|it| it == "same-origin");
        let genuine =
            own_site && token.as_ref().is_some_and(|it| it.accepts_csrf(form.text("csrf")));
        if is_post && !genuine {
            let message = "The form is outdated or came from another site, so nothing was changed. \
                           Allow cookies, reload the page and try again.";
            return Err(Error::new(Code::InvalidForm, message).with_status(403));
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

/// Returns the page to open after a sign-in. `next` comes from the query, so anything other than a
/// path of the console is replaced, to prevent an open redirect.
pub(crate) fn destination(next: &str) -> &str {
    let own = next.starts_with("/console/") && next.bytes().all(|byte| byte.is_ascii_graphic());
    if own { next } else { "/console/" }
}
