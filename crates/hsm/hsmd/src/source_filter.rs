//! Decides before TLS whether a connection may use the client port, and whose it is.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::os::fd::AsRawFd;
use std::sync::Arc;

use arc_swap::ArcSwap;
use casemate_protocol::messages::admission::{
    Admission, RELAY_HEADER_START, relay_header, relayed_client,
};
use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};

/// The port of an interface in a customer's subnet.
const INTERFACE_PORT: u16 = 2223;
pub(crate) const NOT_ADMITTED: &str = "the security group does not admit this address";

/// The rules in force. Only a pool host changes them.
pub(crate) type SourceFilter = Arc<ArcSwap<Rules>>;

pub(crate) struct Rules {
    pub(crate) claim: String,
    pub(crate) admission: Admission,
    /// The addresses from which the provider has recently used the provider port.
    pub(crate) provider: Vec<Ipv4Addr>,
}

impl Default for Rules {
    fn default() -> Self {
        Self { claim: String::new(), admission: Admission::unrestricted(), provider: Vec::new() }
    }
}

/// How a client has connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    Direct,
    /// From the relay's address, which a front end may share. The first bytes decide.
    Undecided,
    Relayed(Ipv4Addr),
}

pub(crate) const fn ipv4(address: SocketAddr) -> Option<Ipv4Addr> {
    if let IpAddr::V4(address) = address.ip().to_canonical() { Some(address) } else { None }
}

impl Rules {
    pub(crate) fn interface(&self) -> Option<SocketAddrV4> {
        self.admission.interface.map(|it| SocketAddrV4::new(it.into(), INTERFACE_PORT))
    }

    fn is_relay(&self, address: Ipv4Addr) -> bool {
        self.admission.relay == Some(address.to_bits())
    }

    /// The path of a new connection, or `None` if it is refused.
    pub(crate) fn screen(&self, peer: SocketAddr) -> Option<Path> {
        [Path::Undecided, Path::Direct].into_iter().find(|path| self.admits(peer, *path))
    }

    pub(crate) fn admits(&self, client: SocketAddr, path: Path) -> bool {
        let (Admission { open, clients, provider, interface, .. }, client) =
            (&self.admission, ipv4(client));
        let is_listed =
            || *open || client.is_some_and(|ip| clients.iter().any(|it| it.contains(ip)));
        match path {
            Path::Undecided => client.is_some_and(|it| self.is_relay(it)),
            Path::Relayed(relay) => self.is_relay(relay) && is_listed(),
            // A customer's addresses mean other machines in the provider's network.
            Path::Direct => {
                interface.is_none() && is_listed()
                    || *provider && client.is_some_and(|it| self.provider.contains(&it))
            }
        }
    }

    /// Decides an undecided path, and consumes a relay's header. `None` means that bytes are missing.
    pub(crate) fn identify(
        &self,
        peer: SocketAddr,
        socket: &impl AsRawFd,
    ) -> io::Result<Option<(SocketAddr, Path)>> {
        let refused = |cause: String| io::Error::new(io::ErrorKind::PermissionDenied, cause);
        let stale = || refused("the relay asks for another HSM".into());
        let (relay, interface) = ipv4(peer).zip(self.interface()).ok_or_else(stale)?;
        let mut header = relay_header(interface, interface, &self.claim);
        let peek = MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT;
        let (client, path) = match recv(socket.as_raw_fd(), &mut header, peek) {
            Err(Errno::EAGAIN) => return Ok(None),
            Err(error) => return Err(error.into()),
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) if header.first() != RELAY_HEADER_START.first() => (peer, Path::Direct),
            Ok(length) if length < header.len() => return Ok(None),
            Ok(_) => {
                recv(socket.as_raw_fd(), &mut header, MsgFlags::MSG_DONTWAIT)?;
                let client = relayed_client(&header, interface, &self.claim).ok_or_else(stale)?;
                (client.into(), Path::Relayed(relay))
            }
        };
        if !self.admits(client, path) {
            return Err(refused(format!("{NOT_ADMITTED}: {}", client.ip())));
        }
        Ok(Some((client, path)))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::os::unix::net::UnixStream;

    use casemate_protocol::messages::admission::AddressRange;

    use super::*;

    const MEMBER: u32 = 1;
    const STRANGER: u32 = 2;
    const FRONT_END: u32 = 3;
    const RELAY: u32 = 4;

    fn at(address: u32) -> SocketAddrV4 {
        SocketAddrV4::new(address.into(), 40_000)
    }

    fn rules(is_relayed: bool, provider: bool) -> Rules {
        let mut admission = Admission::default();
        admission.clients = vec![AddressRange { first: MEMBER, last: MEMBER }];
        admission.provider = provider;
        (admission.interface, admission.relay) = is_relayed.then_some((9, RELAY)).unzip();
        Rules { claim: "hsm-1".into(), admission, provider: vec![FRONT_END.into(), RELAY.into()] }
    }

    #[test]
    fn an_hsm_with_an_interface_admits_no_client_directly() {
        let paths = |rules: Rules| {
            [MEMBER, STRANGER, FRONT_END, RELAY].map(|it| rules.screen(at(it).into()))
        };
        let (direct, undecided) = (Some(Path::Direct), Some(Path::Undecided));
        assert_eq!(paths(Rules::default()), [direct; 4]);
        assert_eq!(paths(rules(false, false)), [direct, None, None, None]);
        assert_eq!(paths(rules(true, false)), [None, None, None, undecided]);
        assert_eq!(paths(rules(true, true)), [None, None, direct, undecided]);
    }

    /// Sends one byte at a time. Returns the client, and the bytes that are left for TLS.
    fn identify(rules: &Rules, bytes: &[u8]) -> Option<(SocketAddr, Vec<u8>)> {
        let ((mut relay, mut socket), mut found) = (UnixStream::pair().unwrap(), None);
        for byte in bytes {
            relay.write_all(&[*byte]).unwrap();
            if found.is_none() {
                found = rules.identify(at(RELAY).into(), &socket).ok()?;
            }
        }
        drop(relay);
        let mut rest = Vec::new();
        socket.read_to_end(&mut rest).unwrap();
        Some((found.unwrap().0, rest))
    }

    #[test]
    fn a_relay_is_believed_only_for_this_claim_and_its_clients() {
        let (rules, without_provider) = (rules(true, true), rules(true, false));
        let sent = |client, claim| {
            [relay_header(at(client), rules.interface().unwrap(), claim), b"TLS".into()].concat()
        };
        assert_eq!(
            identify(&rules, &sent(MEMBER, "hsm-1")),
            Some((at(MEMBER).into(), b"TLS".into()))
        );
        for (client, claim) in [(STRANGER, "hsm-1"), (FRONT_END, "hsm-1"), (MEMBER, "hsm-2")] {
            assert_eq!(identify(&rules, &sent(client, claim)), None);
        }
        assert_eq!(identify(&rules, b"TLS"), Some((at(RELAY).into(), b"TLS".into())));
        assert_eq!(identify(&without_provider, b"TLS"), None);
    }
}
