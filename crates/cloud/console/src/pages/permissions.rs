//! Collects the policies that apply to a user or a role: its own policies, those of its groups, and
//! its permissions boundary.

use casemate_aws_wire::Error;
use casemate_iam::policy::PolicyKind;
use serde_json::{Value, json};

use super::documents;
use super::identities::Identity;
use super::members::items;
use crate::context::{Context, IAM, Pager};

/// The number of policies on one page. Reading a policy takes up to two calls, and a page must stay
/// within the account's rate limit.
const PAGE_POLICIES: usize = 20;

/// A failed call, and the permission that it needs.
pub(super) struct Unread {
    pub(super) error: Error,
    pub(super) permission: String,
}

type Read<T> = Result<T, Unread>;

/// A user, group or role that has policies. `kind` is `User`, `Group` or `Role`, as in the names of
/// IAM's operations.
#[derive(Clone)]
struct Holder {
    kind: &'static str,
    name: String,
}

/// Where a policy comes from.
enum Source {
    /// An inline policy, with its name.
    Inline(Holder, String),
    /// An attached managed policy, with its ARN.
    Attached(Holder, String),
    /// The permissions boundary, with its ARN.
    Boundary(String),
}

pub(super) struct Entry {
    source: Source,
    pub(super) document: Read<Value>,
}

pub(super) struct Permissions {
    pub(super) policies: Vec<Entry>,
    /// The failed calls because of which `policies` may be incomplete.
    pub(super) unlisted: Vec<Unread>,
    pub(super) pager: Pager,
}

async fn call(cx: &Context<'_>, operation: &str, input: Value) -> Read<Value> {
    let reply = cx.call(IAM, operation, input).await;
    reply.map_err(|error| Unread { error, permission: format!("iam:{operation}") })
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().into()
}

impl Holder {
    fn input(&self) -> Value {
        json!({ format!("{}Name", self.kind): self.name })
    }

    /// Calls a list operation and collects the items of `member` from all its pages. A failure ends
    /// the list early and is added to `unlisted`.
    async fn list(
        &self,
        cx: &Context<'_>,
        (operation, member): (&str, &str),
        unlisted: &mut Vec<Unread>,
    ) -> Vec<Value> {
        let (mut input, mut all) = (self.input(), Vec::new());
        loop {
            match call(cx, operation, input.clone()).await {
                Ok(page) => {
                    all.extend_from_slice(items(&page[member]));
                    input["Marker"] = page["Marker"].clone();
                    if page["Marker"].is_null() {
                        return all;
                    }
                }
                Err(failure) => {
                    if unlisted.iter().all(|it| it.permission != failure.permission) {
                        unlisted.push(failure);
                    }
                    return all;
                }
            }
        }
    }

    async fn sources(&self, cx: &Context<'_>, unlisted: &mut Vec<Unread>) -> Vec<Source> {
        let [attached, inline] =
            ["Attached", ""].map(|it| format!("List{it}{}Policies", self.kind));
        let attached = self.list(cx, (&attached, "AttachedPolicies"), unlisted).await;
        let inline = self.list(cx, (&inline, "PolicyNames"), unlisted).await;
        let attached =
            attached.iter().map(|it| Source::Attached(self.clone(), text(&it["PolicyArn"])));
        attached.chain(inline.iter().map(|it| Source::Inline(self.clone(), text(it)))).collect()
    }
}

impl Source {
    async fn document(&self, cx: &Context<'_>) -> Read<Value> {
        let encoded = match self {
            Self::Inline(holder, name) => {
                let mut input = holder.input();
                input["PolicyName"] = name.as_str().into();
                text(
                    &call(cx, &format!("Get{}Policy", holder.kind), input).await?["PolicyDocument"],
                )
            }
            Self::Attached(_, arn) | Self::Boundary(arn) => {
                let policy = call(cx, "GetPolicy", json!({ "PolicyArn": arn })).await?;
                let input =
                    json!({ "PolicyArn": arn, "VersionId": policy["Policy"]["DefaultVersionId"] });
                text(&call(cx, "GetPolicyVersion", input).await?["PolicyVersion"]["Document"])
            }
        };
        Ok(documents::decode(&encoded))
    }
}

impl Entry {
    pub(super) fn arn(&self) -> Option<&str> {
        match &self.source {
            Source::Inline(..) => None,
            Source::Attached(_, arn) | Source::Boundary(arn) => Some(arn),
        }
    }

    pub(super) fn name(&self) -> &str {
        let (Source::Inline(_, name) | Source::Attached(_, name) | Source::Boundary(name)) =
            &self.source;
        name.rsplit('/').next().unwrap_or(name)
    }

    /// Describes how the policy applies to the identity, such as "Attached, through the group X".
    pub(super) fn origin(&self) -> String {
        let (kind, holder) = match &self.source {
            Source::Inline(holder, _) => ("Inline", holder),
            Source::Attached(holder, _) => ("Attached", holder),
            Source::Boundary(_) => return "Permissions boundary, which only limits".into(),
        };
        match holder.kind {
            "Group" => format!("{kind}, through the group {}", holder.name),
            _ => kind.into(),
        }
    }

    pub(super) fn warnings(&self, cx: &Context<'_>) -> Vec<String> {
        self.document
            .iter()
            .flat_map(|it| documents::warnings(it, PolicyKind::Identity, cx.action_scopes(), None))
            .collect()
    }
}

impl Permissions {
    /// Lists an identity's policies, and reads the documents of those on the requested page. `kind`
    /// is `User` or `Role`, and `described` is the result of `GetUser` or `GetRole`.
    pub(super) async fn read(
        cx: &Context<'_>,
        (kind, name): (&'static str, &str),
        described: Result<&Identity, &Error>,
    ) -> Self {
        let (own, mut sources, mut unlisted) =
            (Holder { kind, name: name.into() }, Vec::new(), Vec::new());
        match described {
            Ok(identity) => {
                sources.extend(identity.boundary().map(|arn| Source::Boundary(arn.into())));
            }
            Err(error) => {
                let permission = format!("iam:Get{kind}");
                unlisted.push(Unread { error: error.clone(), permission });
            }
        }

        sources.extend(own.sources(cx, &mut unlisted).await);
        if kind == "User" {
            for group in own.list(cx, ("ListGroupsForUser", "Groups"), &mut unlisted).await {
                let group = Holder { kind: "Group", name: text(&group["GroupName"]) };
                sources.extend(group.sources(cx, &mut unlisted).await);
            }
        }

        let start = cx.marker().and_then(|it| it.parse().ok()).filter(|it| *it < sources.len());
        let start = start.unwrap_or(0);
        let next = Some(start + PAGE_POLICIES).filter(|end| *end < sources.len());

        let mut policies = Vec::new();
        for source in sources.into_iter().skip(start).take(PAGE_POLICIES) {
            policies.push(Entry { document: source.document(cx).await, source });
        }
        Self { policies, unlisted, pager: cx.pager(next.map(|it| it.to_string()).as_deref()) }
    }
}
