//! The operations that list, copy, keep and delete backups. Taking backups is the reconciler's job.

use std::time::Duration;

use casemate_aws_wire::{Output, PageRequest, Region, Result, ids};
use casemate_iam::Call;
use serde_json::json;

use super::access::{
    NO_TAGS, Resource as _, authorize, begin_authorized, commit, modify, owned, scope,
};
use super::input::{self, Describe, Filter, Tag, invalid, require_state, wire_name};
use super::output::{self, Shape};
use super::{CloudHsm, sharing};
use crate::limits::COPIES_PER_REGION;
use crate::model::{Backup, BackupSource, BackupState, regional_scope};

const PENDING_DELETION: Duration = Duration::from_hours(7 * 24);

const FILTERS: &[Filter<Backup>] = &[
    ("backupIds", |backup| backup.id.clone()),
    ("sourceBackupIds", |backup| backup.source.clone().map(|it| it.backup_id).unwrap_or_default()),
    ("clusterIds", |backup| backup.cluster_id.clone()),
    ("states", |backup| wire_name(backup.state)),
    ("neverExpires", |backup| backup.never_expires.to_string()),
];

casemate_aws_wire::input! {
    struct Target {
        backup_id: String,
    }
    struct Attributes {
        backup_id: String,
        never_expires: bool,
    }
    struct CopyToRegion {
        backup_id: String,
        destination_region: String,
        tag_list: Option<Vec<Tag>>,
    }
}

impl CloudHsm {
    pub(super) async fn describe_backups(
        &self,
        call: &Call<'_>,
        request: Describe,
    ) -> Result<Output> {
        authorize(call, call.operation, "*", NO_TAGS, NO_TAGS)?;
        let page = PageRequest::new(request.next_token.as_deref(), request.max_results, 50)?;

        let (shared, own);
        let backups = if request.shared == Some(true) {
            shared = self.shared_backups(call).await?;
            Vec::from_iter(&shared)
        } else {
            own = self.backups.latest(&scope(call)).await?;
            Vec::from_iter(own.records())
        };

        let position = |backup: &&Backup| {
            let ascending = request.sort_ascending == Some(true);
            let rank = if ascending { backup.created.0 } else { i64::MAX - backup.created.0 };
            format!("{rank:020}{}", backup.id)
        };
        let mut backups = request.filter_borrowed(backups, FILTERS)?;
        backups.sort_by_cached_key(position);

        let mut listed = Vec::new();
        for backup in backups.into_iter().skip_while(|backup| position(backup) <= page.after) {
            if listed.len() > page.limit {
                break;
            }
            if request.shared == Some(true) || sharing::is_listed(call, backup)? {
                listed.push(backup);
            }
        }

        let (backups, token) = page.select(listed, position);
        call.reply(&Shape::page(
            "Backups",
            backups.into_iter().map(output::backup).collect(),
            token,
        ))
    }

    pub(super) async fn copy_backup(
        &self,
        call: &Call<'_>,
        request: CopyToRegion,
    ) -> Result<Output> {
        let CopyToRegion { backup_id, destination_region, tag_list } = request;
        let region = Region::new(&destination_region);
        let tags = input::tag_map(tag_list.as_deref())?;

        let mut transaction =
            begin_authorized::<Backup>(&self.database, call, &backup_id, &tags).await?;
        let source: Backup = owned(call, &backup_id, transaction.get(&backup_id).await?, &tags)?;
        if !tags.is_empty() {
            authorize(call, "TagResource", "*", NO_TAGS, &tags)?;
        }

        require_state(&backup_id, source.state, &[BackupState::Ready])?;
        if region == call.region || !self.settings.serves(&region) {
            return Err(invalid("DestinationRegion must be another region of this installation."));
        }

        let there = self.backups.latest(&regional_scope(&source.account, &region)).await?;
        let copies =
            there.records().filter(|it| it.source.is_some() && it.state != BackupState::Deleted);
        input::check_quota(
            "backup copies per account and region",
            copies.count(),
            COPIES_PER_REGION,
        )?;

        let result = Shape::new(json!({
            "SourceRegion": source.region,
            "SourceBackup": source.id,
            "SourceCluster": source.cluster_id,
        }));
        let copy = Backup {
            id: ids::base32("backup-", 11),
            region,
            source: Some(BackupSource {
                region: source.region,
                backup_id,
                copied: call.origin.time.0,
            }),
            tags: if tags.is_empty() { source.tags } else { tags },
            policy: None,
            ..source
        };

        transaction.put(&copy).await?;
        call.record_resource(&Backup::arn(&copy.region, &copy.account, &copy.id));
        let result = result.with("CreateTimestamp", Shape::time(copy.created));
        commit(call, transaction, result.named("DestinationBackup")).await
    }

    pub(super) async fn modify_backup(
        &self,
        call: &Call<'_>,
        request: Attributes,
    ) -> Result<Output> {
        let Attributes { backup_id, never_expires } = request;
        let change = |backup: &mut Backup| backup.never_expires = never_expires;
        self.change_backup(call, &backup_id, BackupState::Ready, change).await
    }

    pub(super) async fn delete_backup(&self, call: &Call<'_>, request: Target) -> Result<Output> {
        let Target { backup_id } = request;
        // A slow clock must not shorten the waiting period.
        let now = call.origin.time.0 + self.probes.clock_lag().await?;
        let change = |backup: &mut Backup| {
            backup.state = BackupState::PendingDeletion;
            backup.delete_at = Some(now + PENDING_DELETION);
        };
        self.change_backup(call, &backup_id, BackupState::Ready, change).await
    }

    pub(super) async fn restore_backup(&self, call: &Call<'_>, request: Target) -> Result<Output> {
        let Target { backup_id } = request;
        let change =
            |backup: &mut Backup| (backup.state, backup.delete_at) = (BackupState::Ready, None);
        self.change_backup(call, &backup_id, BackupState::PendingDeletion, change).await
    }

    async fn change_backup(
        &self,
        call: &Call<'_>,
        backup_id: &str,
        required: BackupState,
        change: impl FnOnce(&mut Backup),
    ) -> Result<Output> {
        let checked = |backup: &mut Backup| {
            require_state(backup_id, backup.state, &[required])?;
            change(backup);
            Ok(output::backup(backup).named("Backup"))
        };
        modify(&self.database, call, backup_id, NO_TAGS, checked).await
    }
}
