//! The loopback addresses of a `dev run`'s HSMs. Their ports are fixed, so each cloud has a block.

use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use casemate_control_plane::driver::PROVIDER_PORT;
use casemate_control_plane::network::{PROVIDER_POOL, usable_addresses};
use casemate_installation::error::{Exit, Result};
use ipnet::Ipv4Net;

/// A block that no other `dev run` takes while this process lives. An abstract socket holds it,
/// because that has the scope of the addresses: one network namespace, with all its users.
pub(super) struct Block {
    pub(super) addresses: Ipv4Net,
    _claim: UnixDatagram,
}

/// Each has room for the quota of HSMs. They lie above the addresses that `dev up` hands out.
fn candidates(network: Option<u8>) -> Vec<Ipv4Net> {
    let of = |second| {
        let thirds = (130..=254).step_by(2);
        thirds.map(move |third| Ipv4Net::new_assert(Ipv4Addr::new(127, second, third, 0), 23))
    };
    network.map_or(1..=254, |it| it..=it).flat_map(of).collect()
}

fn unless_in_use<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::AddrInUse => Ok(None),
        result => result.map(Some),
    }
}

impl Block {
    /// `None` if another `dev run` has it.
    pub(super) fn claim(addresses: Ipv4Net) -> io::Result<Option<Self>> {
        let name = SocketAddr::from_abstract_name(format!("casemate-cloud/hsms/{addresses}"))?;
        let claim = unless_in_use(UnixDatagram::bind_addr(&name))?;
        Ok(claim.map(|claim| Self { addresses, _claim: claim }))
    }

    /// The choice is random, because a stopped cloud holds no claim and needs its block again.
    pub(super) fn choose(network: Option<u8>) -> Result<Self> {
        let mut blocks = candidates(network);
        // AWS-LC's first random number takes long, and would delay the creation of the tables.
        let random = RandomState::new().hash_one(std::process::id()) % (1 << 24);
        let first = usize::try_from(random)? % blocks.len();
        blocks.rotate_left(first);
        for addresses in blocks {
            if let Some(block) = Self::claim(addresses)?
                && let Some(hsm) = usable_addresses(PROVIDER_POOL, addresses).next()
                // `dev up` claims nothing, and may have started the cloud that has this block.
                && unless_in_use(TcpListener::bind((hsm, PROVIDER_PORT)))
                    .map_err(|error| format!("cannot listen on {hsm}: {error}"))?
                    .is_some()
            {
                return Ok(block);
            }
        }
        Err(Exit::InUse.because("all addresses for HSMs are in use: choose another --network"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_disjoint_and_stay_in_the_chosen_network() {
        let (all, own) = (candidates(None), candidates(Some(9)));
        assert!(all.windows(2).all(|pair| pair[0].broadcast() < pair[1].network()));
        let network: Ipv4Net = "127.9.128.0/17".parse().unwrap();
        assert!(own.iter().all(|block| network.contains(block)));
        assert_eq!((own.len(), all.len()), (63, 63 * 254));
    }
}
