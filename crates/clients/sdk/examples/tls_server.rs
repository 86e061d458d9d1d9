//! An HTTPS server on rustls whose P-256 key stays in the HSM.
//!
//! Usage: `tls_server ADDRESS KEY_LABEL CERTIFICATE_CHAIN.pem`
#![expect(clippy::print_stderr, reason = "the example's log")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use casemate_sdk::{Client, Credentials, MechanismType, PrivateKey, ecdsa_signature_to_der};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{ServerConfig, ServerConnection, SignatureAlgorithm, SignatureScheme, StreamOwned};

type Result<T, E = Box<dyn std::error::Error>> = std::result::Result<T, E>;

#[derive(Clone, Debug)]
struct HsmKey {
    client: Arc<Client>,
    key: PrivateKey,
}

impl SigningKey for HsmKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        if offered.contains(&self.scheme()) { Some(Box::new(self.clone())) } else { None }
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for HsmKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        self.client
            .sign(&self.key, MechanismType::EcdsaSha256, message)
            .and_then(|signature| ecdsa_signature_to_der(&signature))
            .map_err(|error| rustls::Error::General(error.to_string()))
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP256_SHA256
    }
}

fn serve(config: Arc<ServerConfig>, socket: TcpStream) -> Result<()> {
    let mut stream = StreamOwned::new(ServerConnection::new(config)?, socket);
    for header in BufReader::new(&mut stream).lines() {
        if header?.is_empty() {
            break;
        }
    }
    stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nhello from rustls\n")?;
    stream.conn.send_close_notify();
    Ok(stream.flush()?)
}

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let [address, label, chain] = arguments.as_slice() else {
        return Err("usage: tls_server ADDRESS KEY_LABEL CERTIFICATE_CHAIN.pem".into());
    };
    let client = Arc::new(Client::connect()?);
    client.login(&Credentials::from_env()?)?;
    let key = HsmKey { key: client.find_private_key(label)?, client };

    let chain = CertificateDer::pem_file_iter(chain)?.collect::<Result<_, _>>()?;
    let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, Arc::new(key))));
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = Arc::new(builder.with_no_client_auth().with_cert_resolver(identity));

    for socket in TcpListener::bind(address)?.incoming() {
        let (config, socket) = (Arc::clone(&config), socket?);
        std::thread::spawn(move || {
            if let Err(error) = serve(config, socket) {
                eprintln!("connection failed: {error}");
            }
        });
    }
    Ok(())
}
