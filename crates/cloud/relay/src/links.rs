//! Configures the kernel: isolates the relay's machine from the customers' links, and creates a
//! network namespace with a macvlan for each interface.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, TcpListener};
use std::process::{Command, Stdio};

use nix::net::if_::InterfaceFlags;
use nix::sched::{CloneFlags, setns, unshare};
use serde::Deserialize;

use crate::table::{Attachment, CLIENT_PORT, LinkName};

const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";
/// The sysctl settings that isolate a link. By default, Linux answers for all of a machine's
/// addresses on every link, and may route packets from the link.
const ISOLATION: [(&str, &str, &str); 4] = [
    ("ipv4", "arp_ignore", "8"),
    ("ipv4", "rp_filter", "1"),
    ("ipv4", "forwarding", "0"),
    ("ipv6", "disable_ipv6", "1"),
];

/// A classic BPF program that filters a link's incoming frames, before its macvlans see them.
///
/// The program passes only ARP, and unicast frames for MAC addresses other than the link's own. The
/// macvlans need those frames, and the machine's own IP stack ignores them.
const FILTER: [&str; 6] = [
    "32 0 0 4294963204", // Load the packet type.
    "21 3 0 3",          // If it is PACKET_OTHERHOST, pass.
    "32 0 0 4294963200", // Load the protocol.
    "21 1 0 2054",       // If it is ARP, pass.
    "6 0 0 2",           // Drop: TC_ACT_SHOT.
    "6 0 0 4294967295",  // Pass on to any further filter: TC_ACT_UNSPEC.
];

/// A network device of the relay's machine.
#[derive(Default)]
pub(crate) struct Device {
    /// The kernel's index of the device, which changes when the device is created again.
    pub(crate) index: usize,
    pub(crate) is_running: bool,
    /// An IP address that this machine has on the device. A device with an address is unsafe as a
    /// link, because the customer could reach the machine.
    pub(crate) address: Option<IpAddr>,
}

pub(crate) fn devices() -> io::Result<BTreeMap<String, Device>> {
    let mut devices = BTreeMap::<_, Device>::new();
    for entry in nix::ifaddrs::getifaddrs()? {
        // An IPv4 address can have a label, as in `eth0:1`.
        let name = entry.interface_name.split(':').next().unwrap_or_default();
        let device = devices.entry(name.to_owned()).or_default();
        device.is_running = entry.flags.contains(InterfaceFlags::IFF_RUNNING);

        let Some(address) = entry.address else { continue };
        device.index = address.as_link_addr().map_or(device.index, |it| it.ifindex());
        let v4 = address.as_sockaddr_in().map(|it| it.ip().into());
        let v6 =
            address.as_sockaddr_in6().map(|it| it.ip()).filter(|it| !it.is_unicast_link_local());
        device.address = device.address.or(v4).or_else(|| v6.map(Into::into));
    }
    Ok(devices)
}

fn set(family: &str, device: &str, key: &str, value: &str) -> io::Result<()> {
    let path = format!("/proc/sys/net/{family}/conf/{device}/{key}");
    match fs::read_to_string(&path) {
        Ok(current) if current.trim() == value => Ok(()),
        Err(error) if error.kind() == io::ErrorKind::NotFound && family == "ipv6" => Ok(()),
        _ => fs::write(&path, value).map_err(|error| io::Error::other(format!("{path}: {error}"))),
    }
}

/// Keeps this machine from answering or routing on a link that has no address.
pub(crate) fn isolate(link: &LinkName) -> io::Result<()> {
    ISOLATION
        .iter()
        .try_for_each(|(family, key, value)| set(family, link.as_str(), key, value))
}

/// Drops the frames that the settings of [`isolate`] let through, such as broadcasts from 0.0.0.0.
pub(crate) fn filter(link: &LinkName) -> io::Result<()> {
    let all: Vec<Stacking> = serde_json::from_slice(&run("ip", "-json link show", None)?)?;
    if let Some(upper) = upper_device(link.as_str(), &all) {
        return Err(io::Error::other(format!(
            "it carries the device {upper}, through which the customer could reach this machine"
        )));
    }

    // This command fails if the link already has the qdisc, so its error is ignored. Any other
    // cause also fails the next command.
    drop(run("tc", &format!("qdisc add dev {link} clsact"), None));
    let replace = format!(
        "filter replace dev {link} ingress pref 1 handle 1 protocol all bpf direct-action bytecode"
    );
    run("tc", &replace, Some(&format!("{},{}", FILTER.len(), FILTER.join(",")))).map(drop)
}

/// A device's relation to the others in its namespace, as `ip -json link` prints it.
#[derive(Deserialize)]
struct Stacking {
    ifname: String,
    /// The parent device, or the other end of a veth pair.
    link: Option<String>,
    /// The bridge or bond of which this device is a member.
    master: Option<String>,
}

/// Finds a VLAN, bridge or other device that receives frames through the device `name`.
fn upper_device<'a>(name: &str, all: &'a [Stacking]) -> Option<&'a String> {
    let own = all.iter().find(|it| it.ifname == name)?;
    let mut linked = all.iter().filter(|it| it.link.as_deref() == Some(name)).map(|it| &it.ifname);
    own.master.as_ref().or_else(|| linked.find(|it| own.link.as_ref() != Some(it)))
}

/// Runs a program of iproute2, and returns its output. `arguments` is split at spaces, and `last`
/// is passed as one further argument.
fn run(program: &str, arguments: &str, last: Option<&str>) -> io::Result<Vec<u8>> {
    run_with_input(program, arguments, last, Stdio::null())
}

fn run_with_input(
    program: &str,
    arguments: &str,
    last: Option<&str>,
    input: Stdio,
) -> io::Result<Vec<u8>> {
    let failed = |cause: &str| io::Error::other(format!("{program} {arguments}: {}", cause.trim()));
    let output = Command::new(program)
        .args(arguments.split(' ').chain(last))
        .stdin(input)
        .output()
        .map_err(|error| failed(&error.to_string()))?;
    if output.status.success() {
        Ok(output.stdout)
    } else {
        Err(failed(&String::from_utf8_lossy(&output.stderr)))
    }
}

fn ip(arguments: &str) -> io::Result<()> {
    run("ip", arguments, None).map(drop)
}

/// Runs `work` in a network namespace. A new thread is used, so that no other code ever runs in a
/// customer's network.
fn within<T: Send>(namespace: &File, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let enter = || {
        setns(namespace, CloneFlags::CLONE_NEWNET).map_err(|error| {
            io::Error::other(format!("network namespaces need CAP_SYS_ADMIN: {error}"))
        })?;
        work()
    };
    std::thread::scope(|scope| {
        let done = std::thread::Builder::new().spawn_scoped(scope, enter)?.join();
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Derives an interface's MAC address from its link and IP address. The result is the same after a
/// restart and on every machine, so that clients' ARP entries stay valid.
fn mac(Attachment { link, address }: &Attachment) -> String {
    let [a, b, ..] = casemate_crypto::digest::sha256(&[link.name.as_str().as_bytes()]);
    let rest = address.addr().octets().map(|octet| format!(":{octet:02x}")).concat();
    format!("{:02x}:{b:02x}{rest}", a & 0xfc | 2)
}

/// The network namespace of one interface. The namespace has no name, so the kernel removes it when
/// the process exits.
pub(crate) struct Namespace(File);

impl Namespace {
    /// Creates a namespace with a macvlan on the attachment's link, and listens for clients in it.
    pub(crate) fn attach(attachment: &Attachment) -> io::Result<(Self, TcpListener)> {
        let (Attachment { link, address }, machine) = (attachment, File::open(OWN_NAMESPACE)?);
        within(&machine, || {
            unshare(CloneFlags::CLONE_NEWNET)?;
            set("ipv6", "default", "disable_ipv6", "1")?;
            set("ipv4", "default", "arp_notify", "1")?;

            // `ip` gets the new namespace as its standard input. It cannot open this process's
            // entry in `/proc`, because the process is not dumpable.
            let name = &link.name;
            let mac = mac(attachment);
            let add = format!(
                "link add link {name} name eni0 address {mac} netns /proc/self/fd/0 type macvlan mode bridge"
            );
            let input = File::open(OWN_NAMESPACE)?.into();
            within(&machine, || run_with_input("ip", &add, None, input))?;
            let namespace = Self(File::open(OWN_NAMESPACE)?);

            ip(&format!("address add {address} dev eni0"))?;
            ip("link set dev eni0 up")?;
            let gateway = link.gateway.map(|it| format!(" via {it}")).unwrap_or_default();
            ip(&format!("route add default dev eni0{gateway}"))?;
            Ok((namespace, TcpListener::bind((address.addr(), CLIENT_PORT))?))
        })
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        // The device is deleted explicitly. The kernel's own cleanup of a namespace takes a moment,
        // during which the address could not be used again.
        if let Err(error) = within(&self.0, || ip("link delete dev eni0")) {
            tracing::debug!(%error, "an interface has vanished with its link");
        }
    }
}
