//! Shared issuers, and the rule that a trust policy must name one of their customers.
//!
//! A shared issuer, such as GitHub Actions, gives a token to anybody who has an account there. A
//! role that trusts all of its tokens is therefore open to the public. `CustomerRule` decides
//! whether a condition on a claim limits the trust to one customer, such as one GitHub
//! organization.
//!
//! docs/use/cloud/workload-identity.md repeats the lists of issuers, claims and public domains.

/// The name of Google's issuer, which is also its principal in a trust policy.
pub const GOOGLE: &str = "accounts.google.com";

/// The issuers that count as shared by default: Google, and the issuers that AWS lists as shared
/// and whose customers it identifies by `sub`.
pub(crate) const ISSUERS: [&str; 12] = [
    GOOGLE,
    "agent.buildkite.com",
    "app.terraform.io",
    "gitlab.com",
    "oidc-configuration.audit-log.githubusercontent.com",
    "oidc.codefresh.io",
    "proidc.upbound.io",
    "scalr.io",
    "studio.datachain.ai/api",
    "token.actions.githubusercontent.com",
    "tokens.cloud.shisho.dev",
    "vstoken.actions.githubusercontent.com",
];

/// The default of `customer_claims`: the claims that identify a customer. Names of branches,
/// environments and workflows are not listed, because anybody can choose them.
pub(crate) const CUSTOMER_CLAIMS: [&str; 24] = [
    // GitHub
    "enterprise",
    "enterprise_id",
    "job_workflow_ref",
    "repository",
    "repository_id",
    "repository_owner",
    "repository_owner_id",
    "workflow_ref",
    // GitLab
    "namespace_id",
    "namespace_path",
    "project_id",
    "project_path",
    // Buildkite
    "organization_id",
    "organization_slug",
    "pipeline_id",
    // HCP Terraform
    "terraform_full_workspace",
    "terraform_organization_id",
    "terraform_organization_name",
    "terraform_project_id",
    "terraform_workspace_id",
    // Google and Microsoft
    "email",
    "hd",
    "oid",
    "tid",
];

/// The claims that name who triggered a workflow on GitHub. They do not identify a customer,
/// because a person can trigger somebody else's workflow, for example by commenting on an issue.
const ACTOR_CLAIMS: [&str; 2] = ["actor", "actor_id"];

/// The labels that precede the customer's name in a structured value, as in `repo:OWNER/NAME`. The
/// name of a customer claim is accepted as a label too.
const LABELS: [&str; 5] = ["account", "organization", "owner", "project_path", "repo"];

/// Anybody can get an email address in these domains.
const PUBLIC_DOMAINS: [&str; 8] = [
    "gmail.com",
    "googlemail.com",
    "hotmail.com",
    "icloud.com",
    "live.com",
    "outlook.com",
    "proton.me",
    "yahoo.com",
];

const SERVICE_ACCOUNTS: &str = ".gserviceaccount.com";
const WILDCARDS: [char; 2] = ['*', '?'];

/// Whether `party` is the numeric id or the email address of a Google service account.
///
/// An OAuth client's id does not qualify, because it appears in the token of everybody who signs in
/// to that client.
#[must_use]
pub fn is_service_account(party: &str) -> bool {
    party.bytes().all(|it| it.is_ascii_digit()) || party.ends_with(SERVICE_ACCOUNTS)
}

/// Whether all email addresses in `domain` belong to one customer.
///
/// Among the domains of Google's service accounts, only `PROJECT.iam.gserviceaccount.com` does. The
/// others hold service accounts of many projects.
fn is_one_customers(domain: &str) -> bool {
    let domain = domain.to_ascii_lowercase();
    let is_project = |it: &str| it.ends_with(".iam") && !it.starts_with("gcp-sa-");
    !domain.contains(WILDCARDS)
        && !PUBLIC_DOMAINS.contains(&domain.as_str())
        && domain.strip_suffix(SERVICE_ACCOUNTS).is_none_or(is_project)
}

/// The rule by which a trust policy must limit the tokens of one shared issuer to one customer.
#[derive(Clone)]
pub struct CustomerRule {
    /// See [`issuer_name`](crate::issuer_name).
    pub issuer: String,
    pub(crate) claims: Vec<String>,
    pub(crate) allows_patterns: bool,
}

impl CustomerRule {
    fn lists(&self, claim: &str) -> bool {
        self.claims.iter().any(|it| it.eq_ignore_ascii_case(claim))
    }

    /// Whether a condition that matches `claim` against `pattern` meets the rule. The claim's name
    /// must be in lower case.
    #[must_use]
    pub fn is_met_by(&self, claim: &str, pattern: &str) -> bool {
        let is_party = self.issuer == GOOGLE && matches!(claim, "aud" | "azp");
        let names_customer = claim == "sub" || self.lists(claim);
        if self.allows_patterns {
            let counts = names_customer || is_party || ACTOR_CLAIMS.contains(&claim);
            counts && !pattern.trim_matches(WILDCARDS).is_empty()
        } else if is_party && !names_customer {
            is_service_account(pattern) && self.fixes_customer("email", pattern)
        } else {
            names_customer && self.fixes_customer(claim, pattern)
        }
    }

    /// Whether the condition would meet the rule if the operator added `claim` to
    /// `customer_claims`. Always false for well-known issuers, because the default has their
    /// claims.
    #[must_use]
    pub fn could_list(&self, claim: &str, pattern: &str) -> bool {
        !ISSUERS.contains(&self.issuer.as_str())
            && claim != "sub"
            && !self.lists(claim)
            && self.fixes_customer(claim, pattern)
    }

    /// Whether `pattern` matches only one customer: the customer's whole name, and the character
    /// that delimits it, must be free of wildcards.
    fn fixes_customer(&self, claim: &str, pattern: &str) -> bool {
        let Some((start, _)) = pattern.split_once(WILDCARDS) else { return true };
        let has_name = |text: &str, ends: &[char]| text.find(ends).is_some_and(|at| at > 0);
        match (claim, start.split_once(':')) {
            ("email", _) => pattern.rsplit_once('@').is_some_and(|(_, it)| is_one_customers(it)),
            (_, Some((label, rest))) => {
                (LABELS.contains(&label) || self.lists(label)) && has_name(rest, &['/', ':', '@'])
            }
            // In a subject of an unknown form, the customer's name can be anywhere, so no wildcard
            // is safe.
            ("sub", None) => false,
            (_, None) => has_name(start, &['/']),
        }
    }

    /// Returns a claim and patterns that meet the rule, as an example for an error message. If
    /// possible, the example is a corrected form of one of the `given` pairs of claim and pattern.
    #[must_use]
    pub fn example<'a>(
        &self,
        given: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> (&'a str, Vec<String>) {
        let corrected = given.into_iter().filter(|(claim, it)| !self.is_met_by(claim, it));
        let mut corrected = corrected.filter_map(|(claim, it)| Some((claim, correct(claim, it)?)));
        let (claim, pattern) =
            corrected.find(|(claim, it)| self.is_met_by(claim, it)).unwrap_or_else(|| {
                let subject = match self.issuer.as_str() {
                    "token.actions.githubusercontent.com" => "repo:OWNER/*",
                    "gitlab.com" => "project_path:GROUP/*",
                    "agent.buildkite.com" | "app.terraform.io" => "organization:NAME:*",
                    _ => "SUBJECT",
                };
                ("sub", subject.into())
            });
        (claim, github_subjects(&pattern).map_or_else(|| vec![pattern], Vec::from))
    }
}

/// Writes a pattern in both of GitHub's forms of subject, `repo:OWNER/NAME:…` and
/// `repo:OWNER@ID/NAME@ID:…`. A repository changes to the second form when it is renamed.
fn github_subjects(pattern: &str) -> Option<[String; 2]> {
    let path = pattern.strip_prefix("repo:")?;
    let (path, context) = path.split_at(path.find(':').unwrap_or(path.len()));
    let (owner, repository) = path.split_once('/').unwrap_or((path, "*"));
    let (name, identified) = match repository.split_once('@') {
        Some((name, _)) => (name, repository.to_owned()),
        None if repository.ends_with('*') => (repository, repository.to_owned()),
        None => (repository, format!("{repository}@*")),
    };

    // In `NAME@*`, the wildcard also covers the context that follows the repository. The form
    // without ids then needs `:*` instead.
    let is_open = context.is_empty() && repository.ends_with('*') && !name.ends_with('*');
    let rest = if is_open { ":*" } else { context };
    Some([format!("repo:{owner}/{name}{rest}"), format!("repo:{owner}@*/{identified}{context}")])
}

/// Puts a placeholder where the customer's name belongs in `pattern`. The name is not guessed,
/// because a guess could name another customer.
fn correct(claim: &str, pattern: &str) -> Option<String> {
    let (label, rest) = pattern.split_at(pattern.find(':').map_or(0, |at| at + 1));
    let below = rest.find(['/', ':']).map(|at| &rest[at..]);
    Some(match claim {
        "email" => format!("{}@DOMAIN", pattern.split_once('@').map_or("*", |(user, _)| user)),
        "sub" => format!("{label}NAME{}", below?),
        _ => format!("{label}NAME{}", below.unwrap_or_default()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(allows_patterns: bool) -> CustomerRule {
        let claims = CUSTOMER_CLAIMS.map(String::from).into();
        CustomerRule { issuer: GOOGLE.into(), claims, allows_patterns }
    }

    /// Replaces every substring of each value with each wildcard, and checks the resulting pattern.
    #[test]
    fn a_wildcard_is_accepted_exactly_outside_the_customers_name() {
        let rule = rule(false);
        for (claim, before, fixed, after) in [
            ("sub", "", "repo:shop/", "api:ref:refs/heads/main"),
            ("sub", "", "repo:shop@", "1/api@2:pull_request"),
            ("sub", "", "repository_owner_id:12:", "environment:live"),
            ("sub", "", "organization:shop:", "pipeline:api"),
            ("sub", "", "org/12/project/3", ""),
            ("sub", "", "spiffe://example.com/shop", ""),
            ("repository", "", "shop/", "api"),
            ("repository_owner", "", "shop", ""),
            ("hd", "", "shop.co.uk", ""),
            ("aud", "", "1234", ""),
            ("email", "ana", "@shop.co.uk", ""),
            ("email", "etl", "@shop-1.iam.gserviceaccount.com", ""),
            ("email", "", "ana@Gmail.com", ""),
            ("email", "", "12-compute@developer.gserviceaccount.com", ""),
            ("email", "", "service-12@gcp-sa-pubsub.iam.gserviceaccount.com", ""),
        ] {
            let value = [before, fixed, after].concat();
            assert!(rule.is_met_by(claim, &value), "{value}");
            let parts =
                (0..value.len()).flat_map(|at| (at + 1..=value.len()).map(move |it| at..it));
            for (part, wildcard) in parts.flat_map(|it| [(it.clone(), "*"), (it, "?")]) {
                let pattern = [&value[..part.start], wildcard, &value[part.end..]].concat();
                let is_outside =
                    part.end <= before.len() || part.start >= value.len() - after.len();
                assert_eq!(rule.is_met_by(claim, &pattern), is_outside, "{claim} {pattern}");
                let (claim, examples) = rule.example([(claim, pattern.as_str())]);
                for example in examples {
                    assert!(rule.is_met_by(claim, &example), "{pattern}: {example}");
                }
            }
        }
    }

    #[test]
    fn an_example_for_github_has_both_forms_of_the_subject() {
        for (given, named, identified) in [
            ("repo:shop*/api:*", "repo:NAME/api:*", "repo:NAME@*/api@*:*"),
            ("repo:shop*/app*:*", "repo:NAME/app*:*", "repo:NAME@*/app*:*"),
            ("repo:*/*", "repo:NAME/*", "repo:NAME@*/*"),
            ("repo:*:pull_request", "repo:NAME/*:pull_request", "repo:NAME@*/*:pull_request"),
            ("repo:*@1/api@2:*", "repo:NAME/api:*", "repo:NAME@*/api@2:*"),
            ("repo:*/api@*", "repo:NAME/api:*", "repo:NAME@*/api@*"),
        ] {
            assert_eq!(rule(false).example([("sub", given)]).1, [named, identified], "{given}");
        }
    }

    #[test]
    fn the_operator_can_allow_patterns_but_not_everybody() {
        for (claim, pattern, allowed) in [
            ("sub", "repo:shop*/app*:*", true),
            ("email", "*@*.example.com", true),
            ("actor_id", "7", true),
            ("aud", "1-a.apps.googleusercontent.com", true),
            ("sub", "?*", false),
            ("ref", "refs/heads/main", false),
            ("oaud", "1234", false),
        ] {
            let results = [false, true].map(|it| rule(it).is_met_by(claim, pattern));
            assert_eq!(results, [false, allowed], "{claim} {pattern}");
        }
    }
}
