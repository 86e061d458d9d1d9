//! The transport: other protocols on the port, TLS versions, and silent or slow peers.

use std::io::Write as _;
use std::time::{Duration, Instant};

use casemate_protocol::messages::{Answer, Ask, Empty};
use casemate_tests::{Build, Cluster};

use crate::robustness::connection::{Connection, TIMEOUT, read_to_end, tcp};
use crate::robustness::fixture::Fixture;

/// A fatal alert, protocol_version (70).
const PROTOCOL_VERSION: [u8; 7] = [21, 3, 3, 0, 2, 2, 70];

/// A TLS 1.2 ClientHello, without the `supported_versions` extension.
fn hello_of_tls_1_2() -> Vec<u8> {
    let mut body = vec![0x03, 0x03];
    body.extend([7; 32]);
    body.push(0);
    body.extend([0, 4, 0xc0, 0x2b, 0xc0, 0x2f]);
    body.extend([1, 0]);
    let groups = [0, 10, 0, 4, 0, 2, 0, 23];
    let algorithms = [0, 13, 0, 4, 0, 2, 4, 3];
    body.extend([0, 16]);
    body.extend(groups);
    body.extend(algorithms);
    let length = u8::try_from(body.len()).unwrap();
    let handshake = [&[1, 0, 0, length][..], &body].concat();
    let length = u8::try_from(handshake.len()).unwrap();
    [&[22, 3, 1, 0, length][..], &handshake].concat()
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn other_protocols_are_refused_at_once_and_logged() {
    let fixture = Fixture::start("");
    let quick = Duration::from_secs(2);
    for request in [
        "GET / HTTP/1.1\r\nHost: hsm\r\n\r\n",
        "POST /x HTTP/1.0\r\n\r\n",
        "PRI * HTTP/2.0\r\n\r\n",
    ] {
        let mut peer = tcp(&fixture.address());
        peer.write_all(request.as_bytes()).unwrap();
        let start = Instant::now();
        let response = String::from_utf8(read_to_end(&mut peer)).unwrap();
        assert!(start.elapsed() < quick, "{request}");
        assert!(response.starts_with("HTTP/1.1 400 "), "{response}");
        assert!(response.contains("TLS 1.3") && response.contains("casemate"), "{response}");
    }
    fixture.assert_unharmed("HTTP");
    assert!(fixture.cluster.log().contains("speaks HTTP"), "{}", fixture.cluster.log());
    let mut noise = 0x9e37_79b9_7f4a_7c15_u64;
    for round in 0..32 {
        let mut peer = tcp(&fixture.address());
        let mut bytes = Vec::new();
        for _ in 0..64 {
            noise ^= noise << 13;
            noise ^= noise >> 7;
            noise ^= noise << 17;
            bytes.extend(noise.to_be_bytes());
        }
        // Avoid the content type of a handshake record, for which the daemon would wait for more bytes.
        bytes[0] |= 0x80;
        peer.write_all(&bytes).unwrap();
        let start = Instant::now();
        // At most a TLS alert.
        assert!(read_to_end(&mut peer).len() <= 7, "{round}");
        assert!(start.elapsed() < quick, "{round}");
    }
    fixture.assert_unharmed("random bytes");
    assert!(fixture.cluster.log().contains("not TLS"), "{}", fixture.cluster.log());
    let start = Instant::now();
    // The log is rate-limited, so repeat until the line appears.
    while !fixture.cluster.log().contains("TLS 1.2") {
        let mut peer = tcp(&fixture.address());
        peer.write_all(&hello_of_tls_1_2()).unwrap();
        assert_eq!(read_to_end(&mut peer), PROTOCOL_VERSION);
        assert!(start.elapsed() < TIMEOUT, "{}", fixture.cluster.log());
        std::thread::sleep(Duration::from_millis(100));
    }
    fixture.assert_unharmed("TLS 1.2");
}

/// Protects recorded traffic against a future quantum computer.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn key_exchange_is_hybrid_ml_kem() {
    let fixture = Fixture::start("");
    let connection = Connection::tls(&fixture.address());
    assert_eq!(connection.key_exchange(), Some(rustls::NamedGroup::X25519MLKEM768));
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn tls_1_2_is_refused_on_the_peer_port() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "2"]).unwrap();
    let mut peer = tcp(&cluster.address().replace(":2223", ":2224"));
    peer.write_all(&hello_of_tls_1_2()).unwrap();
    assert_eq!(read_to_end(&mut peer), PROTOCOL_VERSION);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn log_of_refused_connections_is_rate_limited() {
    let fixture = Fixture::start("");
    let lines = || fixture.cluster.log().lines().filter(|line| line.contains("refused")).count();
    let start = Instant::now();
    for _ in 0..400 {
        let mut peer = tcp(&fixture.address());
        peer.write_all(b"\xff\xff\xff\xff\xff\xff\xff\xff").unwrap();
        read_to_end(&mut peer);
    }
    let seconds = usize::try_from(start.elapsed().as_secs()).unwrap() + 2;
    assert!(lines() >= 5, "{}", fixture.cluster.log());
    assert!(lines() <= 5 * seconds, "{} lines in {seconds} s", lines());
    fixture.assert_unharmed("a flood of refused peers");
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn silent_slow_and_idle_connections_are_closed() {
    let fixture = Fixture::start("[limits]\nhandshake_seconds = 1\nidle_seconds = 2");
    let address = fixture.address();
    let closed_within = |min_ms: u64, max_ms: u64, start: Instant| {
        let took = start.elapsed();
        assert!(took >= Duration::from_millis(min_ms), "closed too early: {took:?}");
        assert!(took < Duration::from_millis(max_ms), "closed too late: {took:?}");
    };
    // TCP only.
    let start = Instant::now();
    read_to_end(&mut tcp(&address));
    closed_within(900, 4_000, start);
    // A ClientHello, one byte at a time.
    let start = Instant::now();
    let mut peer = tcp(&address);
    for byte in hello_of_tls_1_2().iter().cycle().take(400) {
        if peer.write_all(&[*byte]).is_err() || start.elapsed() > Duration::from_secs(6) {
            break;
        }
        std::thread::sleep(Duration::from_millis(50));
        if start.elapsed() < Duration::from_millis(800) {
            continue;
        }
    }
    closed_within(900, 5_000, start);
    // TLS without a protocol hello.
    let start = Instant::now();
    assert_eq!(Connection::tls(&address).wait_for_close(), None);
    closed_within(900, 4_000, start);
    // A protocol hello that arrives too slowly to complete.
    let start = Instant::now();
    let mut slow = Connection::tls(&address);
    let header = [0, 0, 0, 200, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    for byte in header.iter().chain(&[0; 200]) {
        if slow.raw(&[*byte]).is_err() || start.elapsed() > Duration::from_secs(6) {
            break;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    closed_within(900, 5_000, start);
    // Idle after the hellos.
    let start = Instant::now();
    let mut idle = Connection::open(&address);
    assert_eq!(idle.wait_for_close(), None);
    closed_within(1_900, 6_000, start);
    // Control: an active connection stays open.
    let start = Instant::now();
    let mut busy = Connection::open(&address);
    while start.elapsed() < Duration::from_millis(3_500) {
        assert!(matches!(busy.ask(Ask::Ping(Empty {})), Answer::Done(_)));
        std::thread::sleep(Duration::from_millis(200));
    }
    fixture.assert_unharmed("half-open and idle peers");
}
