//! Roles and the login from the environment.

use std::env::VarError;

use casemate_sdk::{Credentials, Role};
use clap::ValueEnum;
use zeroize::Zeroizing;

use crate::error::{Result, usage};
use crate::invocation::is_cloudhsm;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleName {
    /// Manages users and the cluster
    #[value(aliases = ["co", "crypto-officer"])]
    Admin,
    /// Owns and uses keys
    #[value(alias = "cu")]
    CryptoUser,
    /// Only takes backups
    #[value(alias = "au")]
    ApplianceUser,
    /// Only reads the audit logs
    Auditor,
}

impl RoleName {
    pub(crate) fn list(roles: &[Self], separator: &str) -> String {
        let values = roles.iter().filter_map(ValueEnum::to_possible_value);
        Vec::from_iter(values.map(|role| role.get_name().to_owned())).join(separator)
    }
}

impl From<RoleName> for Role {
    fn from(name: RoleName) -> Self {
        match name {
            RoleName::Admin => Self::Admin,
            RoleName::CryptoUser => Self::CryptoUser,
            RoleName::ApplianceUser => Self::ApplianceUser,
            RoleName::Auditor => Self::Auditor,
        }
    }
}

/// A pair of environment variables, `PREFIX_ROLE` and `PREFIX_PIN`.
pub(crate) struct Variables {
    prefix: String,
}

impl Variables {
    pub(crate) fn own() -> Self {
        Self::first_set("", if is_cloudhsm() { &["CLOUDHSM", "CASEMATE"] } else { &["CASEMATE"] })
    }

    /// The login on the destination of a replication.
    pub(crate) fn destination() -> Self {
        let names = if is_cloudhsm() { ["CLOUDHSM", "CASEMATE"] } else { ["CASEMATE", "CLOUDHSM"] };
        Self::first_set("DESTINATION_", &names)
    }

    /// The first pair whose PIN is set, so that a role is never combined with another pair's PIN.
    fn first_set(scope: &str, names: &[&str]) -> Self {
        let pair = |name: &&str| Self { prefix: format!("{scope}{name}") };
        names.iter().map(pair).find(Self::has_pin).unwrap_or_else(|| pair(&names[0]))
    }

    pub(crate) fn has_pin(&self) -> bool {
        std::env::var_os(format!("{}_PIN", self.prefix)).is_some()
    }

    pub(crate) fn how_to_set(&self) -> String {
        format!("set {0}_ROLE and {0}_PIN=user:password", self.prefix)
    }

    fn read(&self, name: &str) -> Result<String> {
        std::env::var(name).map_err(|error| match error {
            VarError::NotPresent => {
                let hint = format!(
                    "{}; the role is crypto-user for keys, and admin for users and the cluster",
                    self.how_to_set()
                );
                usage(format!("{name} is not set: this command needs a login")).with_hint(hint)
            }
            VarError::NotUnicode(_) => usage(format!("{name} is not valid UTF-8")),
        })
    }

    pub(crate) fn role(&self) -> Result<Role> {
        let name = format!("{}_ROLE", self.prefix);
        let value = self.read(&name)?;
        let expected = RoleName::list(RoleName::value_variants(), ", ");
        let unknown = || usage(format!("{name} is {value}, not one of {expected}"));
        casemate_usage::variant::<RoleName>(&value).map(Role::from).ok_or_else(unknown)
    }

    pub(crate) fn credentials(&self) -> Result<Credentials> {
        let (role, name) = (self.role()?, format!("{}_PIN", self.prefix));
        let credentials = Credentials::from_pin(&Zeroizing::new(self.read(&name)?));
        let malformed = |_error| usage(format!("{name} is not of the form user:password"));
        Ok(credentials.map_err(malformed)?.with_role(role))
    }
}

#[cfg(unix)]
pub(crate) fn role_from_environment() -> Result<Role> {
    Variables::own().role()
}
