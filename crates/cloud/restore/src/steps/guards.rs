//! The checks with which a restore refuses to replace an installation or its HSMs.

use std::path::Path;

use casemate_control_plane::driver::{Driver as _, ProcessDriver};
use casemate_control_plane::pool::Hosts;
use casemate_control_plane::{CredentialsFile, HostingConfig};
use casemate_database::{Database, Error as DatabaseError};
use casemate_installation::config::{Config, DriverKind};
use casemate_installation::error::Result;
use casemate_restore_rules::restore::{Scope, refusal_reason};
use tokio::runtime::Runtime;

/// Fails if a staging copy would be restored over a real installation, or the other way round.
pub(super) fn check_scope(scope: Scope, config: &Config) -> Result<()> {
    match (scope, config.is_copy) {
        (Scope::Copy, false) if CredentialsFile::exists(&config.hsms) => {
            Err("this configuration has an installation: give the copy its own".into())
        }
        (Scope::Copy, false) => config.check_copy(),
        (Scope::Copy, true) | (_, false) => Ok(()),
        (_, true) => Err("`hsms.directory` holds a staging copy: empty it, or run \
            `casemate-cloud restore copy`"
            .into()),
    }
}

/// Fails if HSM daemons exist although the restore creates its own, or if none exists although it
/// is meant to keep them. For a pool, `downloads` must hold the credentials.
pub(super) fn check_hsms(
    scope: Scope,
    config: &Config,
    runtime: &Runtime,
    downloads: &Path,
) -> Result<()> {
    if scope != Scope::KeepHsms && ProcessDriver::count_orphans(&config.hsms) > 0 {
        return Err(
            "HSMs whose directories were deleted are still running, and hold their addresses: \
            stop the front end, and run `casemate-cloud installation stop-hsms`"
                .into(),
        );
    }

    let database = match runtime.block_on(Database::open(&config.prepare_database_url()?)) {
        // An interrupted restore has passed this check, and may have started daemons since.
        Err(DatabaseError::ImportUnfinished(_)) => return Ok(()),
        opened => opened?,
    };

    let daemons = match config.driver {
        DriverKind::Process | DriverKind::Netns => ProcessDriver::new(&config.hsms)?.list()?,
        DriverKind::Pool => {
            let downloaded = HostingConfig::new(downloads, config.hsms.network);
            Hosts::new(config.pool()?, &downloaded)?.daemons()
        }
        DriverKind::Kubernetes => {
            let handle = runtime.handle().clone();
            config.kubernetes()?.into_driver(database, handle)?.list()?
        }
    };

    let refusal = refusal_reason(scope, daemons.first().map(String::as_str));
    refusal.map_or(Ok(()), |reason| Err(reason.into()))
}
