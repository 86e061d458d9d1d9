//! A cluster with known keys, a daemon whose debug output is saved, and a capturing relay in front of it.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use casemate_client::{Client, ClientError, Config};
use casemate_crypto::{Secret, ec, rsa};
use casemate_protocol::messages::{Answer, Ask, Empty};
use casemate_protocol::{Attribute, AttributeType, Curve, KeyType, ObjectClass, Role, Template};
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, USER_PASSWORD, program};
use prost::Message as _;

use crate::leaks::relay::Relay;
use crate::leaks::scan::Scanner;

/// Kills the process when dropped.
pub(crate) struct ChildGuard(pub(crate) Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            self.0.wait().unwrap();
        }
    }
}

pub(crate) struct Fixture {
    // Declared first, so that the daemon is killed before the cluster's directory is removed.
    daemon: ChildGuard,
    pub(crate) cluster: Cluster,
    pub(crate) relay: Relay,
    /// The configuration of clients that go through the relay.
    pub(crate) config: PathBuf,
    /// A scanner for the imported keys.
    pub(crate) keys: Scanner,
}

fn key_template(label: &str, class: ObjectClass, key_type: KeyType) -> Template {
    let flags = [AttributeType::Token, AttributeType::Private, AttributeType::Sensitive];
    let mut template = Template::default()
        .with(Attribute::number(AttributeType::Class, class.number()))
        .with(Attribute::number(AttributeType::KeyType, key_type.number()))
        .with(Attribute::new(AttributeType::Label, label))
        .with(Attribute::flag(AttributeType::Extractable, false))
        .with(Attribute::flag(AttributeType::Sign, true));
    flags.into_iter().for_each(|flag| template.set(Attribute::flag(flag, true)));
    template
}

/// Returns templates for four types of key, and adds their secret parts to `scanner`.
pub(crate) fn known_keys(scanner: &mut Scanner) -> Vec<Template> {
    let (aes, hmac) = (Secret::random(32), Secret::random(64));
    scanner.add("the AES key", aes.expose());
    scanner.add("the HMAC key", hmac.expose());
    let ec = ec::PrivateKey::generate(ec::Curve::P256).unwrap().scalar().unwrap();
    scanner.add("the P-256 scalar", ec.expose());
    let rsa = rsa::PrivateKey::generate(2_048, rsa::PUBLIC_EXPONENT).unwrap().components().unwrap();
    for (name, number) in [
        ("private exponent", &rsa.private_exponent),
        ("first prime", &rsa.prime_1),
        ("second prime", &rsa.prime_2),
        ("first exponent", &rsa.exponent_1),
        ("second exponent", &rsa.exponent_2),
        ("coefficient", &rsa.coefficient),
    ] {
        scanner.add(&format!("the RSA {name}"), number.expose());
    }
    let secret = ObjectClass::SecretKey;
    let mut aes_template = key_template("planted-aes", secret, KeyType::Aes)
        .with(Attribute::new(AttributeType::Value, aes.expose()));
    aes_template.set(Attribute::flag(AttributeType::Encrypt, true));
    aes_template.set(Attribute::flag(AttributeType::Decrypt, true));
    let private = ObjectClass::PrivateKey;
    vec![
        aes_template,
        key_template("planted-hmac", secret, KeyType::HmacSha256)
            .with(Attribute::new(AttributeType::Value, hmac.expose())),
        key_template("planted-ec", private, KeyType::Ec)
            .with(Attribute::new(AttributeType::EcParams, Curve::P256.ec_params()))
            .with(Attribute::new(AttributeType::Value, ec.expose())),
        key_template("planted-rsa", private, KeyType::Rsa)
            .with(Attribute::new(AttributeType::Modulus, rsa.modulus))
            .with(Attribute::new(AttributeType::PublicExponent, rsa.public_exponent))
            .with(Attribute::new(AttributeType::PrivateExponent, rsa.private_exponent.expose()))
            .with(Attribute::new(AttributeType::Prime1, rsa.prime_1.expose()))
            .with(Attribute::new(AttributeType::Prime2, rsa.prime_2.expose()))
            .with(Attribute::new(AttributeType::Exponent1, rsa.exponent_1.expose()))
            .with(Attribute::new(AttributeType::Exponent2, rsa.exponent_2.expose()))
            .with(Attribute::new(AttributeType::Coefficient, rsa.coefficient.expose())),
    ]
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let cluster = Cluster::start(Build::Plain).unwrap();
        cluster.dev(&["down"]).unwrap();
        let settings = cluster.path().join("hsm-1/hsmd.toml");
        let mut text = std::fs::read_to_string(&settings).unwrap();
        text.push_str("\n[log]\nlevel = \"debug\"\n\n[limits]\nsnapshot_every = 100\n");
        std::fs::write(&settings, text).unwrap();
        let output = |name: &str| File::create(cluster.path().join(name)).unwrap();
        let daemon = Command::new(program(Build::Plain, "casemate-hsmd"))
            .arg("--config")
            .arg(&settings)
            .stdin(Stdio::null())
            .stdout(output("stdout"))
            .stderr(output("stderr"))
            .spawn();
        let daemon = ChildGuard(daemon.unwrap());
        let relay = Relay::start(cluster.address()).unwrap();
        let config = std::fs::read_to_string(cluster.config_path()).unwrap();
        let via_relay = config.replace(&cluster.address(), &relay.address.to_string());
        assert_ne!(config, via_relay);
        let config = cluster.path().join("relay.toml");
        std::fs::write(&config, via_relay).unwrap();
        let mut keys = Scanner::default();
        let templates = known_keys(&mut keys);
        let fixture = Self { daemon, cluster, relay, config, keys };
        fixture.wait_for_the_daemon();
        fixture.import_keys(&templates);
        fixture
    }

    fn wait_for_the_daemon(&self) {
        let (client, start) = (self.client(), Instant::now());
        while let Err(error) = client.call_within(Ask::Ping(Empty {}), Duration::from_millis(500)) {
            assert!(start.elapsed() < Duration::from_secs(30), "{error}: {}", self.output());
        }
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(Config::load(&self.config).map_err(ClientError::from).unwrap())
    }

    pub(crate) fn logged_in(&self, user: &str, role: Role) -> Client {
        let client = self.client();
        let password = if role == Role::Admin { ADMIN_PASSWORD } else { USER_PASSWORD };
        client.log_in(user, password, Some(role)).unwrap();
        client
    }

    /// Imports the keys from a separate process, so that the application under test never holds them.
    fn import_keys(&self, templates: &[Template]) {
        let mut keys = Vec::new();
        templates.iter().for_each(|template| template.encode_length_delimited(&mut keys).unwrap());
        let mut application = self.application("plant");
        application.0.stdin.take().unwrap().write_all(&keys).unwrap();
        assert!(application.0.wait().unwrap().success());
    }

    pub(crate) fn application(&self, mode: &str) -> ChildGuard {
        let error = File::create(self.cluster.work().join("application")).unwrap();
        let child = Command::new(env!("CARGO_BIN_EXE_application"))
            .args([self.config.as_os_str(), mode.as_ref()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(error)
            .spawn();
        ChildGuard(child.unwrap())
    }

    /// The daemon's standard output and error so far.
    pub(crate) fn output(&self) -> String {
        let read = |name| std::fs::read_to_string(self.cluster.path().join(name)).unwrap();
        format!("{}{}", read("stdout"), read("stderr"))
    }

    /// Creates enough objects to trigger a snapshot.
    pub(crate) fn force_snapshots(&self, client: &Client) {
        for number in 0..150_u32 {
            let template = Template::default()
                .with(Attribute::number(AttributeType::Class, ObjectClass::Data.number()))
                .with(Attribute::flag(AttributeType::Token, true))
                .with(Attribute::new(AttributeType::Label, number.to_string()));
            assert!(matches!(client.call(Ask::CreateObject(template)).unwrap(), Answer::Made(_)));
        }
    }

    pub(crate) fn wait_until_ready(&self, application: &mut ChildGuard) {
        let mut line = String::new();
        BufReader::new(application.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        let stderr = std::fs::read_to_string(self.cluster.work().join("application")).unwrap();
        assert_eq!(line, "ready\n", "{stderr}");
    }

    pub(crate) fn daemon_pid(&self) -> u32 {
        self.daemon.0.id()
    }
}

/// Reads every readable mapping of a process, which is a superset of its core dump.
pub(crate) fn memory_of(pid: u32) -> io::Result<Vec<u8>> {
    let process = Path::new("/proc").join(pid.to_string());
    let maps = std::fs::read_to_string(process.join("maps"))?;
    let mut memory = File::open(process.join("mem"))?;
    let mut all = Vec::new();
    for line in maps.lines().filter(|line| !line.contains("[v")) {
        let mut words = line.split(' ');
        let (range, permissions) = (words.next().unwrap_or(""), words.next().unwrap_or(""));
        let Some((from, to)) = range.split_once('-').filter(|_| permissions.starts_with('r'))
        else {
            continue;
        };
        let number = |text| u64::from_str_radix(text, 16).unwrap();
        let mut part = vec![0; usize::try_from(number(to) - number(from)).unwrap()];
        memory.seek(SeekFrom::Start(number(from)))?;
        // Mapped pages beyond the end of a file cannot be read.
        if memory.read_exact(&mut part).is_ok() {
            // Most pages were never written, and scanning them would take most of the time.
            for page in part.chunks(4_096).filter(|page| *page != [0; 4_096]) {
                all.extend_from_slice(page);
            }
        }
    }
    Ok(all)
}
