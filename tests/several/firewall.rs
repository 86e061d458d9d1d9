//! Peer links through a firewall that silently drops packets.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};

use casemate_tests::{Build, Cluster, until};

use crate::{expect_equal, leader, make, only, status};

/// Forwards the connections to one HSM's peer port.
struct Firewall {
    address: SocketAddr,
    /// Flows that began in an earlier epoch stay open and carry nothing.
    epoch: AtomicUsize,
    /// Whether new flows carry nothing either.
    blocking: AtomicBool,
}

impl Firewall {
    fn start(target: String) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let firewall = Arc::new(Self { address, epoch: 0.into(), blocking: false.into() });
        let accepting = Arc::clone(&firewall);
        std::thread::spawn(move || {
            for near in listener.incoming().map_while(Result::ok) {
                let Ok(far) = TcpStream::connect(&target) else { continue };
                let epoch = accepting.epoch.load(SeqCst);
                let reverse = (far.try_clone().unwrap(), near.try_clone().unwrap());
                for (from, into) in [(near, far), reverse] {
                    let firewall = Arc::clone(&accepting);
                    std::thread::spawn(move || firewall.forward(epoch, &from, &into));
                }
            }
        });
        firewall
    }

    fn forward(&self, epoch: usize, mut from: &TcpStream, mut into: &TcpStream) {
        let passes = || !self.blocking.load(SeqCst) && self.epoch.load(SeqCst) == epoch;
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

    fn drop_flows(&self) {
        self.epoch.fetch_add(1, SeqCst);
    }

    fn set_blocking(&self, blocking: bool) {
        self.drop_flows();
        self.blocking.store(blocking, SeqCst);
    }
}

/// Three HSMs, each of which advertises its firewall as its peer address.
fn cluster_behind_firewalls() -> (Cluster, [Arc<Firewall>; 3]) {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.dev(&["down"]).unwrap();
    let firewalls = [1, 2, 3].map(|number| {
        let target = cluster.address().replace(".1.1:2223", &format!(".{number}.1:2224"));
        let firewall = Firewall::start(target);
        let path = cluster.path().join(format!("hsm-{number}/hsmd.toml"));
        let settings = std::fs::read_to_string(&path).unwrap();
        let advertise = format!("peer_advertise = \"{}\"\n", firewall.address);
        std::fs::write(path, advertise + &settings).unwrap();
        firewall
    });
    cluster.up(&[]).unwrap();
    for number in 1..=3 {
        let client = only(&cluster, number);
        until("the advertised addresses", || {
            let hsms = status(&client).hsms;
            hsms.iter().all(|hsm| hsm.peer_address.starts_with("127.0.0.1:")).then_some(())
        });
    }
    (cluster, firewalls)
}

#[test]
fn after_established_flows_are_dropped_writes_resume_and_a_new_leader_can_be_elected() {
    let (cluster, firewalls) = cluster_behind_firewalls();
    let client = cluster.user().unwrap();
    make(&client, "before");
    for firewall in &firewalls {
        firewall.drop_flows();
    }
    make(&client, "after the flows were dropped");
    expect_equal(&cluster, &[1, 2, 3]);
    let killed = leader(&cluster);
    cluster.dev(&["kill", &killed.to_string()]).unwrap();
    make(&client, "without the leader");
    expect_equal(&cluster, &[killed % 3 + 1, (killed + 1) % 3 + 1]);
}

#[test]
fn status_reports_a_broken_peer_link_until_it_recovers() {
    let (cluster, firewalls) = cluster_behind_firewalls();
    let follower = leader(&cluster) % 3 + 1;
    let firewall = &firewalls[usize::from(follower) - 1];
    let report = || cluster.casemate(&["cluster", "status"]).unwrap();
    firewall.set_blocking(true);
    let end = format!("(zone {follower}) at {}", firewall.address);
    until("a warning that names the link", || {
        let names_it = |line: &str| line.contains("broken peer link") && line.contains(&end);
        report().lines().any(names_it).then_some(())
    });
    firewall.set_blocking(false);
    until("no warning", || (!report().contains("warning")).then_some(()));
    make(&cluster.user().unwrap(), "after the link recovered");
    expect_equal(&cluster, &[1, 2, 3]);
}
