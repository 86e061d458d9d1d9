//! The security policy's table of secrets: each leaves the daemon's memory when its row says.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use casemate_client::Client;
use casemate_crypto::{Secret, aes, ec, hybrid};
use casemate_protocol::messages::{
    Answer, Ask, BackUp, BackupHeader, Empty, Gcm, MechanismUse, ObjectReference, Operation,
    Parameter, UnwrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, Curve, KeyType, Mechanism, ObjectClass, Role, Template, statements,
};
use casemate_raw_client::RawClient;
use casemate_sdk::admin::backup::RecoveryKey;
use casemate_tests::{ADMIN_PASSWORD, Build, Cluster, USER_PASSWORD, until};
use nix::unistd::geteuid;
use prost::Message as _;

use crate::leaks::fixture::{known_keys, memory_of};
use crate::leaks::scan::Scanner;
use crate::leaks::witness::add_secrets_of;
use crate::leaks::{NO_MATCHES, add_passwords};

/// The time that the policy promises.
const LIMIT: Duration = Duration::from_secs(10);

fn made(client: &Client, ask: Ask) -> ObjectReference {
    let Answer::Made(made) = client.call(ask).unwrap() else { panic!("no object was made") };
    made.object.unwrap()
}

fn by(mechanism: Mechanism) -> Option<MechanismUse> {
    let gcm = Parameter::Gcm(Gcm { tag_bits: 128, ..Gcm::default() });
    let parameter = (mechanism == Mechanism::AesGcm).then_some(gcm);
    Some(MechanismUse { mechanism: mechanism.number(), parameter })
}

fn use_key(client: &Client, key: &ObjectReference, mechanism: Mechanism) {
    let (key, data) = (Some(key.clone()), vec![7; 32].into());
    let operation = Operation { key, mechanism: by(mechanism), data, ..Operation::default() };
    let ask = match mechanism {
        Mechanism::AesGcm => Ask::Encrypt,
        Mechanism::AesEcb => Ask::Decrypt,
        _ => Ask::Sign,
    };
    client.call(ask(operation)).unwrap();
}

fn template(class: ObjectClass, key_type: KeyType) -> Template {
    Template::default()
        .with(Attribute::number(AttributeType::Class, class.number()))
        .with(Attribute::number(AttributeType::KeyType, key_type.number()))
}

/// Imports and unwraps keys of each family, uses them, and adds them to `secrets`.
fn use_keys(client: &Client, token: bool, secrets: &mut Scanner) -> Vec<ObjectReference> {
    let lifetime = Attribute::flag(AttributeType::Token, token);
    let mut templates = known_keys(secrets);
    let mut random = |name| {
        let secret = Secret::random(32);
        secrets.add(name, secret.expose());
        secret
    };
    let [edwards, wrapping, unwrapped] =
        ["the Ed25519 seed", "the wrapping key", "the unwrapped AES key"].map(&mut random);
    let value = |secret: &Secret| Attribute::new(AttributeType::Value, secret.expose());
    let curve = Attribute::new(AttributeType::EcParams, Curve::Ed25519.ec_params());
    templates.push(
        template(ObjectClass::PrivateKey, KeyType::EcEdwards).with(curve).with(value(&edwards)),
    );
    let aes = template(ObjectClass::SecretKey, KeyType::Aes);
    templates.push(
        aes.clone().with(value(&wrapping)).with(Attribute::flag(AttributeType::Unwrap, true)),
    );
    let import = |mut template: Template| {
        template.set(lifetime.clone());
        made(client, Ask::CreateObject(template))
    };
    let mut keys: Vec<_> = templates.into_iter().map(import).collect();
    let unwrapping_key = keys.pop();

    let ec = ec::PrivateKey::generate(ec::Curve::P384).unwrap();
    secrets.add("the unwrapped P-384 scalar", ec.scalar().unwrap().expose());
    let wrapping = aes::Key::new(wrapping.expose()).unwrap();
    for (template, material) in
        [(template(ObjectClass::PrivateKey, KeyType::Ec), ec.to_pkcs8().unwrap()), (aes, unwrapped)]
    {
        let request = UnwrapKey {
            unwrapping_key: unwrapping_key.clone(),
            mechanism: by(Mechanism::AesKeyWrapKwp),
            wrapped: wrapping.wrap_padded(material.expose()).unwrap().into(),
            template: Some(template.with(lifetime.clone())),
        };
        keys.push(made(client, Ask::UnwrapKey(request)));
    }
    use Mechanism::{AesEcb, AesGcm, Ecdsa, Eddsa, Sha256Hmac, Sha256RsaPkcs};
    for (key, mechanism) in
        keys.iter().zip([AesEcb, Sha256Hmac, Ecdsa, Sha256RsaPkcs, Eddsa, Ecdsa, AesGcm])
    {
        use_key(client, key, mechanism);
    }
    keys.extend(unwrapping_key);
    keys
}

/// Logs in and out. Returns the connection, which stays open.
fn use_a_ticket(cluster: &Cluster, secrets: &mut Scanner) -> RawClient {
    let mut connection = RawClient::open(&cluster.address()).unwrap();
    let answer = connection.log_in("app", USER_PASSWORD, Role::CryptoUser.number()).unwrap();
    let Answer::LoggedIn(login) = answer else { panic!("the login failed") };
    secrets.add("the secret of a ticket", &login.secret);
    assert!(matches!(connection.ask(Ask::LogOut(Empty {})).unwrap(), Answer::Done(_)));
    connection
}

fn take_a_backup(cluster: &Cluster, secrets: &mut Scanner) {
    let (recovery, name) = (RecoveryKey::generate().unwrap(), cluster.work().join("officer"));
    recovery.write(&name, 1, 1, &[]).unwrap();
    let (name, ca) = (name.display(), cluster.path().join("customerCA").display().to_string());
    let command = format!(
        "cluster name-recipients {name}.pub --customer-key {ca}.key --customer-cert {ca}.crt"
    );
    cluster.casemate(&command.split(' ').collect::<Vec<_>>()).unwrap();
    let admin = cluster.client().unwrap();
    admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
    let read = |backup: &[u8], piece| {
        let request = BackUp { backup: backup.to_vec(), piece, ..BackUp::default() };
        let Answer::BackupPiece(piece) = admin.call(Ask::BackUp(request)).unwrap() else {
            panic!()
        };
        piece
    };
    let first = read(&[], 0);
    assert!((1..100).any(|piece| read(&first.backup, piece).last));
    let header = BackupHeader::decode(first.record.as_slice()).unwrap();
    let recovery = hybrid::PrivateKey::from_bytes(recovery.to_bytes().unwrap().expose()).unwrap();
    let key = recovery.open(&statements::backup(&header), &header.keys[0].sealed).unwrap();
    secrets.add("a backup's key", key.expose());
}

#[derive(Debug, Default)]
struct TlsSecrets(Mutex<Vec<(String, Vec<u8>)>>);

impl rustls::KeyLog for TlsSecrets {
    fn log(&self, label: &str, _client_random: &[u8], secret: &[u8]) {
        self.0.lock().unwrap().push((label.to_owned(), secret.to_vec()));
    }
}

fn connect_and_close(cluster: &Cluster, secrets: &mut Scanner) {
    let log = Arc::<TlsSecrets>::default();
    drop(RawClient::tls_with_key_log(&cluster.address(), Arc::<TlsSecrets>::clone(&log)).unwrap());
    let logged = log.0.lock().unwrap();
    assert!(logged.len() >= 4);
    logged.iter().for_each(|(label, secret)| secrets.add(label, secret));
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn each_secret_leaves_the_daemons_memory() {
    if !geteuid().is_root() {
        return println!("not run: only root may read the memory of a daemon");
    }
    let mut cluster =
        Cluster::start_with(Build::Plain, &["--hsms", "1", "--mode", "fips"]).unwrap();
    cluster.become_admin();
    let pid = u32::try_from(cluster.pid().unwrap()).unwrap();
    let [mut token, mut session, mut idle, mut others, mut kept] = <[Scanner; 5]>::default();
    add_passwords(&mut others);
    take_a_backup(&cluster, &mut others);
    let (leaving, staying) = (cluster.user().unwrap(), cluster.user().unwrap());
    let idle_keys = use_keys(&staying, false, &mut idle);
    let destroyed = [use_keys(&leaving, true, &mut token), use_keys(&leaving, false, &mut session)];
    // These keys stay, and must not keep what the earlier ones have left on a stack.
    use_keys(&leaving, true, &mut kept);
    for key in destroyed.concat() {
        leaving.call(Ask::DestroyObject(key)).unwrap();
    }
    leaving.log_out().unwrap();
    let _open = use_a_ticket(&cluster, &mut others);
    connect_and_close(&cluster, &mut others);

    std::thread::sleep(LIMIT);
    let memory = memory_of(pid).unwrap();
    let gone = [("token", token), ("session", session), ("idle", idle), ("others", others)];
    assert_eq!(gone.map(|(name, secrets)| secrets.scan(name, &memory)).concat(), NO_MATCHES);
    use_key(&staying, &idle_keys[0], Mechanism::AesEcb);

    // Control: the scan finds the secrets that are in use. They end with the process.
    add_secrets_of(&cluster.path().join("hsm-1"), &mut kept);
    let found = kept.scan("kept", &memory).join("\n");
    for secret in [
        "the AES key",
        "HMAC",
        "P-256",
        "first prime",
        "Ed25519",
        "masking key",
        "root",
        "identity",
        "receiving",
    ] {
        assert!(found.contains(secret), "{secret}: {found}");
    }
    let admin = cluster.client().unwrap();
    admin.log_in("admin", ADMIN_PASSWORD, Some(Role::Admin)).unwrap();
    let Answer::Status(status) = admin.call(Ask::Status(Empty {})).unwrap() else { panic!() };
    admin.call(Ask::Zeroize(status.cluster)).unwrap();
    let has_memory =
        || std::fs::read(format!("/proc/{pid}/maps")).is_ok_and(|maps| !maps.is_empty());
    until("the daemon exits", || (!has_memory()).then_some(()));
}
