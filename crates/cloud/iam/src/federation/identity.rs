//! Interprets the claims of a verified OIDC token: as condition keys for trust policies, and as the
//! name, tags and source identity of the new session.

use std::collections::BTreeMap;
use std::sync::Arc;

use casemate_aws_wire::{AccountId, Error, Result, Tags, Timestamp, add_tags};
use casemate_oidc::{
    Claims, CustomerRule, GOOGLE, Issuer, invalid_token, is_service_account, no_provider,
};
use serde_json::Value;

use super::providers::Provider;
use crate::api::input::check_name;
use crate::caller::Mfa;
use crate::policy::{Policy, same_key};
use crate::sts::SOURCE_IDENTITY_LENGTH;
use crate::{Caller, CallerKind, Session};

const ROLES: &str = "https://aws.amazon.com/roles";
const SESSION_NAME: &str = "https://aws.amazon.com/role_session_name";
const SOURCE_IDENTITY: &str = "https://aws.amazon.com/source_identity";
const TAGS: &str = "https://aws.amazon.com/tags";
const FLAT_TAG: &str = "https://aws.amazon.com/tags/principal_tags/";
const FLAT_TRANSITIVE_KEYS: &str = "https://aws.amazon.com/tags/transitive_tag_keys";

/// The claims that are looked up in their exact spelling. Other claims are matched ignoring case,
/// but a custom claim such as `SUB` must not stand in for one of these.
const STANDARD_CLAIMS: [&str; 9] = [
    "acr",
    "amr",
    "azp",
    "email",
    "email_verified",
    "iss",
    "phone_number",
    "phone_number_verified",
    "sub",
];

/// The holder of a verified OIDC token, matched with a provider of the account whose role they ask
/// for.
pub struct WebIdentity {
    pub(super) account: AccountId,
    /// The issuer's name, which is the prefix of the token's condition keys, as in `ISSUER:sub`.
    issuer: String,
    /// The name by which a trust policy refers to the provider: its ARN, or `accounts.google.com`.
    pub(super) provider: String,
    pub(super) claims: Claims,
    /// The token's audiences that the provider accepts. There is at least one.
    audiences: Vec<String>,
    pub(super) customer_rule: Option<CustomerRule>,
    pub(super) mfa: Option<Mfa>,
}

/// Returns the token's audiences. As at AWS, the authorized party (`azp`) replaces the `aud` claim
/// if the token has one.
fn audiences(claims: &Claims, issuer: &Issuer) -> Vec<String> {
    if claims.text("azp").is_some() {
        return claims.values("azp");
    }
    // Whoever requests a Google token can choose its `aud`, so that claim must not be able to pose
    // as a service account.
    let mut audiences = claims.values("aud");
    audiences.retain(|it| issuer.name != GOOGLE || !is_service_account(it));
    audiences
}

impl WebIdentity {
    /// Matches a verified token with a provider, and checks its audience.
    ///
    /// `own` is the account's provider for the token's issuer, if it has one. As at AWS, Google
    /// needs no provider: the role's `trust` policy can name it directly, and then any audience is
    /// accepted.
    pub(super) fn new(
        (account, own, trust): (&str, Option<Provider>, Option<&Policy>),
        claims: Claims,
        issuer: &Issuer,
        now: Timestamp,
    ) -> Result<Self> {
        let trusted = trust.map(Policy::external_trusts).unwrap_or_default();
        let names = |principal: &str| trusted.iter().any(|it| it.principal == principal);
        let is_built_in = issuer.name == GOOGLE && names(GOOGLE);

        let mut audiences = audiences(&claims, issuer);
        let applies = |own: &Provider| {
            names(&own.arn()) && audiences.iter().any(|it| own.client_ids.contains(it))
        };
        let (provider, name) = match own.filter(|it| !is_built_in || applies(it)) {
            Some(own) => {
                audiences.retain(|audience| own.client_ids.contains(audience));
                (own.arn(), own.name)
            }
            None if is_built_in => (GOOGLE.into(), GOOGLE.into()),
            None => return Err(no_provider(claims.text("iss").unwrap_or_default())),
        };

        if audiences.is_empty() {
            return Err(invalid_token("Incorrect token audience"));
        }

        let authenticated = claims.authentication_time(now);
        let mfa = issuer.confirms_mfa(&claims).then_some(Mfa { authenticated });
        let account = AccountId::new(account);
        let customer_rule = issuer.customer_rule.clone();
        Ok(Self { account, issuer: name, provider, claims, audiences, customer_rule, mfa })
    }

    pub(super) fn audience(&self) -> &str {
        self.audiences.first().map_or("", String::as_str)
    }

    pub(super) fn into_caller(self) -> Caller {
        let arn = self.provider.clone();
        let subject = self.claims.subject();
        let caller = Caller {
            principal_arn: arn.clone(),
            user_id: format!("{arn}:{}:{subject}", self.audience()),
            user_name: Some(subject.into()),
            arn,
            ..unknown_caller(&self.account)
        };
        Caller { web_identity: Some(Arc::new(self)), ..caller }
    }

    /// Whether the token's roles claim lists the role `arn`. Returns false if the token has no such
    /// claim, and fails if the claim lists only other roles.
    pub(super) fn names_role(&self, arn: &str) -> Result<bool> {
        let limited = self.claims.all().contains_key(ROLES);
        if limited && !self.claims.values(ROLES).iter().any(|role| role == arn) {
            let message =
                "The target role ARN is not present in the roles claim of the identity token";
            return Err(invalid_token(message));
        }
        Ok(limited)
    }

    /// Returns the claim that a condition key of the form `ISSUER:CLAIM` names, or `None` for any
    /// other key. `key` must be in lower case.
    pub(super) fn claim_of<'k>(&self, key: &'k str) -> Option<&'k str> {
        let (issuer, rest) = key.split_at_checked(self.issuer.len())?;
        let claim = rest.strip_prefix(':').filter(|_| issuer.eq_ignore_ascii_case(&self.issuer));
        // In a key such as `HOST:8443:sub`, the digits are a port, so the key belongs to another
        // issuer.
        claim.filter(|claim| !claim.starts_with(|symbol: char| symbol.is_ascii_digit()))
    }

    /// Returns the values of the claim `name` for a condition. Returns `None` if the token has the
    /// name in several spellings with different values.
    pub(super) fn claim_values(&self, name: &str) -> Option<Vec<String>> {
        match name {
            "aud" => Some(self.audiences.clone()),
            "oaud" => Some(self.claims.values("aud")),
            "email" | "phone_number" if self.is_unverified(name) => Some(Vec::new()),
            _ if STANDARD_CLAIMS.contains(&name) => Some(self.claims.values(name)),
            _ => {
                let spellings = self.claims.all().iter().filter(|(other, _)| same_key(other, name));
                let mut values = spellings.map(|(_, claim)| Claims::values_of(claim));
                let first = values.next().unwrap_or_default();
                values.all(|other| other == first).then_some(first)
            }
        }
    }

    /// Whether the token says that the claim `name` is unverified, as with `email_verified: false`.
    /// Some issuers never send that flag, so its absence does not count as unverified.
    fn is_unverified(&self, name: &str) -> bool {
        let flag = format!("{name}_verified");
        self.claims.all().contains_key(&flag) && self.claims.values(&flag) != ["true"]
    }

    /// Returns a claim that holds a session name or a source identity, if the token has it. Fails
    /// if the value is not a valid name.
    fn name_claim(&self, claim: &str) -> Result<Option<&str>> {
        let longest = if claim == SOURCE_IDENTITY { SOURCE_IDENTITY_LENGTH } else { 64 };
        let Some(value) = self.claims.all().get(claim) else { return Ok(None) };
        let checked = check_name(claim, value.as_str().unwrap_or_default(), 2..=longest);
        checked.map(Some).map_err(|error| invalid_token(error.message))
    }

    /// Returns the session name for a person who signs in to the console, which is the same at
    /// every sign-in. It is the session name claim, or else the verified email address, or else the
    /// subject.
    pub(super) fn personal_session_name(&self) -> Result<String> {
        if let Some(name) = self.name_claim(SESSION_NAME)? {
            return Ok(name.into());
        }
        let verified = self.claims.values("email_verified") == ["true"];
        let name =
            self.claims.text("email").filter(|_| verified).unwrap_or_else(|| self.claims.subject());
        let allowed = |it: char| it.is_ascii_alphanumeric() || "_+=,.@-".contains(it);
        Ok(format!("{:-<2.64}", name.replace(|it| !allowed(it), "-")))
    }

    /// Builds the session from the token's claims and the request's `RoleSessionName`.
    pub(super) fn session(&self, requested_name: Option<&str>) -> Result<Session> {
        let name = match (self.name_claim(SESSION_NAME)?, requested_name) {
            (Some(claimed), requested) if requested.is_none_or(|it| it == claimed) => claimed,
            (None, Some(requested)) => check_name("roleSessionName", requested, 2..=64)?,
            _ => {
                return Err(Error::validation(format!(
                    "RoleSessionName or the claim {SESSION_NAME} must be set. If both are, they \
                     must be equal."
                )));
            }
        };

        let (tags, transitive_tags) = self.tags().map_err(|error| invalid_token(error.message))?;
        let prefix = self.issuer.to_ascii_lowercase();
        let keys = ["amr", "aud", "sub"]
            .map(|it| (format!("{prefix}:{it}"), self.claim_values(it).unwrap_or_default()));
        let mut web_identity_keys = BTreeMap::from(keys);
        web_identity_keys.insert("aws:federatedprovider".into(), vec![self.provider.clone()]);

        Ok(Session {
            name: name.into(),
            source_identity: self.name_claim(SOURCE_IDENTITY)?.map(Into::into),
            tags,
            transitive_tags,
            web_identity_keys,
            mfa: self.mfa,
            ..Session::default()
        })
    }

    /// Returns all session tags, and the transitive ones among them. AWS defines both a nested and
    /// a flattened format for these claims, and both are read.
    fn tags(&self) -> Result<(Tags, Tags)> {
        let all = self.claims.all();
        let none = serde_json::Map::new();
        let nested = all.get(TAGS).unwrap_or(&Value::Null);
        let principal_tags = match &nested["principal_tags"] {
            Value::Object(tags) => tags,
            Value::Null if nested.is_null() || nested.is_object() => &none,
            _ => return Err(Error::validation(format!("The claim {TAGS} is malformed."))),
        };

        let flat =
            all.iter().filter_map(|(name, value)| Some((name.strip_prefix(FLAT_TAG)?, value)));
        let mut tags = Tags::new();
        for (key, value) in
            principal_tags.iter().map(|(key, value)| (key.as_str(), value)).chain(flat)
        {
            let repeated = tags.keys().any(|other| same_key(other, key));
            let (Ok([value]), false) =
                (<[String; 1]>::try_from(Claims::values_of(value)), repeated)
            else {
                return Err(Error::validation(
                    "Each session tag must occur once and have one value.",
                ));
            };
            tags = add_tags(tags, &Tags::from([(key.into(), value)]))?;
        }

        let keys = [
            Claims::values_of(&nested["transitive_tag_keys"]),
            self.claims.values(FLAT_TRANSITIVE_KEYS),
        ]
        .concat();
        let mut transitive = tags.clone();
        transitive.retain(|key, _| keys.iter().any(|other| same_key(other, key)));
        Ok((tags, transitive))
    }
}

/// Returns a caller without an AWS identity.
///
/// Its list of session policies is empty, which limits it to statements that name its provider
/// exactly. A trust policy's Allow for the principal `*` therefore does not admit it.
pub(super) fn unknown_caller(account: &AccountId) -> Caller {
    Caller {
        kind: CallerKind::WebIdentity,
        arn: String::new(),
        principal_arn: String::new(),
        user_id: String::new(),
        session_policies: Some(Vec::new()),
        ..Caller::root(account)
    }
}
