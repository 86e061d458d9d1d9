//! The permission table: which role may perform which action.
//!
//! Each request maps to an [`Action`] and each login has a role. Only this file relates the two, so an auditor reads
//! one table, and a new role or action does not compile until its cells are filled in. The table is consulted before a
//! request is handled, and again by `apply` with the author's role at that log index. It depends on neither time nor
//! state. Object ownership and attributes are checked afterwards.
//!
//! Source: ISO/IEC 19790:2012 §7.4 (roles, services, and authentication), adopted by FIPS 140-3.

use casemate_protocol::messages::{Ask, QuorumAsk, QuorumRequest, RenewCertificate};
use casemate_protocol::{Error, Role};

/// The caller's role: a column of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(strum::VariantArray))]
pub enum Asker {
    /// An unauthenticated connection. It has a column too, so that no access is granted outside the table.
    Nobody,
    /// The only user of a new cluster, until activation sets its password.
    UnactivatedAdmin,
    /// Manages users, quorums and policy, and never uses a key (separation of duties). Also called CO.
    Admin,
    /// Generates and uses keys. Also called CU.
    CryptoUser,
    /// Copies and backs up sealed state without being able to decrypt it, for a provider or a scheduled job. Also
    /// called AU.
    ApplianceUser,
    /// Only reads the audit logs.
    Auditor,
}

impl From<Option<Role>> for Asker {
    fn from(role: Option<Role>) -> Self {
        match role {
            None => Self::Nobody,
            Some(Role::UnactivatedAdmin) => Self::UnactivatedAdmin,
            Some(Role::Admin) => Self::Admin,
            Some(Role::CryptoUser) => Self::CryptoUser,
            Some(Role::ApplianceUser) => Self::ApplianceUser,
            Some(Role::Auditor) => Self::Auditor,
        }
    }
}

/// What a request does: a row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(strum::VariantArray))]
pub enum Action {
    /// Add and remove HSMs.
    ManageHsms,
    /// Change the cluster's settings.
    ManageSettings,
    /// Change the policy for client certificates.
    ManageMtls,
    /// Erase the cluster.
    Zeroize,
    /// Get a signed statement of a key's origin.
    AttestKeys,
    /// Copy keys to and from a clone.
    ReplicateKeys,
    /// Read the status, the settings and the cluster's CSR; ping an HSM.
    ReadStatus,
    /// Submit the cluster certificate.
    Initialize,
    /// Set the first admin's password.
    Activate,
    /// Log in, by password or ticket.
    LogIn,
    /// Log out.
    LogOut,
    /// List the users.
    ListUsers,
    /// Create, restrict and delete users, and set the passwords of others.
    ManageUsers,
    /// Re-authenticate with one's own password.
    ConfirmPassword,
    /// Change one's own password.
    ChangeOwnPassword,
    /// Set quorum values, and delete the tokens of other users.
    ManageQuorum,
    /// Generate and list quorum tokens, and register one's own public keys.
    UseQuorum,
    /// Search for objects, and read their non-sensitive attributes.
    ReadObjects,
    /// Create, modify and destroy objects.
    ManageObjects,
    /// Mark a key as trusted for wrapping (`CKA_TRUSTED`).
    TrustKeys,
    /// Use keys: sign, decrypt, wrap, derive and the like.
    UseKeys,
    /// Get random bytes.
    Random,
    /// Copy sealed state to another module, or into a backup.
    CloneSealedState,
    /// Back up one HSM's replica, authorized by the customer's signature, when nobody can log in because the majority
    /// is lost.
    RescueSealedState,
    /// Set the backup recipients, with the customer's signature.
    NameRecipients,
    /// Renew the cluster certificate, with the customer's signature.
    RenewCertificate,
    /// Replace the customer CA, with the customer's signature.
    ReplaceTrustAnchor,
    /// Read the audit logs: who changed what, and who used which key. Challenge the HSMs of an attested cluster.
    ReadAuditLog,
}

const YES: bool = true;
const NO: bool = false;

#[rustfmt::skip]
const fn row(action: Action) -> [bool; 6] {
    match action {
        //                           nobody unactivated admin crypto appliance auditor
        Action::ManageHsms        => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::ManageSettings    => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::ManageMtls        => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::Zeroize           => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::AttestKeys        => [NO,   NO,         YES,  YES,   NO,       NO ],
        Action::ReplicateKeys     => [NO,   NO,         YES,  YES,   NO,       NO ],
        Action::ReadStatus        => [YES,  YES,        YES,  YES,   YES,      YES],
        Action::Initialize        => [YES,  NO,         NO,   NO,    NO,       NO ],
        Action::Activate          => [YES,  NO,         NO,   NO,    NO,       NO ],
        Action::LogIn             => [YES,  NO,         YES,  YES,   YES,      YES],
        Action::LogOut            => [NO,   NO,         YES,  YES,   YES,      YES],
        Action::ListUsers         => [YES,  NO,         YES,  YES,   YES,      NO ],
        Action::ManageUsers       => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::ConfirmPassword   => [NO,   NO,         YES,  YES,   YES,      YES],
        Action::ChangeOwnPassword => [NO,   NO,         YES,  YES,   YES,      YES],
        Action::ManageQuorum      => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::UseQuorum         => [NO,   NO,         YES,  YES,   NO,       NO ],
        Action::ReadObjects       => [YES,  NO,         YES,  YES,   NO,       NO ],
        Action::ManageObjects     => [NO,   NO,         NO,   YES,   NO,       NO ],
        Action::TrustKeys         => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::UseKeys           => [NO,   NO,         NO,   YES,   NO,       NO ],
        Action::Random            => [YES,  YES,        YES,  YES,   YES,      YES],
        Action::CloneSealedState  => [NO,   NO,         YES,  NO,    YES,      NO ],
        Action::RescueSealedState => [YES,  NO,         YES,  YES,   YES,      NO ],
        Action::NameRecipients    => [NO,   NO,         YES,  NO,    NO,       NO ],
        Action::RenewCertificate  => [YES,  NO,         YES,  YES,   YES,      NO ],
        Action::ReplaceTrustAnchor => [NO,  NO,         YES,  NO,    NO,       NO ],
        Action::ReadAuditLog      => [NO,   NO,         YES,  NO,    NO,       YES],
    }
}

/// Proof that the table was consulted: only [`permits`] constructs one.
#[derive(Debug, PartialEq, Eq)]
pub struct Permit(Action);

impl Permit {
    /// Returns the permitted action.
    #[must_use]
    pub const fn action(&self) -> Action {
        self.0
    }
}

/// Returns a [`Permit`] if the table lets `asker` do `action`. Costs nanoseconds, allocates nothing,
/// takes no lock.
///
/// # Errors
/// [`Error::LogInRequired`] if nobody is logged in, else [`Error::RoleRefused`].
pub const fn permits(asker: Asker, action: Action) -> Result<Permit, Error> {
    let [nobody, unactivated_admin, admin, crypto_user, appliance_user, auditor] = row(action);
    let allowed = match asker {
        Asker::Nobody => nobody,
        Asker::UnactivatedAdmin => unactivated_admin,
        Asker::Admin => admin,
        Asker::CryptoUser => crypto_user,
        Asker::ApplianceUser => appliance_user,
        Asker::Auditor => auditor,
    };

    match (allowed, asker) {
        (true, _) => Ok(Permit(action)),
        (false, Asker::Nobody) => Err(Error::LogInRequired),
        (false, _) => Err(Error::RoleRefused),
    }
}

pub(crate) const fn renewal_action(request: &RenewCertificate) -> Action {
    if request.trust_anchor.is_empty() {
        Action::RenewCertificate
    } else {
        Action::ReplaceTrustAnchor
    }
}

/// Returns the action that a quorum request needs before its handler runs. The command may also
/// need [`Action::ManageQuorum`].
const fn quorum_action(request: &QuorumRequest) -> Action {
    match request.ask {
        Some(QuorumAsk::Settings(_)) => Action::ReadStatus,
        Some(QuorumAsk::LoginChallenge(_)) => Action::LogIn,
        _ => Action::UseQuorum,
    }
}

/// Returns the action that a request needs before its handler runs. Two handlers check a further one: changing another
/// user's password needs [`Action::ManageUsers`], and setting attributes needs [`Action::ManageObjects`] or, for an
/// admin, [`Action::TrustKeys`].
#[must_use]
pub const fn action_of(ask: &Ask) -> Action {
    match ask {
        Ask::Ping(_)
        | Ask::Members(_)
        | Ask::Settle(_)
        | Ask::Status(_)
        | Ask::Csr(_)
        | Ask::Settings(_)
        | Ask::Module(_)
        | Ask::Attest(_)
        | Ask::Custody(_)
        | Ask::Restore(_) => Action::ReadStatus,
        Ask::BackUp(request) if request.word.is_some() => Action::RescueSealedState,
        Ask::BackUp(_) => Action::CloneSealedState,
        Ask::NameRecipients(_) => Action::NameRecipients,
        Ask::RenewCertificate(request) => renewal_action(request),
        Ask::ReadAuditLog(_)
        | Ask::ReadLoginLog(_)
        | Ask::AuditExported(_)
        | Ask::AttestMember(_)
        | Ask::ReadKeyUse(_) => Action::ReadAuditLog,
        Ask::MtlsPolicy(_) | Ask::SelfTest(_) | Ask::LastSelfTest(_) => Action::ReadStatus,
        Ask::ChangeMtls(_) => Action::ManageMtls,
        Ask::Zeroize(_) => Action::Zeroize,
        Ask::AttestKey(_) => Action::AttestKeys,
        // For a user, the command also asks for `ManageUsers`.
        Ask::ExportReplica(_) | Ask::ImportReplica(_) => Action::ReplicateKeys,
        Ask::Initialize(_) => Action::Initialize,
        Ask::Activate(_) => Action::Activate,
        Ask::ListJoining(_) | Ask::AddHsm(_) | Ask::RemoveHsm(_) | Ask::RotateMaskingKey(_) => {
            Action::ManageHsms
        }
        Ask::ChangeSettings(_) | Ask::SetAcceptList(_) | Ask::RaiseFeatureLevel(_) => {
            Action::ManageSettings
        }
        Ask::LogIn(_) | Ask::ContinueLogIn(_) | Ask::UseTicket(_) => Action::LogIn,
        Ask::LogOut(_) | Ask::SuspendLogIn(_) => Action::LogOut,
        Ask::ListUsers(_) => Action::ListUsers,
        Ask::CreateUser(_) | Ask::DeleteUser(_) | Ask::RestrictUser(_) | Ask::ReviewUser(_) => {
            Action::ManageUsers
        }
        Ask::Quorum(request) => quorum_action(request),
        Ask::ConfirmPassword(_) => Action::ConfirmPassword,
        Ask::ChangePassword(_) | Ask::OverlapPassword(_) | Ask::EndPasswordOverlap(_) => {
            Action::ChangeOwnPassword
        }
        Ask::GetAttributes(_)
        | Ask::FindObjects(_)
        | Ask::ObjectSize(_)
        | Ask::SetAttributes(_) => Action::ReadObjects,
        Ask::GenerateKey(_)
        | Ask::GenerateKeyPair(_)
        | Ask::CreateObject(_)
        | Ask::CopyObject(_)
        | Ask::ShareObject(_)
        | Ask::Pinned(_)
        | Ask::DiscardObject(_)
        | Ask::DestroyObject(_) => Action::ManageObjects,
        Ask::Sign(_)
        | Ask::Verify(_)
        | Ask::Encrypt(_)
        | Ask::Decrypt(_)
        | Ask::WrapKey(_)
        | Ask::UnwrapKey(_)
        | Ask::DeriveKey(_)
        | Ask::Encapsulate(_)
        | Ask::Decapsulate(_) => Action::UseKeys,
        Ask::Random(_) => Action::Random,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use strum::VariantArray as _;

    /// The manual supplies the expected values, so that it cannot drift from the code.
    const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/roles.md");

    #[test]
    fn every_cell_is_what_the_manual_says() {
        let manual = std::fs::read_to_string(MANUAL).unwrap();
        let mut rows = manual.lines().filter(|line| line.starts_with("| `"));
        for &action in Action::VARIANTS {
            let row = rows.next().expect("the manual has a row for each action");
            let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
            assert_eq!(cells.len(), 2 + Asker::VARIANTS.len(), "{row}");
            assert_eq!(cells[0], format!("`{action:?}`"));
            for (&asker, &cell) in Asker::VARIANTS.iter().zip(&cells[1..]) {
                let answer = if permits(asker, action).is_ok() { "yes" } else { "no" };
                assert_eq!(answer, cell, "{asker:?}, {action:?}");
            }
        }
        assert_eq!(rows.next(), None, "the manual has a row without an action");
    }
}
