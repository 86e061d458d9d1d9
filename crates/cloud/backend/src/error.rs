//! The exit codes of the cloud's failures.

use casemate_control_plane::HostingError;
use casemate_database::Error as DatabaseError;
pub use casemate_service::{Context, Error, Exit, Result};

/// The code with which the process exits after `error`.
pub fn exit_of(error: &Error) -> Exit {
    let database = match error.downcast_ref() {
        Some(HostingError::Database(error)) => Some(error),
        _ => error.downcast_ref(),
    };
    match database {
        Some(
            DatabaseError::UnknownEngine
            | DatabaseError::Url(_)
            | DatabaseError::ImportUnfinished(_),
        ) => Exit::Configuration,
        Some(error) if error.is_corrupt() => Exit::Corrupt,
        Some(DatabaseError::NewerSchema(..)) => Exit::NewerVersion,
        _ => Exit::of(error),
    }
}
