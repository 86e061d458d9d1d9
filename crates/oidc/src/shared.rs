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

/// A different name that begins and ends like `name`, so that any `*` in or beside that matches it.
fn similar_name(name: &str, other: &str) -> String {
    [name, other, name].concat()
}

/// The same for a domain. The result is no subdomain of it, nor of the domain that its owner registered.
fn similar_domain(domain: &str, other: &str) -> String {
    let start = domain.rmatch_indices('.').nth(1).map_or(0, |(dot, _)| dot + 1);
    [domain, other, &domain[start..]].concat()
}

/// The value that the customer claim `claim` would have for another customer, who imitates `value`
/// as closely as an issuer allows. `other` is the text in which their name differs.
#[must_use]
pub fn claim_of_other_customer(claim: &str, value: &str, other: &str) -> String {
    match (claim, value.rsplit_once('@')) {
        ("email", Some((user, host))) => return format!("{user}@{}", similar_domain(host, other)),
        ("hd", _) => return similar_domain(value, other),
        _ => {}
    }
    let structured = PREFIXES.iter().find_map(|it| Some((*it, value.strip_prefix(it)?)));
    let (prefix, rest) = structured.unwrap_or(("", value));
    let (name, below) = rest.split_at(rest.find(['/', ':']).unwrap_or(rest.len()));
    let is_whole = below.is_empty() && claim != "sub";
    if structured.is_none() && !below.starts_with('/') && !is_whole {
        // In a URL or an opaque subject, the customer can be anywhere.
        return other.into();
    }
    // In `NAME@ID`, either part can identify the customer.
    let parts: Vec<_> = name.split('@').map(|part| similar_name(part, other)).collect();
    [prefix, &parts.join("@"), below].concat()
}

#[cfg(test)]
mod tests {
    use super::claim_of_other_customer;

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
            assert_eq!(claim_of_other_customer(claim, value, "-"), expected);
        }
    }
}
