//! What someone gains who could use a host's TPM, with the listed PCR values, before the cluster existed.

use std::fs;

use casemate_crypto::digest::sha256;
use casemate_crypto::{Secret, aes};
use casemate_hsm::{Joiner, ThisHsm, Witness};
use casemate_platform::Platform;
use casemate_protocol::canonical::{Reader, Writer};
use casemate_protocol::identity::{ClusterId, HsmId};
use casemate_tests::{Build, until};

use super::{Running, cluster_key_sha256, create, initialize};
use crate::daemon::custody::site::{Machine, Site, verify_hsm};

const DOMAIN: &str = "casemate/module-secrets/v1";
const OWN_CLUSTER: ClusterId = ClusterId::from_bytes([1; 10]);

fn platform(machine: &Machine) -> Platform {
    Platform::open(Some(&machine.directory.join("tpm.sock"))).unwrap()
}

/// The key that names no cluster, and that of a cluster of their own.
fn keys_known_earlier(machine: &Machine) -> [Secret; 2] {
    let platform = platform(machine);
    [platform.sealing_key(DOMAIN), platform.cluster_sealing_key(OWN_CLUSTER).unwrap()]
}

/// Decrypts `module.sealed`, whose header must name this cluster, or none.
fn unseal(machine: &Machine, header: Option<ClusterId>, key: &Secret) -> Option<Secret> {
    let bytes = fs::read(machine.directory.join("data/module.sealed")).unwrap();
    let mut reader = Reader::new(&bytes, DOMAIN).unwrap();
    match header {
        Some(it) => assert_eq!((reader.u8(), reader.fixed()), (Ok(3), Ok(*it.as_bytes()))),
        None => assert_eq!(reader.u8(), Ok(2)),
    }
    aes::open_gcm_once(key.expose(), DOMAIN.as_bytes(), reader.bytes().unwrap()).ok()
}

fn seal(header: Option<ClusterId>, key: &Secret, keys: &Secret) -> Vec<u8> {
    let (mut writer, mut sealed) = (Writer::new(DOMAIN), Vec::new());
    aes::seal_gcm_once(key.expose(), DOMAIN.as_bytes(), keys.expose(), &mut sealed).unwrap();
    match header {
        Some(cluster) => writer.u8(3).fixed(cluster.as_bytes()),
        None => writer.u8(2),
    };
    let content = writer.bytes(&sealed).finish();
    [&content[..], &sha256(&[&content])].concat()
}

/// Leaves only this file in the data directory.
fn plant(machine: &Machine, file: &str, header: Option<ClusterId>, key: &Secret, keys: &Secret) {
    let data = machine.directory.join("data");
    drop(fs::remove_dir_all(&data));
    fs::create_dir(&data).unwrap();
    fs::write(data.join(file), seal(header, key, keys)).unwrap();
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn no_earlier_key_opens_the_secrets_of_a_first_joined_or_restored_hsm() {
    let site = Site::new();
    let mut machines = [1, 2, 3].map(|number| site.idle_machine(number, 1));
    let earlier = machines.each_ref().map(keys_known_earlier);
    site.sign_list(1, &machines.each_ref());
    let [first, joined, restored] = &mut machines;
    let (daemon, join) = create(&site, first, |it| Running::on_tpm(Build::Plain, first, it));
    site.casemate("cluster backup --output file.backup");
    joined.start_with(&join);
    site.user(joined);
    drop(daemon);
    restored.start_with("restore = true");
    let address = restored.address(2223);
    site.casemate(&format!(
        "cluster restore file.backup --key recovery.key --address {address} --accept-list list-1.pem"
    ));
    site.user(restored);

    let cluster = ClusterId::of_digest(&cluster_key_sha256(&site));
    for (machine, earlier) in machines.iter_mut().zip(earlier) {
        machine.boot(1);
        let actual = platform(machine).cluster_sealing_key(cluster).unwrap();
        assert!(unseal(machine, Some(cluster), &actual).is_some());
        assert!(earlier.iter().all(|key| unseal(machine, Some(cluster), key).is_none()));
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn keys_that_were_sealed_under_an_earlier_key_get_no_evidence() {
    let site = Site::new();
    let [first, target] = [1, 2].map(|number| site.idle_machine(number, 1));
    let [unbound, own] = keys_known_earlier(&target);
    site.sign_list(1, &[&first, &target]);
    let (_first, join) = create(&site, &first, |it| Running::on_tpm(Build::Plain, &first, it));
    let (digest, version) = (cluster_key_sha256(&site), env!("CARGO_PKG_VERSION").to_owned());
    let this = ThisHsm {
        id: HsmId::from_bytes([0; 10]),
        address: target.address(2223),
        peer_address: target.address(2224),
        zone: "a".to_owned(),
        version,
        protection: String::new(),
        has_pool_key: false,
    };
    for (file, keys, role) in [
        ("module.joining", Joiner::attested(this, digest).unwrap().export(), ""),
        ("witness.sealed", Witness::attested(digest).unwrap().export(), "witness = true\n"),
    ] {
        for (header, key, cause) in [
            (None, &unbound, "they get no evidence"),
            (Some(OWN_CLUSTER), &own, "belong to another cluster"),
            (Some(ClusterId::of_digest(&digest)), &own, "not sealed by this image"),
        ] {
            plant(&target, file, header, key, &keys);
            Running::on_tpm(Build::Plain, &target, &format!("{role}{join}")).wait_for_exit();
            assert!(target.log().contains(cause), "{file}, {cause}: {}", target.log());
        }
    }
    assert_eq!(site.status()["hsms"].as_array().unwrap().len(), 1);
}

/// Its disk could be one that was prepared for a cluster key of someone's choice.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_first_hsm_that_read_its_keys_from_the_disk_is_not_verified() {
    let site = Site::new();
    let mut first = site.idle_machine(1, 1);
    site.sign_list(1, &[&first]);
    let [anchor, list] = ["ca.crt", "list-1.pem"].map(|name| site.path(name));
    let settings =
        format!("[create]\n[custody]\ntrust_anchor = {anchor:?}\naccept_list = {list:?}");
    for starts in 1..=2 {
        first.boot(1);
        first.start_with(&settings);
        until("the HSM", || (first.log().matches("ready listen").count() == starts).then_some(()));
    }
    site.casemate(&format!(
        "cluster initialize --address {} --csr cluster.csr",
        first.address(2223)
    ));
    site.expect_failure(&verify_hsm(&first, "list-1.pem"), "restarted");
}

/// Release 0.4 reads only the form that names no cluster. Activation replaces the file, and a
/// rotated masking key is kept in the replicated state instead.
#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn secrets_that_name_no_cluster_keep_that_form_when_they_are_rewritten() {
    let site = Site::new();
    let mut first = site.idle_machine(1, 1);
    site.sign_list(1, &[&first]);
    drop(initialize(&site, &first, |it| Running::on_tpm(Build::Plain, &first, it)));
    let cluster = ClusterId::of_digest(&cluster_key_sha256(&site));
    let [unbound, _] = keys_known_earlier(&first);
    let bound = platform(&first).cluster_sealing_key(cluster).unwrap();
    let created = unseal(&first, Some(cluster), &bound).unwrap();
    let file = first.directory.join("data/module.sealed");
    fs::write(&file, seal(None, &unbound, &created)).unwrap();

    first.start_with("");
    until("the restart", || (first.log().matches("ready listen").count() == 2).then_some(()));
    site.activate();
    assert_ne!(unseal(&first, None, &unbound).unwrap().expose(), created.expose());

    let activated = fs::read(&file).unwrap();
    site.casemate("cluster rotate-masking-key");
    until("the rotation", || first.log().contains("rotating the masking key").then_some(()));
    site.casemate("user create --username later --role crypto-user --password letmein-later");
    assert_eq!(fs::read(&file).unwrap(), activated);

    first.boot(1);
    first.start_with("");
    site.user(&first);
    assert!(site.casemate("user list").contains("later"));
    assert!(first.log().contains("the sealing key does not depend on the cluster"));
}
