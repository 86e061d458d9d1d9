//! The hello exchange, client certificate checks, and closing a connection with an error.

use std::sync::Arc;

use casemate_hsm::Caller;
use casemate_protocol::messages::{
    ClientHello, PROTOCOL_MAX, PROTOCOL_MIN, Reply, ServerHello, WireError,
};
use casemate_protocol::{Error, statements};
use prost::Message as _;

use super::super::Shared;
use super::{Connection, SURPLUS_MS, Stage};
use crate::clock::Clock;
use crate::source_filter::Rules;

impl Connection {
    pub(crate) fn is_admitted(&self, rules: &Rules) -> bool {
        rules.admits(self.peer, self.path)
    }

    /// Reads a relay's header. Until TLS may begin, it returns whether the connection stays open.
    pub(super) fn identify(&mut self, shared: &Shared) -> Option<bool> {
        match shared.filter.load().identify(self.peer, &self.stream) {
            Ok(Some(found)) => {
                (self.peer, self.path) = found;
                None
            }
            Ok(None) => Some(true),
            Err(cause) => {
                shared.rejections.log(self.peer, &cause);
                Some(false)
            }
        }
    }

    /// Logs a protocol error, sends it to the peer, and closes the connection.
    pub(super) fn reject(&mut self, shared: &Shared, sequence: u64, error: Error) -> bool {
        shared.rejections.log(self.peer, &error);
        self.end_with(sequence, error)
    }

    pub(super) fn end_with(&mut self, sequence: u64, error: Error) -> bool {
        if matches!(self.stage, Stage::Greeting) {
            let hello =
                ServerHello { error: Some(WireError::from(error)), ..ServerHello::default() };
            self.write(0, &hello.encode_to_vec());
        } else {
            self.write(sequence, &Reply::error(error).encode_to_vec());
        }
        self.stage = Stage::Closing;
        false
    }

    /// Returns the SHA-256 of the client's certificate, if it presented one that is trusted.
    fn trusted_certificate(&self) -> Option<[u8; 32]> {
        let chain = self.session.peer_certificates()?;
        // The system time, as in the TLS handshake.
        let trusted = self.clients.trusts(chain, Clock::machine());
        chain.first().filter(|_| trusted).map(|der| casemate_crypto::digest::sha256(&[der]))
    }

    /// Applies a changed mTLS policy, and returns whether the connection stays open. A disconnected client reconnects,
    /// and presents its certificate or learns that it needs one.
    pub(super) fn follow_client_policy(&mut self, shared: &Shared) -> bool {
        if !shared.reader.client_trust_changed(&self.clients.registered) {
            return true;
        }
        self.clients.registered = shared.reader.client_trust();
        let certificate = self.trusted_certificate();
        let revoked = matches!(&self.stage, Stage::Open(caller) if caller.certificate.is_some());
        certificate.is_some() || !(revoked || self.clients.registered.is_enforced())
    }

    pub(super) fn greet(&mut self, shared: &Arc<Shared>, sequence: u64, message: &[u8]) -> bool {
        let Ok(hello) = ClientHello::decode(message) else {
            return self.reject(shared, 0, Error::Malformed);
        };
        if sequence != 0 {
            return self.reject(shared, 0, Error::Malformed);
        }
        if self.surplus {
            return self.end_with(0, Error::ConnectionLimit(SURPLUS_MS));
        }
        if hello.protocol_max < PROTOCOL_MIN || hello.protocol_min > PROTOCOL_MAX {
            return self.reject(shared, 0, Error::VersionUnsupported);
        }
        let certificate = self.trusted_certificate();
        let required = self.limits.certificate || self.clients.registered.is_enforced();
        if required && certificate.is_none() {
            return self.end_with(0, Error::ClientCertificateRequired);
        }
        let mut nonce = [0; 32];
        casemate_crypto::random::fill(&mut nonce);
        let mut answer = shared.reader.hello(nonce);
        if !hello.cluster.is_empty() && hello.cluster != answer.cluster {
            return self.reject(shared, 0, Error::ClusterMismatch);
        }
        let exporter =
            self.session.export_keying_material([0; 32], statements::CHANNEL_BINDING_LABEL, None);
        let Ok(exporter) = exporter else { return self.reject(shared, 0, Error::Internal) };
        answer.protocol = hello.protocol_max.min(PROTOCOL_MAX);
        answer.connections = self.limits.workers;
        self.write(0, &answer.encode_to_vec());
        // On `[::]`, IPv4 clients appear as mapped addresses, which would all share one IPv6 prefix.
        let source = self.peer.ip().to_canonical();
        self.stage =
            Stage::Open(Box::new(Caller { source, certificate, exporter, nonce, log_in: None }));
        true
    }
}
