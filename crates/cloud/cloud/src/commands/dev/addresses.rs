//! Allocates loopback addresses for the HSMs of `dev run`. HSMs listen on fixed ports, so each
//! local cloud needs its own block of addresses.

use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

use casemate_control_plane::driver::PROVIDER_PORT;
use casemate_control_plane::network::{PROVIDER_POOL, usable_addresses};
use casemate_installation::error::{Exit, Result};
use ipnet::Ipv4Net;

/// A block of addresses that no other `dev run` can take while this process lives.
///
/// An abstract Unix socket serves as the lock, because it has the same scope as the addresses: one
/// network namespace, across all users.
pub(super) struct Block {
    pub(super) addresses: Ipv4Net,
    _claim: UnixDatagram,
}

/// Lists the possible blocks, in `127.NETWORK.0.0/16` if `network` is given. Each is large enough
/// for the quota of HSMs, and lies above the addresses that `dev up` assigns.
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
    /// Claims the block, or returns `None` if another `dev run` has it.
    pub(super) fn claim(addresses: Ipv4Net) -> io::Result<Option<Self>> {
        let name = SocketAddr::from_abstract_name(format!("casemate-cloud/hsms/{addresses}"))?;
        let claim = unless_in_use(UnixDatagram::bind_addr(&name))?;
        Ok(claim.map(|claim| Self { addresses, _claim: claim }))
    }

    /// Claims a free block at random. A stopped cloud holds no claim but needs its block again
    /// later, and a random choice is unlikely to take that block.
    pub(super) fn choose(network: Option<u8>) -> Result<Self> {
        let mut blocks = candidates(network);
        // The standard library's randomness is used, because AWS-LC's first random number is slow
        // and would delay the creation of the tables.
        let random = RandomState::new().hash_one(std::process::id()) % (1 << 24);
        let first = usize::try_from(random)? % blocks.len();
        blocks.rotate_left(first);

        for addresses in blocks {
            if let Some(block) = Self::claim(addresses)?
                && let Some(hsm) = usable_addresses(PROVIDER_POOL, addresses).next()
                // `dev up` makes no claim, so also check that no HSM listens in the block.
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
