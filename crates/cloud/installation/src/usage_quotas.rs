//! The installation's quotas on each account's objects and bytes.
//!
//! An upgrade must not start to refuse calls that an earlier release served. So an installation
//! that was created before a quota existed enforces it only if the operator has set a value;
//! exceeding the default is only reported. A local cloud has no defaults.

use casemate_iam::DefaultQuota;

use crate::Backend;

/// By default, one account may use a quarter of the service clusters' capacity.
const OBJECTS_DIVISOR: u64 = 4;
const KIB_PER_SECOND: u32 = 1024;
const STORED_MIB: u32 = 1024;

/// The quotas that apply to an account without values of its own. `None` means no limit.
#[derive(Clone, Copy)]
pub struct UsageQuotas {
    /// How many objects an account may keep in the service clusters.
    pub objects: Option<DefaultQuota>,
    /// How fast an account may write.
    pub kib_per_second: Option<DefaultQuota>,
    /// How large an account's records may be.
    pub stored_mib: Option<DefaultQuota>,
}

impl UsageQuotas {
    /// Returns the configured quotas, with this installation's defaults for those that are not set.
    pub fn of(Backend { config, installation, .. }: &Backend) -> Self {
        let quota = |configured: Option<u32>, value, is_enforced| match configured {
            Some(0) => None,
            Some(value) => Some(DefaultQuota { value, is_enforced: true }),
            None if config.is_dev => None,
            None => Some(DefaultQuota { value, is_enforced }),
        };

        let capacity =
            config.limits.service_cluster_objects * u64::from(config.hsms.service_clusters);
        let share = capacity.div_ceil(OBJECTS_DIVISOR).try_into().unwrap_or(u32::MAX);
        let (limits, credentials) = (&config.limits, &installation.credentials);
        Self {
            objects: quota(limits.objects_per_account, share, credentials.has_usage_quotas()),
            kib_per_second: quota(
                limits.kib_per_second,
                KIB_PER_SECOND,
                credentials.has_usage_quotas(),
            ),
            stored_mib: quota(limits.stored_mib, STORED_MIB, credentials.has_storage_quota()),
        }
    }
}
