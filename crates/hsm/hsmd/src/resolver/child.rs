//! The resolver process: answers lookups until its standard input closes.

use std::io::{self, Write as _};
use std::net::ToSocketAddrs as _;
use std::path::{Path, PathBuf};

use landlock::{
    ABI, Access as _, AccessFs, Ruleset, RulesetAttr as _, RulesetCreatedAttr as _, RulesetError,
    path_beneath_rules,
};

use crate::hardening;

/// Selects this mode. The user to switch to may follow.
pub(crate) const FLAG: &str = "--resolver";
const ADDRESSES_MAX: usize = 16;

pub(crate) fn run(user: Option<&str>) -> Result<(), Box<dyn std::error::Error>> {
    // A signal to the whole process group must not end it before the daemon.
    crate::start::block_signals()?;
    if let Some(user) = hardening::find_user(user)? {
        hardening::switch_to(&user)?;
    }
    restrict()?;
    for address in io::stdin().lines() {
        let address = address?;
        std::thread::Builder::new().spawn(move || {
            let answer = look_up(&address).unwrap_or_else(|error| error.to_string());
            writeln!(io::stdout().lock(), "{address} {answer}")
        })?;
    }
    Ok(())
}

fn look_up(address: &str) -> io::Result<String> {
    let found = address.to_socket_addrs()?.take(ADDRESSES_MAX);
    Ok(found.map(|address| address.to_string()).collect::<Vec<_>>().join(" "))
}

/// Allows reading the resolver's configuration and libraries, and so not the data directory.
fn restrict() -> Result<(), RulesetError> {
    // These are often links into /run, and are replaced rather than rewritten.
    let linked = ["/etc/resolv.conf", "/etc/hosts"]
        .into_iter()
        .filter_map(|file| Some(Path::new(file).canonicalize().ok()?.parent()?.to_owned()));
    let readable = ["/etc", "/usr", "/lib", "/lib64"].map(PathBuf::from).into_iter().chain(linked);
    Ruleset::default()
        .handle_access(AccessFs::from_all(ABI::V2))?
        .create()?
        .add_rules(path_beneath_rules(readable, AccessFs::from_read(ABI::V2)))?
        .restrict_self()
        .map(drop)
}
