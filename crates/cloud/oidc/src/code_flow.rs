//! Signs a person in to the console with OpenID Connect's authorization code flow and PKCE.

use std::path::PathBuf;
use std::time::Instant;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use casemate_aws_wire::{Code, Error, Result};
use casemate_crypto::digest::sha256;
use form_urlencoded::{Serializer, byte_serialize};
use reqwest::Url;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::cache::{Cache, unreachable_issuer};
use crate::config::{ConsoleConfig, IssuerConfig, https_url, issuer_name};
use crate::fetch::{Server, read_secret, send};
use crate::{Claims, invalid_token};

const CALLBACK: &str = "/console/sign-in/callback";
const BASIC_SCOPES: &str = "openid email";

/// The unguessable values of one sign-in, which must be bound to the browser that began it.
pub struct Attempt {
    /// The `state` parameter, which the issuer sends back together with the code.
    pub state: String,
    /// The `nonce` parameter, which the issuer copies into the ID token.
    pub nonce: String,
    /// The PKCE code verifier.
    pub verifier: Zeroizing<String>,
    /// Whether the issuer has refused the scopes of an earlier attempt.
    pub is_retry: bool,
}

struct Endpoints {
    authorization: Url,
    token: Url,
    offers_groups: bool,
}

/// The console's OAuth client for one issuer.
pub struct CodeFlow {
    /// The issuer's name on the sign-in page.
    pub label: String,
    issuer: String,
    client_id: String,
    client_secret_file: Option<PathBuf>,
    redirect_url: String,
    token_url: Option<Url>,
    scopes: Option<String>,
    server: Server,
    endpoints: Cache<Endpoints>,
}

async fn discover(
    server: Server,
    token_url: Option<Url>,
) -> std::result::Result<Endpoints, String> {
    let document = server.discover().await?;
    let member = "authorization_endpoint";
    let discovered = || server.own_endpoint(&document, "token_endpoint", "console.token_url");
    Ok(Endpoints {
        // Only the browser visits the authorization endpoint, so it may be on any server.
        authorization: https_url(member, document[member].as_str().unwrap_or_default())?,
        token: token_url.map_or_else(discovered, Ok)?,
        offers_groups: Claims::values_of(&document["scopes_supported"]).contains(&"groups".into()),
    })
}

/// Validates the configured scopes, and joins them into the `scope` parameter of RFC 6749, section
/// 3.3.
fn scope_parameter(scopes: &[String]) -> std::result::Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"\\".contains(&byte);
    if let Some(wrong) = scopes.iter().find(|it| it.is_empty() || !it.bytes().all(is_allowed)) {
        return Err(format!("`console.scopes` needs one scope in each string, but has {wrong:?}"));
    }
    if !scopes.iter().any(|it| it == "openid") {
        return Err("`console.scopes` must include \"openid\"".into());
    }
    Ok(scopes.join(" "))
}

impl CodeFlow {
    pub(crate) fn new(
        issuer: &IssuerConfig,
        console: &ConsoleConfig,
    ) -> std::result::Result<Self, String> {
        let ConsoleConfig { name, client_id, client_secret_file, redirect_url, token_url, scopes } =
            console.clone();
        if https_url("console.redirect_url", &redirect_url)?.path() != CALLBACK {
            return Err(format!("the path of `console.redirect_url` must be {CALLBACK}"));
        }
        client_secret_file.as_deref().map(read_secret).transpose()?;

        Ok(Self {
            label: name.unwrap_or(issuer.name()?.into()),
            issuer: issuer.url.clone(),
            client_id,
            client_secret_file,
            redirect_url,
            token_url: token_url.map(|url| https_url("console.token_url", &url)).transpose()?,
            scopes: scopes.as_deref().map(scope_parameter).transpose()?,
            server: Server::new(issuer)?,
            endpoints: Cache::new(&issuer.url),
        })
    }

    async fn endpoints(&self) -> Result<std::sync::Arc<Endpoints>> {
        let load = || discover(self.server.clone(), self.token_url.clone());
        self.endpoints.get(Instant::now(), |_| true, load).await?.ok_or_else(unreachable_issuer)
    }

    /// Whether to try again with fewer scopes after the issuer has answered with `error`. An issuer
    /// can offer `groups` and still refuse it to this client.
    #[must_use]
    pub fn should_retry(&self, attempt: &Attempt, error: &str) -> bool {
        error == "invalid_scope" && self.scopes.is_none() && !attempt.is_retry
    }

    /// The issuer's URL to which the browser is sent to sign in.
    pub async fn authorization_url(&self, attempt: &Attempt) -> Result<String> {
        let challenge = BASE64_URL_SAFE_NO_PAD.encode(sha256(&[attempt.verifier.as_bytes()]));
        let endpoints = self.endpoints().await?;
        let scopes = match &self.scopes {
            Some(configured) => configured.clone(),
            None if endpoints.offers_groups && !attempt.is_retry => {
                format!("{BASIC_SCOPES} groups")
            }
            None => BASIC_SCOPES.into(),
        };

        let mut url = endpoints.authorization.clone();
        url.query_pairs_mut().extend_pairs([
            ("response_type", "code"),
            ("scope", &scopes),
            ("client_id", &self.client_id),
            ("redirect_uri", &self.redirect_url),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &challenge),
            ("code_challenge_method", "S256"),
        ]);
        Ok(url.into())
    }

    /// Exchanges a code for an ID token, which is not verified yet.
    pub async fn redeem(&self, attempt: &Attempt, code: &str) -> Result<Zeroizing<String>> {
        let url = self.endpoints().await?.token.clone();
        match self.request_token(url, attempt, code).await {
            Ok(Some(token)) => Ok(token),
            Ok(None) => {
                let message = "The identity provider no longer accepts this sign-in. Try again.";
                Err(Error::new(Code::IDPRejectedClaim, message).with_status(403))
            }
            Err(error) => {
                tracing::warn!(issuer = self.issuer, error, "cannot redeem an authorization code");
                Err(unreachable_issuer())
            }
        }
    }

    /// Calls the issuer's token endpoint. Returns `None` if the code is wrong, used or expired.
    async fn request_token(
        &self,
        url: Url,
        attempt: &Attempt,
        code: &str,
    ) -> std::result::Result<Option<Zeroizing<String>>, String> {
        let fields = [
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", &self.redirect_url),
            ("code_verifier", attempt.verifier.as_str()),
        ];
        // The client id is sent only without a secret. Okta treats a client id beside HTTP Basic as
        // a second credential, and refuses the request.
        let public_client =
            self.client_secret_file.is_none().then_some(("client_id", &*self.client_id));
        let fields = fields.into_iter().chain(public_client);
        let form = Serializer::new(String::new()).extend_pairs(fields).finish();

        let request = self.server.client.post(url.clone()).body(form);
        let mut request = request.header("content-type", "application/x-www-form-urlencoded");
        if let Some(file) = &self.client_secret_file {
            let encode =
                |text: &str| Zeroizing::new(String::from_iter(byte_serialize(text.as_bytes())));
            let user = encode(&self.client_id);
            let password = encode(&read_secret(file)?);
            request = request.basic_auth(user.as_str(), Some(password.as_str()));
        }

        let (status, body) = send(request).await?;
        let mut answer = serde_json::from_slice::<Value>(&body).unwrap_or_default();
        match (answer.get_mut("id_token").map(Value::take), answer["error"].as_str()) {
            (Some(Value::String(token)), _) if status.is_success() => Ok(Some(token.into())),
            (_, Some("invalid_grant")) => Ok(None),
            (_, error) => {
                Err(format!("{url} answered {status}: {:.64}", error.unwrap_or("no ID token")))
            }
        }
    }

    /// Checks that a verified token was issued for this client and this sign-in attempt.
    pub fn check(&self, attempt: &Attempt, claims: &Claims) -> Result<()> {
        let answers = claims.text("iss").and_then(issuer_name) == issuer_name(&self.issuer)
            && claims.values("aud").contains(&self.client_id)
            && claims.text("azp").is_none_or(|party| party == self.client_id)
            && claims.text("nonce") == Some(&attempt.nonce);
        answers
            .then_some(())
            .ok_or_else(|| invalid_token("The token was not issued for this sign-in."))
    }
}
