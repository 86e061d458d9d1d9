//! The tables whose records count against an account's stored bytes.

use casemate_database::{Owned, Record as _};

use crate::model::{Backup, Cluster};
use crate::network::{NetworkInterface, SecurityGroup, Subnet, Vpc};

/// The control plane's tables that count against an account's stored bytes. The contents of backups
/// are not records, so they are not counted here.
pub const OWNED_TABLES: &[Owned] = &[
    Owned::by_scope(Cluster::TABLE),
    Owned::by_scope(Backup::TABLE),
    Owned::by_scope(Vpc::TABLE),
    Owned::by_scope(Subnet::TABLE),
    Owned::by_scope(SecurityGroup::TABLE),
    Owned::by_scope(NetworkInterface::TABLE),
];
