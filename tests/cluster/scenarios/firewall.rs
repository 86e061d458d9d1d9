//! Peer links through a firewall that silently drops packets.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd as _;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex};

use casemate_tests::{Build, Cluster, until};
use nix::sys::socket;

use crate::scenarios::{client_for, generate_key, leader, status, wait_for_convergence};

/// The same for all three, because the sandbox lets an HSM connect only to ports that its configuration names.
const PORT: u16 = 2299;

#[derive(Default)]
struct Rules {
    /// Flows that began in an earlier epoch stay open and carry nothing.
    epoch: AtomicUsize,
    /// Flows from this address carry nothing.
    blocked: Mutex<Option<IpAddr>>,
}

impl Rules {
    fn forward(&self, epoch: usize, source: IpAddr, mut from: &TcpStream, mut into: &TcpStream) {
        let passes =
            || self.epoch.load(SeqCst) == epoch && *self.blocked.lock().unwrap() != Some(source);
        into.set_nodelay(true).unwrap();
        let mut buffer = [0; 16_384];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if passes() && into.write_all(&buffer[..length]).is_err() {
                break;
            }
        }
        if passes() {
            drop(into.shutdown(Shutdown::Both));
        }
    }
}

/// Forwards connections to one HSM's peer port.
struct Firewall {
    listener: TcpListener,
    rules: Arc<Rules>,
}

impl Firewall {
    fn start(host: String) -> Self {
        let listener = TcpListener::bind((host.as_str(), PORT)).unwrap();
        let firewall = Self { listener: listener.try_clone().unwrap(), rules: Arc::default() };
        let rules = Arc::clone(&firewall.rules);
        std::thread::spawn(move || {
            while let Ok((near, source)) = listener.accept() {
                let Ok(far) = TcpStream::connect((host.as_str(), 2224)) else { continue };
                let epoch = rules.epoch.load(SeqCst);
                let reverse = (far.try_clone().unwrap(), near.try_clone().unwrap());
                for (from, into) in [(near, far), reverse] {
                    let rules = Arc::clone(&rules);
                    std::thread::spawn(move || rules.forward(epoch, source.ip(), &from, &into));
                }
            }
        });
        firewall
    }

    fn address(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }

    fn drop_flows(&self) {
        self.rules.epoch.fetch_add(1, SeqCst);
    }

    fn block(&self, source: Option<IpAddr>) {
        *self.rules.blocked.lock().unwrap() = source;
    }
}

impl Drop for Firewall {
    /// Ends the accepting thread, which frees the address for the network's next test.
    fn drop(&mut self) {
        socket::shutdown(self.listener.as_raw_fd(), socket::Shutdown::Both).unwrap();
    }
}

/// Three HSMs, each of which advertises its firewall as its peer address.
fn cluster_behind_firewalls() -> (Cluster, [Firewall; 3]) {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.dev(&["down"]).unwrap();
    let firewalls = [1, 2, 3].map(|number| {
        let host = cluster.address().replace(".1.1:2223", &format!(".{number}.1"));
        let firewall = Firewall::start(host);
        let path = cluster.path().join(format!("hsm-{number}/hsmd.toml"));
        let settings = std::fs::read_to_string(&path).unwrap();
        let advertise = format!("peer_advertise = \"{}\"\n", firewall.address());
        std::fs::write(path, advertise + &settings).unwrap();
        firewall
    });
    cluster.up(&[]).unwrap();
    for number in 1..=3 {
        let client = client_for(&cluster, number);
        until("the advertised addresses", || {
            let hsms = status(&client).hsms;
            hsms.iter().all(|hsm| hsm.peer_address.ends_with(&format!(":{PORT}"))).then_some(())
        });
    }
    (cluster, firewalls)
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn after_established_flows_are_dropped_writes_resume_and_a_new_leader_can_be_elected() {
    let (cluster, firewalls) = cluster_behind_firewalls();
    let client = cluster.user().unwrap();
    generate_key(&client, "before");
    for firewall in &firewalls {
        firewall.drop_flows();
    }
    generate_key(&client, "after the flows were dropped");
    wait_for_convergence(&cluster, &[1, 2, 3]);
    let killed = leader(&cluster);
    cluster.dev(&["kill", &killed.to_string()]).unwrap();
    generate_key(&client, "without the leader");
    wait_for_convergence(&cluster, &[killed % 3 + 1, (killed + 1) % 3 + 1]);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn status_reports_a_broken_peer_link_until_it_recovers() {
    let (cluster, firewalls) = cluster_behind_firewalls();
    // Both followers still hear the leader, so each is healthy.
    let leader_number = usize::from(leader(&cluster));
    let [from, to] = [leader_number % 3, (leader_number + 1) % 3];
    let firewall = &firewalls[to];
    let report = || cluster.casemate(&["cluster", "status"]).unwrap();
    firewall.block(Some(firewalls[from].address().ip()));
    let parts = [
        "broken peer link".to_owned(),
        format!("(zone {}) cannot reach", from + 1),
        format!("(zone {}) at {}", to + 1, firewall.address()),
    ];
    until("a warning that names the link", || {
        let names_it = |line: &str| parts.iter().all(|part| line.contains(part));
        report().lines().any(names_it).then_some(())
    });
    firewall.block(None);
    until("no warning", || (!report().contains("warning")).then_some(()));
    generate_key(&cluster.user().unwrap(), "after the link recovered");
    wait_for_convergence(&cluster, &[1, 2, 3]);
}
