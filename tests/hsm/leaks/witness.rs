//! A witness holds no secret: its disk and memory are scanned for every secret of the HSMs.

use std::path::Path;

use casemate_crypto::Secret;
use casemate_protocol::canonical::Reader;
use casemate_protocol::messages::{Answer, Ask};
use casemate_protocol::{Attribute, AttributeType, KeyType, ObjectClass, Template};
use casemate_tests::{Build, Cluster};
use nix::unistd::geteuid;

use crate::leaks::NO_MATCHES;
use crate::leaks::fixture::memory_of;
use crate::leaks::scan::Scanner;

/// Adds the secrets in an HSM's `module.sealed`, which a development cluster stores unencrypted.
pub(crate) fn add_secrets_of(hsm: &Path, scanner: &mut Scanner) {
    let file = std::fs::read(hsm.join("data/module.sealed")).unwrap();
    let mut sealed = Reader::new(&file, "casemate/module-secrets/v1").unwrap();
    assert_eq!(sealed.u8().unwrap(), 0, "the file must be unencrypted");
    let mut secrets = Reader::new(sealed.bytes().unwrap(), "casemate/secrets/v2").unwrap();
    let _cluster: [u8; 10] = secrets.fixed().unwrap();
    let _incarnation: [u8; 16] = secrets.fixed().unwrap();
    let _hsm: [u8; 10] = secrets.fixed().unwrap();
    secrets.u64().unwrap();
    scanner.add("the incarnation's root", secrets.bytes().unwrap());
    let identity = casemate_crypto::ec::PrivateKey::from_pkcs8(secrets.bytes().unwrap()).unwrap();
    scanner.add("the identity key", identity.scalar().unwrap().expose());
    scanner.add("the receiving key", secrets.bytes().unwrap());
    for _ in 0..secrets.u32().unwrap() {
        let version = secrets.u32().unwrap();
        scanner.add(&format!("masking key {version}"), secrets.bytes().unwrap());
    }
}

pub(crate) fn import_known_key(cluster: &Cluster) -> Secret {
    let key = Secret::random(32);
    let template = Template::default()
        .with(Attribute::number(AttributeType::Class, ObjectClass::SecretKey.number()))
        .with(Attribute::number(AttributeType::KeyType, KeyType::Aes.number()))
        .with(Attribute::flag(AttributeType::Token, true))
        .with(Attribute::flag(AttributeType::Sign, true))
        .with(Attribute::new(AttributeType::Value, key.expose()));
    let made = cluster.user().unwrap().call(Ask::CreateObject(template)).unwrap();
    assert!(matches!(made, Answer::Made(_)));
    key
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn the_witness_holds_no_secret_of_its_cluster() {
    let cluster = Cluster::start_with(Build::Plain, &["--hsms", "2", "--witness"]).unwrap();
    let mut secrets = Scanner::default();
    secrets.add("a key", import_known_key(&cluster).expose());
    for number in [1, 2] {
        add_secrets_of(&cluster.path().join(format!("hsm-{number}")), &mut secrets);
    }
    let (found, files) = secrets.scan_directory(&cluster.path().join("hsm-3")).unwrap();
    assert_eq!(found, NO_MATCHES);
    let has = |name: &str| files.iter().any(|file| file.display().to_string().contains(name));
    assert!(has("data/log-") && has("witness.sealed") && !has("module."), "{files:?}");
    let (found, _) = secrets.scan_directory(&cluster.path().join("hsm-2")).unwrap();
    assert!(found.iter().any(|found| found.ends_with("masking key 2, raw")), "{found:?}");
    let memory = |number| memory_of(u32::try_from(cluster.pid_of(number).unwrap()).unwrap());
    let hsm = match memory(2) {
        Ok(hsm) => hsm,
        Err(error) => {
            assert!(!geteuid().is_root(), "the memory of a daemon cannot be read: {error}");
            println!("not run: only root may read the memory of a daemon");
            return;
        }
    };
    let found = secrets.scan("the HSM", &hsm);
    for secret in ["masking key 2", "the incarnation's root"] {
        let expected = format!("the HSM: {secret}, raw");
        assert!(found.contains(&expected), "control: {found:?}");
    }
    assert_eq!(secrets.scan("the witness", &memory(3).unwrap()), NO_MATCHES);
}
