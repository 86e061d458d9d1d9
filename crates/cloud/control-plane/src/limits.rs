//! The fixed limits of the CloudHSM and EC2 APIs. `docs/reference/limits.md` is generated from
//! this file.

/// HSMs per cluster.
pub(crate) const HSMS_PER_CLUSTER: usize = 28;
/// Backup copies per account and region.
pub(crate) const COPIES_PER_REGION: usize = 2000;
/// Characters of a backup's policy.
pub(crate) const BACKUP_POLICY_SIZE: usize = 20_000;
/// Subnets per VPC.
pub(crate) const SUBNETS_PER_VPC: usize = 200;
/// Security groups per account and region.
pub(crate) const GROUPS_PER_REGION: usize = 500;
/// Network interfaces per account and region.
pub(crate) const INTERFACES_PER_REGION: usize = 1000;
/// Security groups per network interface.
pub(crate) const GROUPS_PER_INTERFACE: usize = 5;
/// Rules per security group and direction.
pub(crate) const RULES_PER_DIRECTION: usize = 60;
/// Bytes in the tags of all rules of one security group.
pub(crate) const RULE_TAG_BYTES_PER_GROUP: usize = 32 * 1024;
/// Bytes of the resources that one EC2 `CreateTags` or `DeleteTags` call changes, before and after
/// added up.
pub(crate) const TAGGED_BYTES: usize = 2 * 1024 * 1024;
/// Members that one EC2 `Describe` call examines, with long texts counting more. A page of large
/// resources has fewer than `MaxResults`, or none, and a `NextToken`.
pub(crate) const DESCRIBED_MEMBERS: usize = 20_000;
