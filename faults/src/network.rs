//! A network namespace for each HSM and one for the customer, joined by a bridge, and the faults between them.
//!
//! ```text
//! hsm-1 ─ eth0 ═ wire-1 ─┐
//! hsm-2 ─ eth0 ═ wire-2 ─┼─ bridge ─ wire-9 ═ eth0 ─ customer        this program: the bridge's own address
//! hsm-3 ─ eth0 ═ wire-3 ─┘
//! ```

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::error::{Error, run_words};

/// The last byte of the customer's address.
const CUSTOMER: u8 = 9;
const BRIDGE: u8 = 254;

/// A network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// An HSM, by its number.
    Hsm(u8),
    /// The applications.
    Customer,
}

impl Place {
    const fn number(self) -> u8 {
        match self {
            Self::Hsm(number) => number,
            Self::Customer => CUSTOMER,
        }
    }

    fn name(self) -> String {
        match self {
            Self::Hsm(number) => format!("hsm-{number}"),
            Self::Customer => "customer".to_owned(),
        }
    }

    /// Returns a command that runs in this namespace.
    pub(crate) fn command(self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.name()]).arg(program);
        command
    }
}

/// The packets that an HSM's firewall drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Drops {
    Sent,
    Received,
    /// Those to and from other HSMs. Applications still reach it.
    BetweenHsms,
}

pub(crate) fn address(number: u8) -> String {
    format!("10.77.0.{number}")
}

/// The network, which disappears with this program's namespace.
#[derive(Debug)]
pub(crate) struct Network {
    hsms: u8,
    relay: Option<Child>,
}

impl Network {
    pub(crate) fn make(hsms: u8) -> Result<Self, Error> {
        // A private `/run` keeps the names of `ip netns` from colliding.
        run_words("mount -t tmpfs casemate /run")?;
        run_words("ip link set lo up")?;
        run_words("ip link add bridge type bridge")?;
        run_words(&format!("ip address add {}/24 dev bridge", address(BRIDGE)))?;
        // Answer ARP only on the bridge, not on a link that the relay has taken over.
        std::fs::write("/proc/sys/net/ipv4/conf/all/arp_ignore", "1")
            .map_err(Error::io("arp_ignore"))?;
        for place in (1..=hsms).map(Place::Hsm).chain([Place::Customer]) {
            join(place)?;
        }
        run_words("ip link set bridge up")?;
        without_offload("ethtool", "bridge")?;
        Ok(Self { hsms, relay: None })
    }

    /// Takes an HSM's link down or up.
    pub(crate) fn link(hsm: u8, up: bool) -> Result<(), Error> {
        run_words(&format!("ip link set wire-{hsm} {}", if up { "up" } else { "down" })).map(drop)
    }

    /// Drops packets at an HSM.
    pub(crate) fn filter(&self, hsm: u8, drops: Drops) -> Result<(), Error> {
        let others: Vec<String> =
            (1..=self.hsms).filter(|other| *other != hsm).map(address).collect();
        let others = others.join(", ");
        let (received, sent) = match drops {
            Drops::Sent => (String::new(), "oifname eth0 drop".to_owned()),
            Drops::Received => ("iifname eth0 drop".to_owned(), String::new()),
            Drops::BetweenHsms => {
                (format!("ip saddr {{ {others} }} drop"), format!("ip daddr {{ {others} }} drop"))
            }
        };
        load_rules(Place::Hsm(hsm), &received, &sent)
    }

    /// Blocks the other HSMs' client ports from this HSM's namespace.
    pub(crate) fn confine(hsm: u8) -> Result<(), Error> {
        let own = address(hsm);
        load_rules(
            Place::Hsm(hsm),
            "",
            &format!("ip daddr != {own} tcp dport 2223 reject with tcp reset"),
        )
    }

    /// Silently drops an HSM's current peer connections, in both directions. New connections pass. Fails if there are
    /// none.
    pub(crate) fn drop_flows(hsm: u8) -> Result<(), Error> {
        let sockets = run_words(&format!("ip netns exec hsm-{hsm} ss -Htn state established"))?;
        let ports = |line: &str| {
            let mut ports = line.split_whitespace().filter_map(|word| word.split_once(':'));
            let ((_, local), (_, remote)) = (ports.next()?, ports.next()?);
            [local, remote].contains(&"2224").then(|| format!("{local} . {remote}"))
        };
        let flows = sockets.lines().filter_map(ports).collect::<Vec<_>>().join(", ");
        let received = format!("tcp dport . tcp sport {{ {flows} }} drop");
        load_rules(Place::Hsm(hsm), &received, &format!("tcp sport . tcp dport {{ {flows} }} drop"))
    }

    /// Limits an HSM's outgoing traffic to 5 Mbit/s, or lifts the limit.
    pub(crate) fn throttle(hsm: u8, limited: bool) -> Result<(), Error> {
        let change = if limited {
            "add dev eth0 root tbf rate 5mbit burst 16k latency 100ms"
        } else {
            "delete dev eth0 root"
        };
        run_words(&format!("ip netns exec hsm-{hsm} tc qdisc {change}")).map(drop)
    }

    /// Removes an HSM's firewall rules.
    pub(crate) fn unfilter(hsm: u8) -> Result<(), Error> {
        run_words(&format!("ip netns exec hsm-{hsm} nft delete table inet faults")).map(drop)
    }

    /// Inserts a slow, lossy relay between an HSM and the bridge.
    pub(crate) fn slow(
        &mut self,
        hsm: u8,
        relay: &Path,
        (milliseconds, percent): (u64, u64),
    ) -> Result<(), Error> {
        run_words("ip link add near type veth peer name far")?;
        for end in ["near", "far"] {
            without_offload("ethtool", end)?;
            run_words(&format!("ip link set {end} up"))?;
        }
        let mut command = Command::new("/usr/bin/python3");
        command.arg(relay).args([format!("wire-{hsm}"), "near".to_owned()]);
        command.args([milliseconds, percent, u64::from(hsm)].map(|number| number.to_string()));
        let started = command.stdin(Stdio::null()).stdout(Stdio::piped()).spawn();
        let mut relay = started.map_err(Error::io("the relay cannot be started"))?;
        // Reroute only once the relay has opened both ends, so that few packets are lost.
        let mut ready = String::new();
        if let Some(output) = relay.stdout.take() {
            BufReader::new(output).read_line(&mut ready).map_err(Error::io("the relay"))?;
        }
        self.relay = Some(relay);
        run_words(&format!("ip link set wire-{hsm} nomaster"))?;
        run_words("ip link set far master bridge").map(drop)
    }

    /// Removes the relay. Fails if it had exited, because packets were then dropped instead of delayed.
    pub(crate) fn remove_relay(&mut self, hsm: u8) -> Result<(), Error> {
        if let Some(mut relay) = self.relay.take() {
            if let Some(status) = relay.try_wait().map_err(Error::io("the relay"))? {
                return Err(Error::Machine(format!("the relay ended by itself: {status}")));
            }
            relay.kill().and_then(|()| relay.wait()).map_err(Error::io("the relay"))?;
        }
        run_words("ip link delete near")?;
        run_words(&format!("ip link set wire-{hsm} master bridge")).map(drop)
    }
}

/// Creates a namespace and connects it to the bridge.
fn join(place: Place) -> Result<(), Error> {
    let (name, number) = (place.name(), place.number());
    let wire = format!("wire-{number}");
    run_words(&format!("ip netns add {name}"))?;
    run_words(&format!("ip link add {wire} type veth peer name eth0 netns {name}"))?;
    run_words(&format!("ip -n {name} address add {}/24 dev eth0", address(number)))?;
    without_offload(&format!("ip netns exec {name} ethtool"), "eth0")?;
    run_words(&format!("ip -n {name} link set lo up"))?;
    run_words(&format!("ip -n {name} link set eth0 up"))?;
    run_words(&format!("ip link set {wire} master bridge up")).map(drop)
}

/// Disables checksum and segmentation offload, because the relay forwards raw frames.
fn without_offload(ethtool: &str, interface: &str) -> Result<(), Error> {
    run_words(&format!("{ethtool} -K {interface} tx off")).map(drop)
}

/// Loads an nftables table with one input rule and one output rule.
fn load_rules(place: Place, received: &str, sent: &str) -> Result<(), Error> {
    let mut rules = String::from("table inet faults {\n");
    for (chain, rule) in [("input", received), ("output", sent)] {
        let _written = writeln!(
            rules,
            "chain {chain} {{ type filter hook {chain} priority 0; policy accept; {rule}; }}"
        )
        .is_ok();
    }
    rules.push_str("}\n");
    let mut command = place.command("nft");
    let mut child = command
        .args(["-f", "-"])
        .stdin(Stdio::piped())
        .spawn()
        .map_err(Error::io("nft cannot be started"))?;
    let written = child.stdin.take().map(|mut input| input.write_all(rules.as_bytes()));
    written.transpose().map_err(Error::io("nft"))?;
    let status = child.wait().map_err(Error::io("nft"))?;
    if status.success() {
        return Ok(());
    }
    Err(Error::Program { command: "nft".to_owned(), said: format!("{status}: {rules}") })
}
