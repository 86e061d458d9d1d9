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

/// The value that a customer claim would have for the customer `other`, who can copy every name
/// below their own. Where the name is a part of the value, theirs can also end like the original.
#[must_use]
pub fn claim_of_other_customer(value: &str, other: &str) -> String {
    let structured = PREFIXES.iter().find_map(|it| Some((*it, value.strip_prefix(it)?)));
    let (prefix, rest) = structured.unwrap_or(("", value));
    // In a URL or another structure, the customer can be anywhere.
    let is_path = rest.split_once('/').is_some_and(|(first, _)| !first.contains(':'));
    [prefix, other, if structured.is_some() || is_path { rest } else { "" }].concat()
}

#[cfg(test)]
mod tests {
    use super::claim_of_other_customer;

    #[test]
    fn another_customer_differs_only_in_the_customers_name() {
        for (value, expected) in [
            ("repo:shop/api:ref:refs/heads/main", "repo:xshop/api:ref:refs/heads/main"),
            ("organization:shop:pipeline:api", "organization:xshop:pipeline:api"),
            ("repo:shop", "repo:xshop"),
            ("shop/api", "xshop/api"),
            ("1234", "x"),
            ("ana@example.com", "x"),
            ("system:serviceaccount:shop:api", "x"),
            ("spiffe://example.com/shop", "x"),
        ] {
            assert_eq!(claim_of_other_customer(value, "x"), expected);
        }
    }
}
