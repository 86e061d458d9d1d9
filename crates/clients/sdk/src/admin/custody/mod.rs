//! Attested custody: the accept list, and the verification of an HSM's evidence against it.

mod boot;
mod files;
mod list;
mod report;
mod verify;
mod verify_report;

pub use boot::{BootEvent, MeasuredBoot, measure_boot};
use casemate_protocol::messages::{Answer, Ask, Empty};
pub use list::SignedAcceptList;
pub(crate) use list::certificates_in;
pub use report::CustodyReport;
pub(super) use verify::verify_empty_hsm;
pub use verify::{FirstHsm, VerifiedHost, verify_first_hsm};
pub use verify_report::{MemberProof, VerifiedReport};

use super::connection::Admin;
use super::error::AdminError;

impl Admin {
    /// Returns the cluster's current accept list. Needs no login.
    ///
    /// # Errors
    /// If the cluster is not under attested custody.
    pub fn accept_list(&self) -> Result<SignedAcceptList, AdminError> {
        match self.call(Ask::Custody(Empty {}))? {
            Answer::Custody(custody) => SignedAcceptList::decode(&custody.accept_list),
            _ => Err(AdminError::UNEXPECTED),
        }
    }

    /// Replaces the accept list. Members that it lacks keep serving until they are replaced.
    ///
    /// # Errors
    /// If the caller is not an admin, the list is not signed under the cluster's trust anchor, or it does not have the
    /// current list's name and a higher number.
    pub fn set_accept_list(&self, list: &SignedAcceptList) -> Result<(), AdminError> {
        self.call(Ask::SetAcceptList(list.encode())).map(drop)
    }
}
