//! Reaches a cluster whose certificate has expired, in order to renew it.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use rustls_pki_types::UnixTime;

use crate::config::Config;
use crate::{dial, trust};

const TIMEOUT: Duration = Duration::from_secs(2);

/// Returns a configuration that also accepts the cluster's current certificate if it has expired.
/// The CA, the cluster id and the pinned key are still verified. For administration only.
///
/// If no HSM presents such a certificate, the configuration is returned unchanged.
#[must_use]
pub fn allow_expired_certificate(config: &Config) -> Config {
    let mut allowed = config.clone();
    if let Some(trust) = &mut allowed.trust {
        let addresses = config.addresses.iter().flat_map(|it| it.to_socket_addrs()).flatten();
        let mut bundles = addresses.flat_map(presented_certificates);
        let now = UnixTime::now().as_secs();
        let certificate = bundles
            .find_map(|bundle| Some(trust::check_issued(trust, &bundle, now).ok()?.der().to_vec()));
        trust.ca.extend(certificate.unwrap_or_default());
    }
    allowed
}

/// Returns the unverified certificates that follow an HSM's own. Nothing but a handshake is sent.
fn presented_certificates(address: SocketAddr) -> io::Result<Vec<u8>> {
    let (mut session, _) = dial::session(&Config::uninitialized(&address.to_string()))?;
    let mut socket = TcpStream::connect_timeout(&address, TIMEOUT)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    session.complete_io(&mut socket)?;
    let chain = session.peer_certificates().unwrap_or_default();
    Ok(chain.iter().skip(1).flat_map(|der| der.iter().copied()).collect())
}
