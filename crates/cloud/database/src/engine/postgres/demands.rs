//! Enforces what a URL requires of a server before the server is sent a password: the parameters
//! `channel_binding`, `require_auth`, `requirepeer` and `sslcertmode`.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use casemate_crypto::digest::{Hash, hash};
use nix::unistd::{Uid, User};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres::tls::{self, TlsConnect};
use tokio_postgres::{Client, Config, Connection};
use tokio_rustls::client::TlsStream;
use x509_parser::signature_algorithm::RsaSsaPssParams;

use super::parameters::{Parameters, invalid};
use crate::{EngineError, Result};

/// The methods of `require_auth`, each with the code by which a server asks for it. The driver
/// knows no other SASL mechanism than SCRAM, so `oauth` permits nothing.
const METHODS: [(&str, Option<u32>); 7] = [
    ("none", Some(0)),
    ("password", Some(3)),
    ("md5", Some(5)),
    ("gss", Some(7)),
    ("sspi", Some(9)),
    ("scram-sha-256", Some(10)),
    ("oauth", None),
];

/// The tag, the length and the code of the server's request for authentication.
const REQUEST_BYTES: usize = 9;

/// A connection to a server, before the login.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    /// The server's certificate, if the connection is encrypted.
    fn certificate(&self) -> Option<&[u8]> {
        None
    }

    /// The id of the user who runs the server, if the connection is to a Unix socket.
    fn peer(&self) -> io::Result<Option<u32>> {
        Ok(None)
    }
}

impl Stream for TcpStream {}

impl Stream for UnixStream {
    fn peer(&self) -> io::Result<Option<u32>> {
        Ok(Some(self.peer_cred()?.uid()))
    }
}

impl Stream for TlsStream<TcpStream> {
    fn certificate(&self) -> Option<&[u8]> {
        Some(self.get_ref().1.peer_certificates()?.first()?)
    }
}

#[derive(Clone)]
pub(super) struct Demands {
    /// Set for `channel_binding=require` only. `prefer` is treated as `disable`, because an
    /// attacker can simply decline the binding, and because binding fails behind a proxy that
    /// terminates TLS.
    binds_channel: bool,
    /// The codes of the methods that `require_auth` permits, or `None` if that parameter is not
    /// given.
    methods: Option<Vec<u32>>,
    peer: Option<String>,
    sends_certificate: bool,
}

fn unmet(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, reason.into())
}

/// Reads a list of permitted methods, or a list of forbidden ones that each begin with `!`.
fn permitted_methods(list: &str) -> Option<Vec<u32>> {
    let prefix = if list.starts_with('!') { "!" } else { "" };
    let named: Vec<_> = list.split(',').map(|it| it.strip_prefix(prefix)).collect::<Option<_>>()?;
    if !named.iter().all(|name| METHODS.iter().any(|(known, _)| known == name)) {
        return None;
    }

    let permitted = METHODS.iter().filter(|(name, _)| named.contains(name) == prefix.is_empty());
    Some(permitted.filter_map(|(_, code)| *code).collect())
}

/// Computes the channel binding `tls-server-end-point` of RFC 5929: the digest of the certificate,
/// under the hash function of the certificate's signature.
fn end_point(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let signature = &parsed.signature_algorithm;
    let mut oid = signature.algorithm.to_id_string();
    if oid == "1.2.840.113549.1.1.10" {
        let pss = RsaSsaPssParams::try_from(signature.parameters.as_ref()?).ok()?;
        oid = pss.hash_algorithm_oid().to_id_string();
    }

    // Each row lists the OIDs of a PKCS#1 signature, an ECDSA signature and a PSS hash. SHA-256 is
    // also used in place of SHA-1.
    let algorithm = match oid.as_str() {
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" | "1.3.14.3.2.26" => Hash::Sha256,
        "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" | "2.16.840.1.101.3.4.2.4" => Hash::Sha224,
        "1.2.840.113549.1.1.11" | "1.2.840.10045.4.3.2" | "2.16.840.1.101.3.4.2.1" => Hash::Sha256,
        "1.2.840.113549.1.1.12" | "1.2.840.10045.4.3.3" | "2.16.840.1.101.3.4.2.2" => Hash::Sha384,
        "1.2.840.113549.1.1.13" | "1.2.840.10045.4.3.4" | "2.16.840.1.101.3.4.2.3" => Hash::Sha512,
        _ => return None,
    };
    Some(hash(algorithm, certificate).as_ref().to_vec())
}

impl Demands {
    pub(super) fn new(parameters: &Parameters) -> Result<Self> {
        let is_required = |name: &str| parameters.get(name).is_some_and(|it| it == "require");
        let methods = parameters.get("require_auth").map(|list| {
            permitted_methods(list).ok_or_else(|| {
                let names = METHODS.map(|(name, _)| name).join(", ");
                invalid(format!(
                    "require_auth (PGREQUIREAUTH) must list some of {names}, with ! before all or none"
                ))
            })
        });

        Ok(Self {
            binds_channel: is_required("channel_binding"),
            methods: methods.transpose()?,
            peer: parameters.get("requirepeer").cloned(),
            sends_certificate: is_required("sslcertmode"),
        })
    }

    pub(super) async fn log_in(
        &self,
        stream: Box<dyn Stream>,
        config: &Config,
    ) -> Result<(Client, Connection<Guarded, Guarded>)> {
        let stream = self.guard(stream).map_err(EngineError::io)?;

        // The driver uses channel binding only if it believes that it has set up TLS itself. With
        // direct negotiation, it calls `Established` without first sending an `SSLRequest` on the
        // stream, which is already encrypted.
        let mut config = config.clone();
        if self.binds_channel {
            config.channel_binding(ChannelBinding::Require);
            config.ssl_mode(SslMode::Require).ssl_negotiation(SslNegotiation::Direct);
        }
        Ok(config.connect_raw(stream, Established).await?)
    }

    /// Checks the requirements that can be decided before the login's first message, and wraps the
    /// stream to enforce `require_auth`.
    fn guard(&self, stream: Box<dyn Stream>) -> io::Result<Guarded> {
        if let Some(wanted) = &self.peer
            && let Some(id) = stream.peer()?
            && User::from_uid(Uid::from_raw(id))?.is_none_or(|user| user.name != *wanted)
        {
            return Err(unmet(format!("requirepeer does not name the server's user, who is {id}")));
        }
        if self.sends_certificate && stream.certificate().is_none() {
            return Err(unmet("sslcertmode=require needs TLS"));
        }

        let binding = match stream.certificate() {
            _ if !self.binds_channel => None,
            None => return Err(unmet("channel_binding=require needs TLS")),
            Some(certificate) => Some(end_point(certificate).ok_or_else(|| {
                unmet("channel_binding=require needs a certificate signed with RSA or ECDSA")
            })?),
        };
        Ok(Guarded { stream, binding, methods: self.methods.clone(), request: Vec::new() })
    }
}

/// A stream that enforces `require_auth`. If the server asks for a forbidden method, the read fails
/// before the driver can answer with a password. Only the server's first message needs this check,
/// because the driver refuses a second method.
pub(super) struct Guarded {
    stream: Box<dyn Stream>,
    binding: Option<Vec<u8>>,
    methods: Option<Vec<u32>>,
    /// The first bytes from the server.
    request: Vec<u8>,
}

impl Guarded {
    fn check(&mut self, received: &[u8]) -> io::Result<()> {
        let Some(permitted) = &self.methods else { return Ok(()) };
        self.request.extend(received.iter().take(REQUEST_BYTES - self.request.len()));
        let [b'R', _, _, _, _, a, b, c, d] = self.request[..] else { return Ok(()) };

        let code = u32::from_be_bytes([a, b, c, d]);
        if permitted.contains(&code) {
            return Ok(());
        }
        let method = METHODS.iter().find(|it| it.1 == Some(code)).map_or("unknown", |it| it.0);
        Err(unmet(format!("require_auth forbids the server's method, which is {method}")))
    }
}

impl AsyncRead for Guarded {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let known = buffer.filled().len();
        std::task::ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let checked = self.check(&buffer.filled()[known..]);
        Poll::Ready(checked.inspect_err(|_| buffer.set_filled(known)))
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl tls::TlsStream for Guarded {
    fn channel_binding(&self) -> tls::ChannelBinding {
        let binding = self.binding.clone();
        binding.map_or_else(tls::ChannelBinding::none, tls::ChannelBinding::tls_server_end_point)
    }
}

/// A TLS connector that does nothing, because TLS has already been negotiated on the stream.
struct Established;

impl TlsConnect<Guarded> for Established {
    type Stream = Guarded;
    type Error = Infallible;
    type Future = Ready<std::result::Result<Guarded, Infallible>>;

    fn connect(self, stream: Guarded) -> Self::Future {
        ready(Ok(stream))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;

    impl Stream for DuplexStream {}

    #[test]
    fn a_list_permits_or_forbids_methods() {
        for (list, expected) in [
            ("scram-sha-256", Some(vec![10])),
            ("md5,none", Some(vec![0, 5])),
            ("oauth", Some(vec![])),
            ("!password,!md5", Some(vec![0, 7, 9, 10])),
            ("!none,md5", None),
            ("none,!md5", None),
            ("md5,", None),
            ("scram", None),
        ] {
            assert_eq!(permitted_methods(list), expected, "{list}");
        }
    }

    #[tokio::test]
    async fn a_forbidden_method_gets_no_password_however_its_request_is_split() {
        let parameters = [("require_auth".into(), "scram-sha-256".into())].into();
        let demands = Demands::new(&parameters).unwrap();
        let mut config = Config::new();
        config.ssl_mode(SslMode::Disable).user("u").password("hunter2");

        for capacity in 1..=REQUEST_BYTES {
            let (ours, mut theirs) = tokio::io::duplex(capacity);
            let server = async {
                let length = theirs.read_u32().await.unwrap();
                theirs.read_exact(&mut vec![0; length as usize - 4]).await.unwrap();
                theirs.write_all(b"R\0\0\0\x08\0\0\0\x03").await.unwrap();
                theirs.read_u8().await.ok()
            };
            let (login, answer) = tokio::join!(demands.log_in(Box::new(ours), &config), server);

            let error = login.err().unwrap();
            assert!(error.to_string().contains("require_auth") && !error.is_transient(), "{error}");
            assert_eq!(answer, None);
        }
    }
}
