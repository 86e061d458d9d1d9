//! Finds out who has started this command, and from where.
//!
//! The kernel sets a login's user, and keeps it across `su` and `sudo`. The rest comes from the
//! environment, which root can forge.

use std::fs;
use std::net::SocketAddr;

use nix::unistd::{Uid, User, getuid};

/// How many ancestors of this process are searched for the SSH connection.
const ANCESTORS_MAX: usize = 32;

/// The person behind this process.
#[derive(Default)]
pub(super) struct Operator {
    /// The user who has started this process.
    pub(super) user: String,
    pub(super) sudo_user: Option<String>,
    /// The user who has logged in to this machine. A service has none.
    pub(super) login_user: Option<String>,
    /// The address and port that `sshd` logs together with the client's key.
    pub(super) ssh_client: Option<SocketAddr>,
}

fn name_of(uid: Uid) -> String {
    User::from_uid(uid).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name)
}

fn login_user() -> Option<String> {
    let uid = fs::read_to_string("/proc/self/loginuid").ok()?.trim().parse().ok()?;
    (uid != u32::MAX).then(|| name_of(Uid::from_raw(uid)))
}

/// Reads the client from the value of `SSH_CONNECTION`.
fn parse_client(connection: &str) -> Option<SocketAddr> {
    let mut words = connection.split(' ');
    let address = words.next()?.split('%').next()?;
    Some(SocketAddr::new(address.parse().ok()?, words.next()?.parse().ok()?))
}

fn parent_of(process: &str) -> Option<String> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    Some(status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().into())
}

fn client_of(process: &str) -> Option<SocketAddr> {
    let environment = fs::read(format!("/proc/{process}/environ")).ok()?;
    let mut variables = environment.split(|byte| *byte == 0);
    let connection = variables.find_map(|it| it.strip_prefix(b"SSH_CONNECTION="))?;
    parse_client(str::from_utf8(connection).ok()?)
}

/// `sudo` and `su` remove `SSH_CONNECTION`, but the shell that has started them still has it.
fn ssh_client() -> Option<SocketAddr> {
    let own = std::env::var("SSH_CONNECTION").ok().and_then(|it| parse_client(&it));
    let ancestors = std::iter::successors(parent_of("self"), |it| parent_of(it));
    own.or_else(|| ancestors.take(ANCESTORS_MAX).find_map(|it| client_of(&it)))
}

impl Operator {
    /// Call this before the process changes its user.
    pub(super) fn of_this_process() -> Self {
        Self {
            user: name_of(getuid()),
            sudo_user: std::env::var("SUDO_USER").ok().filter(|it| !it.is_empty()),
            login_user: login_user(),
            ssh_client: ssh_client(),
        }
    }

    /// The name in events. Several people may share `root`, so any other name is preferred.
    pub(super) fn name(&self) -> String {
        let mut names = self.sudo_user.iter().chain(&self.login_user);
        format!("{:.64}", names.find(|it| *it != "root").unwrap_or(&self.user))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_person_is_named_rather_than_root() {
        for (sudo_user, login_user, name) in [
            (Some("ana"), Some("ana"), "ana"),
            (Some("root"), Some("ana"), "ana"),
            (None, Some("ana"), "ana"),
            (Some("ana"), None, "ana"),
            (None, Some("root"), "root"),
            (None, None, "root"),
        ] {
            let [sudo_user, login_user] = [sudo_user, login_user].map(|it| it.map(String::from));
            let operator =
                Operator { user: "root".into(), sudo_user, login_user, ssh_client: None };
            assert_eq!(operator.name(), name);
        }
    }

    #[test]
    fn the_client_is_the_first_address_and_port_of_the_connection() {
        let client = |connection| parse_client(connection).map(|it| it.to_string());
        assert_eq!(client("192.0.2.7 50000 192.0.2.1 22").unwrap(), "192.0.2.7:50000");
        assert_eq!(client("fe80::7%eth0 50000 fe80::1%eth0 22").unwrap(), "[fe80::7]:50000");
        assert_eq!(
            ["", "192.0.2.7", "UNKNOWN 65535 UNKNOWN 65535"].map(client),
            [const { None }; 3]
        );
    }
}
