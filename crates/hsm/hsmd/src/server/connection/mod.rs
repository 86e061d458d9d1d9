//! One client connection: TLS, framing, and concurrent requests whose replies may be reordered.
//!
//! Everything that a peer can grow is bounded: undecrypted bytes, fragments, requests in flight and unsent replies. A
//! peer that violates the protocol gets one error and is disconnected.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, Read as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use casemate_cluster::daemon::withhold_without_contact;
use casemate_crypto::wipe;
use casemate_hsm::{Answered, Call, Caller, CallerChange, Outcome};
use casemate_protocol::frame::{self, Frame};
use casemate_protocol::messages::Answer;
use casemate_protocol::{Error, limits as wire};
use mio::{Interest, Registry, Token};

use super::memory::{Memory, Reservation};
use super::requests::{Client, ReplyRoute, drive};
use super::worker::{Inbox, Parts};
use super::{ConnectionLimits, Shared, wrong_protocol};
use crate::client_certificates::ClientPolicy;
use crate::source_filter::Path;

mod handshake;
mod sending;

/// Reading pauses while more reply bytes than this are unsent.
const UNSENT_MAX: usize = 4 << 20;
/// Reading pauses while more request bytes than this are in flight.
const IN_FLIGHT_BYTES_MAX: usize = wire::MESSAGE_BYTES_MAX;
/// Requests served before the worker moves to another connection: under a millisecond of short operations.
const TURN: u32 = 64;
/// The limit of requests in flight before login.
const ANONYMOUS_IN_FLIGHT: usize = 16;
/// The retry delay for a client beyond the connection limit.
const SURPLUS_MS: u64 = 250;
/// The retry delay when the memory budget is exhausted.
const MEMORY_MS: u64 = 100;

/// When to stop reading a socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// After a short read: any further byte raises a new event.
    UntilDrained,
    /// After `WouldBlock` or the end of the stream: a close that arrived with the last byte raises no further event.
    ToTheEnd,
}

enum Stage {
    /// Waiting for the TLS handshake or the hello.
    Greeting,
    /// Serving requests.
    Open(Box<Caller>),
    /// Flushing before it closes.
    Closing,
}

pub(crate) struct Connection {
    number: u64,
    stream: mio::net::TcpStream,
    /// The client, also behind a relay.
    peer: SocketAddr,
    path: Path,
    session: rustls::ServerConnection,
    clients: ClientPolicy,
    stage: Stage,
    limits: ConnectionLimits,
    /// Decrypted bytes that are not processed yet.
    input: Vec<u8>,
    /// Incomplete fragmented requests, by sequence number.
    fragments: BTreeMap<u64, (Vec<u8>, Reservation)>,
    fragment_bytes: usize,
    in_flight: usize,
    /// The total size of the large requests in flight.
    in_flight_bytes: usize,
    /// The memory reserved for unsent replies.
    unsent_held: Reservation,
    memory: Memory,
    /// Whether `input` holds frames that a limit has deferred.
    backlog: bool,
    /// Whether the first bytes were checked for HTTP.
    seen: bool,
    surplus: bool,
    /// Bytes written since the last complete flush.
    unsent: usize,
    /// The index token that was sent last.
    token: Vec<u8>,
    opened: Instant,
    used: Instant,
    /// Requests handled so far.
    requests: u64,
    /// Requests left in the current turn.
    turn: u32,
}

impl Connection {
    pub(crate) fn new(number: u64, parts: Parts, shared: &Shared) -> Self {
        let Parts { stream, peer, path, mut session, clients, surplus } = parts;
        session.set_buffer_limit(None);
        let opened = Instant::now();
        Self {
            number,
            stream,
            peer,
            path,
            session,
            clients,
            stage: Stage::Greeting,
            limits: shared.limits,
            input: Vec::new(),
            fragments: BTreeMap::new(),
            fragment_bytes: 0,
            in_flight: 0,
            in_flight_bytes: 0,
            unsent_held: Reservation::default(),
            memory: shared.memory.clone(),
            backlog: false,
            seen: false,
            surplus,
            unsent: 0,
            token: Vec::new(),
            opened,
            used: opened,
            requests: 0,
            turn: TURN,
        }
    }

    pub(crate) const fn requests(&self) -> u64 {
        self.requests
    }

    /// Whether its turn ended with work left. No event will report that work.
    pub(crate) const fn has_more(&self) -> bool {
        self.turn == 0
    }

    pub(crate) fn register(
        &mut self,
        registry: &Registry,
        token: Token,
        interest: Interest,
    ) -> io::Result<()> {
        registry.register(&mut self.stream, token, interest)
    }

    pub(crate) fn deregister(&mut self, registry: &Registry) {
        if let Err(error) = registry.deregister(&mut self.stream) {
            tracing::debug!(%error, "a connection was not registered");
        }
    }

    /// Whether it is beyond the connection limit.
    pub(crate) const fn is_surplus(&self) -> bool {
        self.surplus
    }

    /// Whether its handshake or idle timeout has expired.
    pub(crate) fn has_timed_out(&self, now: Instant) -> bool {
        match self.stage {
            Stage::Greeting | Stage::Closing => {
                now.duration_since(self.opened) > self.limits.handshake
            }
            Stage::Open(_) => {
                self.in_flight == 0 && now.duration_since(self.used) > self.limits.idle
            }
        }
    }

    /// Overwrites the requests that TLS has decrypted in its buffer, if any arrived after `since`.
    pub(crate) fn wipe_received(&mut self, since: Instant) {
        if self.used >= since {
            drop(self.session.read_tls(&mut wipe::Reader { bytes_max: usize::MAX }));
        }
    }

    /// Reads, handles and replies until it would block or its turn ends. Returns whether the connection stays open.
    ///
    /// `buffer` is the worker's scratch space for bytes on their way into TLS.
    pub(crate) fn serve(
        &mut self,
        shared: &Arc<Shared>,
        inbox: &Arc<Inbox>,
        buffer: &mut [u8],
        reading: Reading,
    ) -> bool {
        if self.path == Path::Undecided
            && let Some(stays_open) = self.identify(shared)
        {
            return stays_open;
        }
        let buffer_bytes = buffer.len();
        self.turn = TURN;
        loop {
            // Backpressure: a slow peer must accept its replies before more requests are read.
            if self.unsent > UNSENT_MAX && !self.flush() {
                return false;
            }
            if self.backlog && !self.is_full() && !self.take_frames(shared, inbox) {
                self.flush();
                return false;
            }
            if self.backlog && self.unsent > UNSENT_MAX && self.flush() && self.unsent == 0 {
                continue;
            }
            if self.backlog || self.has_more() || self.is_full() {
                return self.flush();
            }
            let mut received = match self.stream.read(buffer) {
                Ok(0) => return false,
                Ok(length) => buffer.get(..length).unwrap_or_default(),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => &[],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(_) => return false,
            };
            if !self.seen && !self.reject_http(shared, received) {
                return false;
            }
            let drained = match reading {
                Reading::ToTheEnd => received.is_empty(),
                Reading::UntilDrained => received.len() < buffer_bytes,
            };
            loop {
                let open = self.decrypt(shared, &mut received);
                if !self.take_frames(shared, inbox) || !open {
                    // Try to send the error.
                    self.flush();
                    return false;
                }
                if received.is_empty() {
                    break;
                }
            }
            if !self.flush() {
                return false;
            }
            if drained && !self.backlog {
                return true;
            }
        }
    }

    /// Feeds received bytes to TLS. Returns whether the connection stays open.
    fn decrypt(&mut self, shared: &Shared, received: &mut &[u8]) -> bool {
        if !received.is_empty()
            && let Err(error) = self.session.read_tls(received)
        {
            tracing::debug!(peer = %self.peer, %error, "TLS read failed");
            return false;
        }
        match self.session.process_new_packets() {
            Ok(state) => self.take_plaintext(state.plaintext_bytes_to_read()),
            Err(error) => {
                shared.rejections.log(self.peer, &wrong_protocol::tls_cause(&error));
                false
            }
        }
    }

    /// Whether a limit on requests in flight or unsent replies is reached.
    fn is_full(&self) -> bool {
        let limit = match &self.stage {
            Stage::Open(caller) if caller.log_in.is_some() => self.limits.in_flight,
            Stage::Greeting | Stage::Open(_) | Stage::Closing => {
                self.limits.in_flight.min(ANONYMOUS_IN_FLIGHT)
            }
        };
        self.in_flight >= limit
            || self.in_flight_bytes > IN_FLIGHT_BYTES_MAX
            || self.unsent > UNSENT_MAX
    }

    /// Answers an HTTP request with an explanation. Returns whether the connection stays open.
    ///
    /// The request has been read, so closing does not send a reset that would discard the answer.
    fn reject_http(&mut self, shared: &Shared, received: &[u8]) -> bool {
        self.seen = !received.is_empty();
        // An HTTP client sends more than three bytes at once.
        if !received.first_chunk().is_some_and(|first| wrong_protocol::is_http(*first)) {
            return true;
        }
        shared.rejections.log(self.peer, &"it speaks HTTP, not TLS");
        let told = io::Write::write(&mut self.stream, wrong_protocol::HTTP_ANSWER).is_ok();
        tracing::debug!(peer = %self.peer, told, "a peer that speaks HTTP");
        false
    }

    /// Moves decrypted bytes out of TLS, which buffers only a few records.
    fn take_plaintext(&mut self, length: usize) -> bool {
        if length == 0 {
            // A read of zero bytes means that the peer has closed.
            return !matches!(self.session.reader().read(&mut [0; 1]), Ok(0));
        }
        self.used = Instant::now();
        self.input.reserve(length);
        let mut reader = self.session.reader();
        while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
            let taken = chunk.len();
            self.input.extend_from_slice(chunk);
            reader.consume(taken);
        }
        true
    }

    fn take_frames(&mut self, shared: &Arc<Shared>, inbox: &Arc<Inbox>) -> bool {
        let input = std::mem::take(&mut self.input);
        let mut at = 0;
        let mut stays_open = true;
        self.backlog = false;
        while stays_open {
            if self.has_more() || self.is_full() {
                // Defer the remaining frames, and stop reading.
                self.backlog = at < input.len();
                break;
            }
            match frame::read(&input[at..]) {
                Ok(None) => {
                    // Reject an incomplete frame as soon as it exceeds the limit.
                    let waits = input.len() - at;
                    if waits > self.message_bytes_max() + frame::HEADER_BYTES {
                        stays_open = self.reject(shared, 0, Error::MessageTooLarge);
                    }
                    break;
                }
                Ok(Some(Frame { header, payload, taken })) => {
                    at += taken;
                    let message = self.assemble(shared, header.sequence, header.more, payload);
                    stays_open = match message {
                        Ok(None) => true,
                        Ok(Some((message, held))) => {
                            self.message(shared, inbox, header.sequence, message, held)
                        }
                        Err(error) => self.reject(shared, header.sequence, error),
                    };
                }
                Err(error) => stays_open = self.reject(shared, 0, error),
            }
        }
        self.input = input;
        wipe::drain(&mut self.input, at);
        stays_open
    }

    /// Returns the message size limit, which rises with the hello and with login.
    fn message_bytes_max(&self) -> usize {
        match &self.stage {
            Stage::Open(caller) if caller.log_in.is_some() => wire::MESSAGE_BYTES_MAX,
            Stage::Open(_) => wire::STRANGER_BYTES_MAX,
            Stage::Greeting | Stage::Closing => wire::HELLO_BYTES_MAX,
        }
    }

    /// Reassembles fragments. Returns the message once it is complete.
    fn assemble(
        &mut self,
        shared: &Shared,
        sequence: u64,
        more: bool,
        payload: &[u8],
    ) -> Result<Option<(Bytes, Reservation)>, Error> {
        let waiting = self.fragments.remove(&sequence);
        let known = waiting.is_some();
        let (mut message, mut held) = waiting.unwrap_or_default();
        self.fragment_bytes -= message.len();
        let length = message.len() + payload.len();
        let too_many = more && self.fragments.len() >= wire::MESSAGES_BEGUN_MAX;
        if self.fragment_bytes + length > self.message_bytes_max() || too_many {
            return Err(Error::MessageTooLarge);
        }
        if !held.resize(&shared.memory, length) {
            return Err(Error::Busy(MEMORY_MS));
        }
        if !known && !more {
            return Ok(Some((Bytes::copy_from_slice(payload), held)));
        }
        if !known {
            message.reserve_exact(frame::first_capacity(payload.len(), more));
        }
        message.extend_from_slice(payload);
        if !more {
            return Ok(Some((message.into(), held)));
        }
        self.fragment_bytes += length;
        self.fragments.insert(sequence, (message, held));
        Ok(None)
    }

    fn message(
        &mut self,
        shared: &Arc<Shared>,
        inbox: &Arc<Inbox>,
        sequence: u64,
        message: Bytes,
        held: Reservation,
    ) -> bool {
        if !self.follow_client_policy(shared) {
            return false;
        }
        let outcome = match &self.stage {
            Stage::Greeting => return self.greet(shared, sequence, &message),
            Stage::Closing => return true,
            Stage::Open(_) if shared.stopping.load(Ordering::Relaxed) => {
                Outcome::error(Error::ShuttingDown)
            }
            Stage::Open(caller) => shared
                .reader
                .handle(caller, Call { sequence, request: message, now: shared.clock.now() }),
        };
        self.requests += 1;
        self.turn = self.turn.saturating_sub(1);
        let connection = self.number;
        let bytes = held.bytes();
        let route = || ReplyRoute {
            shared: Arc::clone(shared),
            inbox: Arc::clone(inbox),
            client: match &self.stage {
                Stage::Open(caller) => Client::of(caller),
                Stage::Greeting | Stage::Closing => Client::Unauthenticated(self.peer.ip()),
            },
            connection,
            sequence,
            held,
        };
        match drive(outcome, route) {
            Some(answered) => self.reply(shared, sequence, answered),
            None => {
                self.in_flight += 1;
                self.in_flight_bytes += bytes;
            }
        }
        true
    }

    /// Sends a reply that another thread produced.
    pub(crate) fn answer(
        &mut self,
        shared: &Arc<Shared>,
        sequence: u64,
        answered: Answered,
        held: &Reservation,
    ) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(held.bytes());
        self.reply(shared, sequence, answered);
    }

    fn reply(&mut self, shared: &Arc<Shared>, sequence: u64, answered: Answered) {
        if let Stage::Open(caller) = &mut self.stage {
            match answered.caller {
                CallerChange::Same => {}
                CallerChange::LoggedIn(log_in) => caller.log_in = Some(log_in),
                CallerChange::LoggedOut => caller.log_in = None,
            }
        }
        let mut reply = answered.reply;
        withhold_without_contact(&shared.reader, answered.leaves, &mut reply);
        crate::self_tests::screen(&mut reply);
        let token = shared.reader.index_token();
        // Client threads read replies in any order, so every reply that exposes state carries its index token.
        let exposes_state = !matches!(reply.answer, Some(Answer::Data(_)));
        if exposes_state || token != self.token {
            reply.index.clone_from(&token);
            self.token = token;
        }
        self.write_reply(sequence, reply);
    }
}
