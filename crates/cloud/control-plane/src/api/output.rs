//! Converts records to the shapes that the `cloudhsmv2` API returns.

use std::collections::BTreeMap;

use casemate_aws_wire::{Tags, Timestamp, UnixMillis};
use serde::Serialize;
use serde_json::{Value, json};

use super::access::Resource as _;
use super::input::{RetentionPolicy, Tag};
use crate::model::{Backup, Cluster, ClusterState, Hsm};

/// A response tree. Unlike a JSON value, it keeps timestamps apart from numbers, because CBOR
/// encodes them with a tag.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum Shape {
    Plain(Value),
    Time(Timestamp),
    List(Vec<Self>),
    Structure(BTreeMap<String, Self>),
}

impl Shape {
    /// Converts a JSON value, and leaves out the members that are null.
    pub(super) fn new(value: Value) -> Self {
        let Value::Object(members) = value else { return Self::Plain(value) };
        let present = members.into_iter().filter(|(_, value)| !value.is_null());
        Self::Structure(present.map(|(name, value)| (name, Self::new(value))).collect())
    }

    pub(super) fn with(mut self, name: &str, member: impl Into<Option<Self>>) -> Self {
        if let (Self::Structure(members), Some(member)) = (&mut self, member.into()) {
            members.insert(name.into(), member);
        }
        self
    }

    /// Wraps this shape in a structure, as its only member `name`.
    pub(super) fn named(self, name: &str) -> Self {
        Self::new(json!({})).with(name, self)
    }

    pub(super) fn time(millis: UnixMillis) -> Self {
        Self::Time(Timestamp(millis))
    }

    pub(super) fn page(name: &str, items: Vec<Self>, token: Option<String>) -> Self {
        Self::new(json!({ "NextToken": token })).with(name, Self::List(items))
    }
}

/// `None` if there are no tags, because the API's model allows no empty list here.
fn tag_list(tags: &Tags) -> Option<Vec<Tag>> {
    let list = tags.clone().into_iter().map(|(key, value)| Tag { key, value });
    (!tags.is_empty()).then(|| list.collect())
}

fn state_message(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| format!("{text:.300}").replace('\n', " "))
}

pub(super) fn cluster(cluster: &Cluster) -> Shape {
    let mut certificates = cluster.certificates.clone();
    certificates.cluster_csr.take_if(|_| cluster.state != ClusterState::Uninitialized);
    Shape::new(json!({
        "BackupPolicy": "DEFAULT",
        "BackupRetentionPolicy": RetentionPolicy::new(cluster.retention_days),
        "Certificates": certificates,
        "ClusterId": cluster.id,
        "HsmType": cluster.hsm_type,
        "Mode": cluster.mode,
        "NetworkType": "IPV4",
        "SecurityGroup": cluster.security_group,
        "SourceBackupId": cluster.source_backup,
        "State": cluster.state,
        "StateMessage": state_message(&cluster.state_message),
        "SubnetMapping": cluster.subnets,
        "TagList": tag_list(&cluster.tags),
        "VpcId": cluster.vpc_id,
    }))
    .with("CreateTimestamp", Shape::time(cluster.created))
    .with("Hsms", Shape::List(cluster.hsms.iter().map(|member| hsm(cluster, member)).collect()))
}

pub(super) fn hsm(cluster: &Cluster, hsm: &Hsm) -> Shape {
    Shape::new(json!({
        "AvailabilityZone": hsm.zone,
        "ClusterId": cluster.id,
        "EniId": hsm.interface_id(),
        "EniIp": hsm.eni_ip,
        "HsmId": hsm.id,
        "HsmType": cluster.hsm_type,
        "State": hsm.state,
        "StateMessage": state_message(&hsm.state_message),
        "SubnetId": hsm.subnet_id,
    }))
}

pub(super) fn backup(backup: &Backup) -> Shape {
    let source = backup.source.as_ref();
    Shape::new(json!({
        "BackupArn": Backup::arn(&backup.region, &backup.account, &backup.id),
        "BackupId": backup.id,
        "BackupState": backup.state,
        "ClusterId": backup.cluster_id,
        "HsmType": backup.hsm_type,
        "Mode": backup.mode,
        "NeverExpires": backup.never_expires,
        "SourceBackup": source.map(|source| &source.backup_id),
        "SourceCluster": source.map(|_| &backup.cluster_id),
        "SourceRegion": source.map(|source| &source.region),
        "TagList": tag_list(&backup.tags),
    }))
    .with("CreateTimestamp", Shape::time(backup.created))
    .with("CopyTimestamp", source.map(|source| Shape::time(source.copied)))
    .with("DeleteTimestamp", backup.delete_at.map(Shape::time))
}
