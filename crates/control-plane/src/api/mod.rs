//! The `cloudhsmv2` API. Calls validate, write desired state and return; none waits for an HSM.

mod access;
mod backups;
mod clusters;
mod health;
mod hsms;
mod initialize;
mod input;
mod output;
mod probes;
mod sharing;
mod tags;

use std::sync::Arc;

use casemate_aws_wire::{Error, Protocol};
use casemate_database::{Database, Sorted, Views};
use casemate_iam::{Call, Reply, Service, ServiceInfo};

use self::probes::Probes;
use crate::driver::Driver;
use crate::installation::Installation;
use crate::model::Backup;
use crate::settings::ApiSettings;

const SCOPES_CACHED: usize = 10_000;

/// Serves the `cloudhsmv2` API.
pub struct CloudHsm {
    database: Database,
    settings: ApiSettings,
    driver: Arc<dyn Driver>,
    probes: Probes,
    backups: Views<Sorted<Backup>>,
}

impl CloudHsm {
    /// The database must have [`crate::model::SCHEMA`].
    #[must_use]
    pub fn new(database: Database, settings: ApiSettings, installation: Arc<Installation>) -> Self {
        Self {
            backups: Views::new(&database, SCOPES_CACHED),
            database,
            settings,
            driver: Arc::clone(&installation.site.driver),
            probes: Probes::new(installation),
        }
    }
}

impl Service for CloudHsm {
    fn info(&self) -> &'static ServiceInfo {
        &ServiceInfo {
            name: "cloudhsm",
            protocol: Protocol::Json,
            target: "BaldrApiService",
            message_member: "Message",
            error_codes: &[
                ("InternalFailure", "CloudHsmInternalFailureException"),
                ("InvalidMarkerException", "CloudHsmInvalidRequestException"),
                ("LimitExceededException", "CloudHsmResourceLimitExceededException"),
                ("TagException", "CloudHsmTagException"),
            ],
        }
    }

    fn call<'a>(&'a self, call: &'a Call<'a>) -> Reply<'a> {
        match call.operation {
            "CreateCluster" => Box::pin(self.create_cluster(call)),
            "DescribeClusters" => Box::pin(self.describe_clusters(call)),
            "ModifyCluster" => Box::pin(self.modify_cluster(call)),
            "DeleteCluster" => Box::pin(self.delete_cluster(call)),
            "InitializeCluster" => Box::pin(self.initialize_cluster(call)),
            "CreateHsm" => Box::pin(self.create_hsm(call)),
            "DeleteHsm" => Box::pin(self.delete_hsm(call)),
            "DescribeBackups" => Box::pin(self.describe_backups(call)),
            "CopyBackupToRegion" => Box::pin(self.copy_backup(call)),
            "ModifyBackupAttributes" => Box::pin(self.modify_backup(call)),
            "DeleteBackup" => Box::pin(self.delete_backup(call)),
            "RestoreBackup" => Box::pin(self.restore_backup(call)),
            "TagResource" => Box::pin(self.tag_resource(call)),
            "UntagResource" => Box::pin(self.untag_resource(call)),
            "ListTags" => Box::pin(self.list_tags(call)),
            "PutResourcePolicy" => Box::pin(self.put_resource_policy(call)),
            "GetResourcePolicy" => Box::pin(self.get_resource_policy(call)),
            "DeleteResourcePolicy" => Box::pin(self.delete_resource_policy(call)),
            "DescribeClusterHealth" if call.origin.console => Box::pin(self.describe_health(call)),
            other => Box::pin(std::future::ready(Err(Error::unknown_operation(other)))),
        }
    }
}
