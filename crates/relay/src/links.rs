//! The kernel's side: the operator's links, and the namespaces that the relay attaches to them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, TcpListener};
use std::process::Command;

use nix::net::if_::InterfaceFlags;
use nix::sched::{CloneFlags, setns, unshare};

use crate::table::{Attachment, CLIENT_PORT, LinkName};

const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";
/// By default Linux answers for all of a machine's addresses on every link, and may route from it.
const ISOLATION: [(&str, &str, &str); 4] = [
    ("ipv4", "arp_ignore", "8"),
    ("ipv4", "rp_filter", "1"),
    ("ipv4", "forwarding", "0"),
    ("ipv6", "disable_ipv6", "1"),
];

/// A network device of the relay's machine.
#[derive(Default)]
pub(crate) struct Device {
    /// It changes when the device is created again.
    pub(crate) index: usize,
    pub(crate) is_running: bool,
    /// One of the machine's own, which means that the link is not the customer's alone.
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

/// Makes this machine drop whatever a customer sends to it over a link that has no address.
pub(crate) fn isolate(link: &LinkName) -> io::Result<()> {
    ISOLATION
        .iter()
        .try_for_each(|(family, key, value)| set(family, link.as_str(), key, value))
}

fn ip(arguments: &str) -> io::Result<()> {
    let failed = |cause: &str| io::Error::other(format!("ip {arguments}: {}", cause.trim()));
    let output = Command::new("ip")
        .args(arguments.split(' '))
        .output()
        .map_err(|error| failed(&error.to_string()))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(failed(&String::from_utf8_lossy(&output.stderr)))
    }
}

/// Uses a thread of its own, so that nothing else ever runs in a customer's network.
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

/// The same after every start and on every machine, so that clients' ARP entries stay valid.
fn mac(Attachment { link, address }: &Attachment) -> String {
    let [a, b, ..] = casemate_crypto::digest::sha256(&[link.name.as_str().as_bytes()]);
    let rest = address.addr().octets().map(|octet| format!(":{octet:02x}")).concat();
    format!("{:02x}:{b:02x}{rest}", a & 0xfc | 2)
}

/// It has no name, so it ends with the process.
pub(crate) struct Namespace(File);

impl Namespace {
    /// Creates one with a macvlan on the link, and listens in it.
    pub(crate) fn attach(attachment: &Attachment) -> io::Result<(Self, TcpListener)> {
        let (Attachment { link, address }, machine) = (attachment, File::open(OWN_NAMESPACE)?);
        within(&machine, || {
            unshare(CloneFlags::CLONE_NEWNET)?;
            set("ipv6", "default", "disable_ipv6", "1")?;
            set("ipv4", "default", "arp_notify", "1")?;
            let (name, mac, thread) = (&link.name, mac(attachment), nix::unistd::gettid());
            let add = format!(
                "link add link {name} name eni0 address {mac} netns {thread} type macvlan mode bridge"
            );
            within(&machine, || ip(&add))?;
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
        // The kernel would take a moment, in which the address could not be used again.
        if let Err(error) = within(&self.0, || ip("link delete dev eni0")) {
            tracing::debug!(%error, "an interface has vanished with its link");
        }
    }
}
