//! Tries each configured address: name resolution, TCP, then TLS.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use casemate_sdk::Config;
use casemate_sdk::admin::{Admin, AdminError, ClientError, ClusterStatus, Lifecycle};

use super::finding::{Check, Finding};
use super::validity;

const TIMEOUT: Duration = Duration::from_secs(5);
/// Shorter than the time for which an HSM waits for a handshake.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
const SECURITY_GROUP: &str = "in a cloud, check that the cluster's security group admits this machine's address on port 2223 (`aws ec2 authorize-security-group-ingress --group-id GROUP --protocol tcp --port 2223 --cidr ADDRESS/32`)";

pub(super) struct Probe {
    pub(super) address: String,
    pub(super) finding: Finding,
    /// Whether an HSM of the configured cluster answered.
    pub(super) trusted: bool,
    /// Whether the name was resolved, but no TCP connection came about.
    unreachable: bool,
    /// How far this machine's clock is ahead of the server's.
    pub(super) clock_ahead_seconds: Option<i64>,
}

pub(super) fn probe_all(config: &Config) -> Vec<Probe> {
    let mut probes: Vec<Probe> = std::thread::scope(|scope| {
        let mut probes = Vec::new();
        for address in &config.addresses {
            probes.push(scope.spawn(move || probe(config, address)));
        }
        let results = probes.into_iter().map(std::thread::ScopedJoinHandle::join);
        results
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    if probes.iter().any(|probe| probe.trusted) {
        let advice = format!(
            "other HSMs are reachable, so {SECURITY_GROUP}, and that this HSM's subnet has a route back to it"
        );
        for probe in probes.iter_mut().filter(|probe| probe.unreachable) {
            probe.finding.advise(&advice);
        }
    }
    probes
}

fn probe(config: &Config, address: &str) -> Probe {
    let result = |finding, trusted, status: Option<&ClusterStatus>| Probe {
        address: address.to_owned(),
        finding,
        trusted,
        unreachable: false,
        clock_ahead_seconds: status.and_then(validity::seconds_ahead_of),
    };
    let reached = match resolve(address).map(|candidates| connect(address, candidates)) {
        Ok(Ok(reached)) => reached,
        Ok(Err(finding)) => return Probe { unreachable: true, ..result(finding, false, None) },
        Err(finding) => return result(finding, false, None),
    };
    let config = Config { deadline: TIMEOUT, ..config.only(address.to_owned()) };
    match Admin::connect(config.clone()).status() {
        Ok(status) => {
            let finding = Check::Connection.ok(format!("{address} is an HSM of {}", status.id));
            result(finding, true, Some(&status))
        }
        Err(AdminError::Client(ClientError::Untrusted { cause, .. })) => {
            // The unauthenticated status needs no secret, and only selects the advice. A client
            // that trusts every server refuses only a peer port.
            let claimed = Admin::connect(Config { trust: None, ..config.clone() }).status();
            if let Err(AdminError::Client(ClientError::Untrusted { .. })) = claimed {
                let message = format!("{address} is the port on which HSMs reach each other");
                let fix = "put the HSM's port for clients, which is usually 2223, into `cluster.addresses`";
                return result(Check::Connection.failed(message, fix), false, None);
            }

            let claimed = claimed.ok();
            let message = format!("{address} is not trusted: {cause}");
            let finding = Check::Certificates.failed(message, trust_fix(&config, claimed.as_ref()));
            result(finding, false, claimed.as_ref())
        }
        Err(_) if closes_before_tls(reached) => {
            let message = format!("{address} closes the connection before TLS");
            let fix = format!(
                "{SECURITY_GROUP}; otherwise the HSM is at its connection limit, or a proxy cannot reach it"
            );
            result(Check::Connection.failed(message, fix), false, None)
        }
        Err(error) => {
            let fix = "check that this is the client port (2223) and that the HSM has been admitted; if it requires mTLS, set `client.certificate` and `client.key`";
            let message = format!("{address} accepts connections, but not requests: {error}");
            result(Check::Connection.failed(message, fix), false, None)
        }
    }
}

/// Sends the first bytes of a TLS record. A server that admits this client waits for the rest.
fn closes_before_tls(address: SocketAddr) -> bool {
    let Ok(mut stream) = TcpStream::connect_timeout(&address, TIMEOUT) else { return false };
    let sent =
        stream.set_read_timeout(Some(CLOSE_TIMEOUT)).and_then(|()| stream.write_all(&[22, 3, 1]));
    match sent.and_then(|()| stream.read(&mut [0])) {
        Ok(length) => length == 0,
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut),
    }
}

fn resolve(address: &str) -> Result<impl Iterator<Item = SocketAddr>, Finding> {
    address.to_socket_addrs().map_err(|cause| {
        let fix = "write it as host:port in `cluster.addresses`, and check the name in DNS";
        Check::Connection.failed(format!("{address} cannot be resolved: {cause}"), fix)
    })
}

fn connect(
    address: &str,
    candidates: impl Iterator<Item = SocketAddr>,
) -> Result<SocketAddr, Finding> {
    let mut failure = ErrorKind::AddrNotAvailable.into();
    for candidate in candidates {
        match TcpStream::connect_timeout(&candidate, TIMEOUT) {
            Ok(_) => return Ok(candidate),
            Err(cause) => failure = cause,
        }
    }
    let fix = if failure.kind() == ErrorKind::ConnectionRefused {
        "start the HSM (`systemctl start casemate-hsmd`, or `casemate dev up`); if it was removed, delete the address from `cluster.addresses`"
    } else {
        "check that the host is up, and that routes and firewalls allow this TCP port"
    };
    Err(Check::Connection.failed(format!("{address} is unreachable: {failure}"), fix))
}

fn trust_fix(config: &Config, claimed: Option<&ClusterStatus>) -> String {
    const OTHER_CA: &str = "get the current casemate.toml and CA certificate from the cluster's admin; if they are current, this server is an impostor";
    let Some(status) = claimed else { return OTHER_CA.to_owned() };
    let expiry = status.certificate_expiry.min(status.trust_anchor_expiry);
    if config
        .trust
        .as_ref()
        .and_then(|trust| trust.cluster_id())
        .is_some_and(|id| id != status.id)
    {
        format!("it claims to serve {}: correct `cluster.addresses`", status.id)
    } else if status.lifecycle == Some(Lifecycle::Uninitialized) {
        "finish the setup with `casemate setup cluster --address HOST --cluster-id ID`".to_owned()
    } else if validity::seconds_ahead_of(status).is_some_and(validity::is_skewed) {
        "correct the clock first".to_owned()
    } else if (1..=status.time_ms / 1_000).contains(&expiry) {
        validity::RENEW.to_owned()
    } else {
        OTHER_CA.to_owned()
    }
}
