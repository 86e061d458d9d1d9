//! Maps the cloud's errors to exit codes.

use casemate_control_plane::HostingError;
use casemate_database::Error as DatabaseError;
use casemate_service::{Cause, causes};
pub use casemate_service::{Context, Error, Exit, Result, reword};

/// Returns the exit code for `error`. The outermost cause that implies a code decides.
pub fn exit_of(error: &Error) -> Exit {
    let own_exit = |cause| Exit::given_to(cause).or_else(|| as_database(cause).map(database_exit));
    causes(error).find_map(own_exit).unwrap_or(Exit::Failed)
}

/// Returns the database error among the causes of `error`, if there is one.
pub fn database_cause(error: &Error) -> Option<&DatabaseError> {
    causes(error).find_map(as_database)
}

/// Returns `cause` as a database error. `HostingError::Database` needs its own case, because it is
/// transparent: the error that it wraps does not appear in the chain of causes.
fn as_database(cause: &Cause) -> Option<&DatabaseError> {
    match cause.downcast_ref() {
        Some(HostingError::Database(error)) => Some(error),
        _ => cause.downcast_ref(),
    }
}

fn database_exit(error: &DatabaseError) -> Exit {
    match error {
        DatabaseError::UnknownEngine
        | DatabaseError::Url(_)
        | DatabaseError::ImportUnfinished(_) => Exit::Configuration,
        _ if error.is_corrupt() => Exit::Corrupt,
        DatabaseError::NewerSchema(..) => Exit::NewerVersion,
        _ => Exit::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_failure_keeps_its_exit_code_under_any_context() {
        let direct = Error::from(DatabaseError::UnknownEngine);
        let wrapped = Error::from(HostingError::Database(DatabaseError::UnknownEngine));
        for error in [direct, wrapped] {
            let error = Err::<(), _>(error).context("inner").context("outer").unwrap_err();
            assert_eq!(exit_of(&error), Exit::Configuration);
            assert!(matches!(database_cause(&error), Some(DatabaseError::UnknownEngine)));
            assert_eq!(exit_of(&Exit::InUse.because(error)), Exit::InUse);
        }
    }
}
