//! Issuers that give a token to anybody, and the claims that tell their customers apart.

/// Those that AWS lists as shared and identifies by `sub`, and Google.
pub(crate) const ISSUERS: [&str; 12] = [
    "accounts.google.com",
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

/// The default of `customer_claims`. Anybody can choose the names of branches, environments and
/// workflows, so those are not here.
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

/// What precedes the customer's name in a structured subject.
const PREFIXES: [&str; 5] = ["account:", "organization:", "owner:", "project_path:", "repo:"];

/// Anybody can get an address in these domains of the well-known issuers.
const PUBLIC_DOMAINS: [&str; 2] = ["gmail.com", "googlemail.com"];
/// How many characters of a name are varied. Each costs one evaluation of the trust policy.
const VARIED_MAX: usize = 64;

/// Other names that a wildcard would confuse with `name`. A `*` in or beside it matches the first,
/// which begins and ends like it. A `?` matches one of the rest, which differ in one character.
fn similar_names(name: &str, other: &str) -> Vec<String> {
    let changed = name.char_indices().take(VARIED_MAX).map(|(at, old)| {
        [&name[..at], if old == '~' { "!" } else { "~" }, &name[at + old.len_utf8()..]].concat()
    });
    std::iter::once([name, other, name].concat()).chain(changed).collect()
}

/// Only the last two labels vary, because subdomains belong to the same customer.
fn similar_domains(domain: &str, other: &str) -> Vec<String> {
    let start = domain.rmatch_indices('.').nth(1).map_or(0, |(dot, _)| dot + 1);
    let (subdomains, registered) = domain.split_at(start);
    similar_names(registered, other).iter().map(|it| [subdomains, it].concat()).collect()
}

fn similar_addresses(user: &str, domain: &str, other: &str) -> Vec<String> {
    let mut addresses: Vec<_> =
        similar_domains(domain, other).iter().map(|it| format!("{user}@{it}")).collect();
    if PUBLIC_DOMAINS.iter().any(|it| it.eq_ignore_ascii_case(domain)) {
        addresses.extend(similar_names(user, other).iter().map(|it| format!("{it}@{domain}")));
    }
    addresses
}

/// The values that the customer claim `claim` would have for other customers, who imitate `value`
/// as closely as an issuer allows. There is at least one. `other` is text that no policy contains.
#[must_use]
pub fn claims_of_other_customers(claim: &str, value: &str, other: &str) -> Vec<String> {
    match (claim, value.rsplit_once('@')) {
        ("email", Some((user, domain))) => return similar_addresses(user, domain, other),
        ("hd", _) => return similar_domains(value, other),
        _ => {}
    }
    let structured = PREFIXES.iter().find_map(|it| Some((*it, value.strip_prefix(it)?)));
    let (prefix, rest) = structured.unwrap_or(("", value));
    let (name, below) = rest.split_at(rest.find(['/', ':']).unwrap_or(rest.len()));
    let is_whole = below.is_empty() && claim != "sub";
    if structured.is_none() && !below.starts_with('/') && !is_whole {
        // In a URL or an opaque subject, the customer can be anywhere.
        return vec![other.into()];
    }
    // In `NAME@ID`, either part can identify the customer, so both differ.
    let (name, id) = match name.split_once('@') {
        Some((name, id)) => (name, format!("@{id}{other}{id}")),
        None => (name, String::new()),
    };
    similar_names(name, other).iter().map(|it| [prefix, it, &id, below].concat()).collect()
}

#[cfg(test)]
mod tests {
    use super::claims_of_other_customers;

    #[test]
    fn another_customer_differs_only_in_the_customers_name() {
        for (claim, value, expected) in [
            ("sub", "repo:shop/api:ref:refs/heads/main", "repo:shop-shop/api:ref:refs/heads/main"),
            ("sub", "repo:shop@1/api@2:pull_request", "repo:shop-shop@1-1/api@2:pull_request"),
            ("sub", "organization:shop:pipeline:api", "organization:shop-shop:pipeline:api"),
            ("sub", "repo:shop", "repo:shop-shop"),
            ("sub", "1234", "-"),
            ("sub", "system:serviceaccount:shop:api", "-"),
            ("sub", "spiffe://example.com/shop", "-"),
            ("repository", "shop/api", "shop-shop/api"),
            ("repository_owner", "shop", "shop-shop"),
            ("email", "ana@example.com", "ana@example.com-example.com"),
            ("hd", "eu.example.com", "eu.example.com-example.com"),
        ] {
            assert_eq!(claims_of_other_customers(claim, value, "-")[0], expected);
        }
    }

    #[test]
    fn each_character_varies_and_so_does_the_user_of_a_public_domain() {
        assert_eq!(claims_of_other_customers("repository", "é~/a", "-")[1..], ["~~/a", "é!/a"]);
        let addresses = claims_of_other_customers("email", "ana@gmail.com", "-");
        assert!(addresses.contains(&"ana-ana@gmail.com".into()));
    }
}
