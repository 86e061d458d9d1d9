//! The list of clusters, and the form that creates a cluster, either empty or from a backup.

use std::collections::BTreeMap;

use askama::Template;
use casemate_aws_wire::{Error, Result};
use serde::Deserialize;
use serde_json::json;

use super::advice::Advice;
use super::content::Content;
use crate::action::{Action, unknown_action};
use crate::context::{CLOUDHSM, Context, EC2, Pager};
use crate::format::{self, State, Time};

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Cluster {
    pub(super) cluster_id: String,
    pub(super) state: State,
    pub(super) state_message: Option<String>,
    pub(super) mode: String,
    pub(super) hsm_type: String,
    pub(super) vpc_id: String,
    pub(super) security_group: String,
    pub(super) source_backup_id: Option<String>,
    pub(super) create_timestamp: Time,
    pub(super) backup_retention_policy: Retention,
    pub(super) subnet_mapping: BTreeMap<String, String>,
    pub(super) certificates: Certificates,
    pub(super) hsms: Vec<Hsm>,
    #[serde(default)]
    pub(super) tag_list: Vec<Tag>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Hsm {
    pub(super) hsm_id: String,
    pub(super) availability_zone: String,
    pub(super) eni_ip: String,
    pub(super) state: State,
    pub(super) state_message: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Retention {
    pub(super) value: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Certificates {
    pub(super) cluster_csr: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Tag {
    pub(super) key: String,
    pub(super) value: String,
}

impl Cluster {
    /// The value of the cluster's `Name` tag, unless it is missing or empty.
    pub(super) fn name(&self) -> Option<&str> {
        let tag = self.tag_list.iter().find(|tag| tag.key == "Name" && !tag.value.is_empty());
        tag.map(|tag| tag.value.as_str())
    }

    pub(super) fn title(&self) -> &str {
        self.name().unwrap_or(&self.cluster_id)
    }

    /// The cluster's name and id.
    pub(super) fn full_name(&self) -> String {
        format::named(self.name(), &self.cluster_id)
    }

    /// The steps that the cluster and its HSMs wait for.
    pub(super) fn advice(&self) -> Vec<Advice<'_>> {
        let messages = self.hsms.iter().map(|hsm| &hsm.state_message).chain([&self.state_message]);
        let mut all = Vec::new();
        for advice in messages.flatten().filter_map(|it| Advice::parse(it)) {
            if !all.contains(&advice) {
                all.push(advice);
            }
        }
        all
    }

    pub(super) fn mode_label(&self) -> &'static str {
        if self.mode == "FIPS" { "FIPS" } else { "Non-FIPS" }
    }

    pub(super) fn active_hsms(&self) -> usize {
        self.hsms.iter().filter(|hsm| hsm.state.is("ACTIVE")).count()
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Clusters {
    pub(super) clusters: Vec<Cluster>,
    pub(super) next_token: Option<String>,
}

#[derive(Template)]
#[template(path = "clusters.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    clusters: Vec<Cluster>,
    pager: Pager,
}

/// Every cluster that is in one of `states`.
pub(super) async fn in_states(cx: &Context<'_>, states: &[&str]) -> Result<Vec<Cluster>> {
    let (mut clusters, mut token) = (Vec::new(), None);
    loop {
        let input = json!({ "Filters": { "states": states }, "NextToken": token });
        let page: Clusters = cx.call(CLOUDHSM, "DescribeClusters", input).await?;
        clusters.extend(page.clusters);
        token = page.next_token;
        if token.is_none() {
            return Ok(clusters);
        }
    }
}

/// The cluster `id`, unless it is unknown or the principal may not describe it.
pub(super) async fn find(cx: &Context<'_>, id: &str) -> Option<Cluster> {
    let input = json!({ "Filters": { "clusterIds": [id] } });
    cx.call::<Clusters>(CLOUDHSM, "DescribeClusters", input).await.ok()?.clusters.pop()
}

/// The name and id of the cluster `id`.
pub(super) async fn name(cx: &Context<'_>, id: &str) -> String {
    find(cx, id).await.map_or_else(|| id.into(), |it| it.full_name())
}

pub(super) async fn list(cx: &Context<'_>) -> Result<Content> {
    let input = json!({ "NextToken": cx.marker() });
    let Clusters { clusters, next_token } = cx.call(CLOUDHSM, "DescribeClusters", input).await?;
    Content::new("Clusters", &List { cx, clusters, pager: cx.pager(next_token.as_deref()) })
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Subnets {
    subnet_set: Vec<Subnet>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Subnet {
    subnet_id: String,
    vpc_id: String,
    cidr_block: String,
    availability_zone: String,
    default_for_az: bool,
}

#[derive(Template)]
#[template(path = "cluster_new.html")]
struct Form<'a> {
    cx: &'a Context<'a>,
    backup: Option<&'a str>,
    subnets: Vec<Subnet>,
}

impl Form<'_> {
    fn is_chosen(&self, subnet: &Subnet) -> bool {
        let chosen = self.cx.form.all("subnet").contains(&subnet.subnet_id.as_str());
        if self.cx.is_post { chosen } else { subnet.default_for_az }
    }
}

pub(super) async fn form(cx: &Context<'_>) -> Result<Content> {
    let Subnets { subnet_set: mut subnets } = cx.call(EC2, "DescribeSubnets", json!({})).await?;
    subnets.sort_by_key(|it| (!it.default_for_az, it.vpc_id.clone(), it.availability_zone.clone()));
    let backup = cx.query.optional("backup");
    let title = if backup.is_some() { "Restore a backup" } else { "Create a cluster" };
    Content::new(title, &Form { cx, backup, subnets })
}

pub(super) fn action(cx: &Context<'_>) -> Result<Action> {
    let form = cx.form;
    match form.text("action") {
        "create-vpc" => Ok(Action::new(EC2, "CreateDefaultVpc", json!({}))),
        "create" if form.all("subnet").is_empty() => {
            Err(Error::validation("Choose at least one subnet."))
        }
        "create" => {
            let custody = form.optional("custody").filter(|custody| *custody != "managed");
            let tags = [("Name", form.optional("name")), ("casemate:custody", custody)];
            let tags = tags.into_iter().filter(|(_, value)| value.is_some());
            let tags: Vec<_> =
                tags.map(|(key, value)| json!({ "Key": key, "Value": value })).collect();

            let input = json!({
                "HsmType": "hsm2m.medium",
                "Mode": form.optional("mode"),
                "SubnetIds": form.all("subnet"),
                "SourceBackupId": cx.query.optional("backup"),
                "BackupRetentionPolicy": { "Type": "DAYS", "Value": form.days()?.to_string() },
                "TagList": (!tags.is_empty()).then_some(tags),
            });
            let action = Action::new(CLOUDHSM, "CreateCluster", input);
            Ok(action.open_created("clusters", "/Cluster/ClusterId"))
        }
        _ => Err(unknown_action()),
    }
}
