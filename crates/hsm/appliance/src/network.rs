//! Gives one interface its static address and default route, through rtnetlink(7).

use std::io;
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;

use casemate_appliance::Network;
use nix::sys::socket::{self, AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType};

use crate::error::{Context as _, Error};
use crate::kernel::{entries, read, wait_for};

const LOOPBACK_INDEX: u32 = 1;
/// `ARPHRD_ETHER`.
const ETHERNET: &str = "1";
/// `NLM_F_REQUEST | NLM_F_ACK`.
const REQUEST: u16 = 0x005;
/// `NLM_F_CREATE`.
const CREATE: u16 = 0x400;
/// `IFA_F_NODAD`: the daemon binds an IPv6 address at once.
const NO_DUPLICATE_DETECTION: u8 = 2;
const HEADER_BYTES: usize = 16;

pub(crate) fn configure(network: &Network) -> Result<(), Error> {
    let index = wait_for(|| choose(interfaces()?, network.mac.as_deref()))?;
    for index in [LOOPBACK_INDEX, index] {
        let up = libc::IFF_UP.cast_unsigned();
        let link = [0, index, up, up].map(u32::to_ne_bytes);
        request(libc::RTM_NEWLINK, 0, link.as_flattened(), &[]).context("`network.mac`")?;
    }
    let index = index.to_ne_bytes();
    let (family, address) = encode(network.address.addr());
    let prefix = network.address.prefix_len();
    let body = [[family, prefix, NO_DUPLICATE_DETECTION, libc::RT_SCOPE_UNIVERSE], index];
    request(libc::RTM_NEWADDR, CREATE, body.as_flattened(), &[(libc::IFA_LOCAL, &address)])
        .context("`network.address`")?;
    let Some((_, gateway)) = network.gateway.map(encode) else { return Ok(()) };
    let kind =
        [libc::RT_TABLE_MAIN, libc::RTPROT_STATIC, libc::RT_SCOPE_UNIVERSE, libc::RTN_UNICAST];
    let body = [[family, 0, 0, 0], kind, [0; 4]];
    let attributes = [(libc::RTA_GATEWAY, &gateway[..]), (libc::RTA_OIF, &index)];
    request(libc::RTM_NEWROUTE, CREATE, body.as_flattened(), &attributes)
        .context("`network.gateway`")
}

/// Lists the index and MAC address of each Ethernet interface.
fn interfaces() -> Result<Vec<(u32, String)>, Error> {
    let mut found = Vec::new();
    for path in entries("/sys/class/net")? {
        if read(path.join("type"))? == ETHERNET
            && let Ok(index) = read(path.join("ifindex"))?.parse()
        {
            found.push((index, read(path.join("address"))?));
        }
    }
    Ok(found)
}

fn choose(interfaces: Vec<(u32, String)>, mac: Option<&str>) -> Result<u32, Error> {
    let wanted = mac.map(|mac| mac.to_ascii_lowercase().replace('-', ":"));
    let mut matching =
        interfaces.iter().filter(|(_, it)| wanted.as_ref().is_none_or(|mac| mac == it));
    match (matching.next(), matching.next()) {
        (Some((index, _)), None) => Ok(*index),
        _ => Err(Error::Interface(interfaces.into_iter().map(|(_, mac)| mac).collect())),
    }
}

/// Returns `AF_INET` or `AF_INET6`, and the address's bytes.
fn encode(address: IpAddr) -> (u8, Vec<u8>) {
    match address {
        IpAddr::V4(address) => (2, address.octets().to_vec()),
        IpAddr::V6(address) => (10, address.octets().to_vec()),
    }
}

/// Sends one message, whose parts are multiples of four bytes long, and reads its acknowledgment.
fn request(kind: u16, flags: u16, body: &[u8], attributes: &[(u16, &[u8])]) -> io::Result<()> {
    let mut message =
        [&[0; 4][..], &kind.to_ne_bytes(), &(REQUEST | flags).to_ne_bytes(), &[0; 8], body]
            .concat();
    for (kind, value) in attributes {
        let length = u16::try_from(4 + value.len()).map_err(io::Error::other)?;
        message.extend([&length.to_ne_bytes()[..], &kind.to_ne_bytes(), value].concat());
    }
    let length = u32::try_from(message.len()).map_err(io::Error::other)?;
    message[..4].copy_from_slice(&length.to_ne_bytes());
    let protocol = SockProtocol::NetlinkRoute;
    let kernel =
        socket::socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
    socket::send(kernel.as_raw_fd(), &message, MsgFlags::empty())?;
    // The kernel has answered by now: a header, then a negative error number or zero.
    let mut reply = [0; HEADER_BYTES + 4];
    socket::recv(kernel.as_raw_fd(), &mut reply, MsgFlags::MSG_DONTWAIT)?;
    let [.., a, b, c, d] = reply;
    match i32::from_ne_bytes([a, b, c, d]) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn among_several_interfaces_the_mac_address_decides() {
        let both = vec![(2, "52:54:00:00:00:0a".to_owned()), (3, "52:54:00:00:00:0b".to_owned())];
        assert_eq!(choose(both[..1].to_vec(), None).unwrap(), 2);
        assert_eq!(choose(both.clone(), Some("52-54-00-00-00-0B")).unwrap(), 3);
        for mac in [None, Some("52:54:00:00:00:0c")] {
            let refusal = choose(both.clone(), mac).unwrap_err().to_string();
            assert!(refusal.ends_with("[52:54:00:00:00:0a, 52:54:00:00:00:0b]"), "{refusal}");
        }
    }
}
