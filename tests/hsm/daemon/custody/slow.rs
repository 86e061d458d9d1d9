//! The life of an attested cluster, and what its provider may try.

use std::fs;

use casemate_crypto::digest;
use casemate_hsm::{Joiner, ThisHsm};
use casemate_protocol::canonical::Writer;
use casemate_sdk::admin::backup::RestoreTarget;
use casemate_sdk::admin::{Admin, HsmId};
use casemate_sdk::provider::claims::Join;
use casemate_sdk::{Config, provider::Health};

use super::site::{CUSTOMER, Machine, new_ca};
use super::*;

fn id(health: &Health) -> HsmId {
    HsmId::from_bytes(health.identity.as_ref().unwrap().hsm.as_slice().try_into().unwrap())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The configuration with which a daemon outside a pool joins `member`.
fn joining(member: &Machine, address: &str) -> String {
    let key = hex(&member.port().health().unwrap().custody.unwrap().cluster_key_sha256);
    format!("[join]\naddresses = ['{address}']\n[custody]\ncluster_key_sha256 = '{key}'")
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn two_hsms_and_a_witness_return_after_a_power_loss() {
    let site = Site::new();
    let mut machines = [1, 2, 3].map(|number| site.machine(number, 1));
    site.found(&machines.each_ref());
    let [first, second, witness] = &machines;
    second.run(first.invitation(), Stage::Member);
    witness.run(Claim { witness: true, ..first.invitation() }, Stage::Member);
    until("three voters", || {
        let members = first.port().health().ok()?.status?.hsms;
        (members.iter().filter(|it| it.votes && it.protection == "measured-tpm").count() == 3)
            .then_some(())
    });
    let public = generate(&site.user(first));

    machines.iter_mut().for_each(Machine::power_off);
    for machine in &mut machines {
        machine.boot(1);
        machine.start();
    }
    expect_signs(&site.user(&machines[1]), &public);
    // This write needs the witness.
    machines[0].power_off();
    site.use_machine(&machines[1]);
    let create = "user create --username late --role crypto-user --password letmein-late";
    until("a write", || site.try_casemate(create).ok());
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_newer_list_upgrades_the_members_and_an_older_one_is_refused() {
    let site = Site::new();
    let (old, spare, new) = (site.machine(1, 1), site.machine(2, 1), site.machine(3, 2));
    site.found(&[&old, &spare]);
    let public = generate(&site.user(&old));
    assert_eq!(refusal(new.port().claim(old.invitation())), Some(Refusal::HostNotAccepted));

    site.sign_list(2, &[&new]);
    let first = id(&old.port().health().unwrap());
    assert!(site.casemate("cluster accept-list set list-2.pem").contains(&first.to_string()));
    site.expect_failure("cluster accept-list set list-1.pem", "a higher number");
    assert!(site.casemate("cluster accept-list show").contains("number 2"));
    assert!(site.casemate("cluster status").contains("(unlisted)"));
    assert_eq!(refusal(spare.port().check_claim(old.invitation())), Some(Refusal::HostNotAccepted));

    new.run(old.invitation(), Stage::Member);
    expect_signs(&site.user(&new), &public);
    until("the removal", || old.port().remove_hsm(first).ok());
    site.use_machine(&new);
    until("one listed member", || {
        let status = new.port().health().ok()?.status?;
        (status.hsms.len() == 1 && !status.hsms[0].unlisted && !status.voters_change).then_some(())
    });
    expect_signs(&site.user(&new), &public);
    site.expect_failure(&format!("cluster set-join-policy managed {CUSTOMER}"), "attested custody");
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn an_unlisted_tpm_or_image_is_refused_by_the_members() {
    let site = Site::new();
    let (first, mut listed) = (site.machine(1, 1), site.idle_machine(2, 1));
    site.found(&[&first, &listed]);
    let join = joining(&first, &first.address(2224));
    // Its PCRs are those of a listed host.
    let mut loose = site.idle_machine(3, 1);
    loose.start_with(&join);
    assert!(loose.failure().contains("endorsement key"), "{}", loose.log());
    listed.boot(9);
    listed.start_with(&join);
    assert!(listed.failure().contains("the image is not on the list"), "{}", listed.log());
    assert!(first.log().contains("the image is not on the list"));
    assert_eq!(first.members(), 1);

    fs::remove_dir_all(listed.directory.join("data")).unwrap();
    listed.boot(1);
    listed.start_with(&join);
    site.user(&listed);
    assert_eq!(first.members(), 2);
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn planted_keys_never_get_evidence() {
    let site = Site::new();
    let (first, mut target) = (site.machine(1, 1), site.idle_machine(2, 1));
    site.found(&[&first, &target]);
    let keys = target.directory.join("data/module.joining");

    // The provider's own image, on the listed TPM, seals keys that the provider knows.
    target.boot(9);
    target.start_with(&joining(&first, &target.address(2999)));
    let sealed = until("the keys", || fs::read(&keys).ok());
    let this = ThisHsm {
        id: HsmId::from_bytes([0; 10]),
        address: target.address(2223),
        peer_address: target.address(2224),
        zone: "a".to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        protection: String::new(),
        has_pool_key: false,
    };
    let cluster_key = first.port().health().unwrap().custody.unwrap().cluster_key_sha256;
    let known = Joiner::attested(this, cluster_key.try_into().unwrap()).unwrap().export();
    let plain = Writer::new("casemate/module-secrets/v1").u8(0).bytes(known.expose()).finish();
    let plain = [&plain[..], &digest::sha256(&[&plain])].concat();

    for (planted, cause) in
        [(sealed, "not sealed by this image"), (plain, "`sealing.provider` differs")]
    {
        target.boot(1);
        fs::write(&keys, &planted).unwrap();
        target.start_with(&joining(&first, &first.address(2224)));
        assert!(target.failure().contains(cause), "{}", target.log());
        assert_eq!((first.members(), fs::read(&keys).unwrap()), (1, planted));
    }
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_cluster_on_the_providers_terms_fails_verification() {
    let site = Site::new();
    let [genuine, other] = [1, 2].map(|number| site.machine(number, 1));
    let custody = site.sign_list(1, &[&genuine, &other]);
    // The provider signs the customer's list with a CA of its own.
    let own = new_ca("customer");
    fs::write(site.path("own.crt"), own.pem()).unwrap();
    fs::write(site.path("own.key"), own.key().serialize_pem()).unwrap();
    site.casemate(
        "cluster accept-list sign list.toml --output own.pem --customer-key own.key --customer-cert own.crt",
    );
    let list = fs::read_to_string(site.path("own.pem")).unwrap();
    assert!(casemate_sdk::provider::first_custody(&list, &site.customer.pem()).is_err());
    site.create(&other, casemate_sdk::provider::first_custody(&list, &own.pem()).unwrap());
    site.expect_failure(&verify_hsm(&other, "list-1.pem"), "another trust anchor");

    // It shows a genuine HSM, and the other cluster's request.
    let request = fs::read(site.path("cluster.csr")).unwrap();
    site.create(&genuine, custody);
    site.casemate(&verify_hsm(&genuine, "list-1.pem"));
    fs::write(site.path("cluster.csr"), request).unwrap();
    site.expect_failure(&verify_hsm(&genuine, "list-1.pem"), "not for the key that it generated");
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_backup_is_unlocked_only_for_fresh_evidence_under_the_current_list() {
    let site = Site::new();
    let mut first = site.machine(1, 1);
    let [dropped, new] = [(2, 1), (3, 2)].map(|(number, image)| site.machine(number, image));
    site.found(&[&first, &dropped]);
    let public = generate(&site.user(&first));
    site.sign_list(2, &[&first, &dropped]);
    site.casemate("cluster accept-list set list-2.pem");
    let backup = first.port().back_up().unwrap();
    assert!(backup.is_attested().unwrap());
    fs::write(site.path("file.backup"), &backup.0).unwrap();
    site.casemate("cluster drill file.backup --key recovery.key");
    first.power_off();
    let current = site.sign_list(3, &[&new]);

    let offer = |machine: &Machine| {
        let restore = Start::Restore(casemate_protocol::messages::Empty {});
        let health = machine.run(claim(restore, Custody::default()), Stage::Empty);
        assert_eq!(refusal(machine.port().restore(&backup, None)), Some(Refusal::BackupUnknown));
        let address = machine.address(2223);
        let fingerprint = RestoreTarget::fingerprint_of(&health.identity.unwrap());
        (format!("cluster unlock-backup --address {address} --key recovery.key"), fingerprint)
    };
    let (unlock, fingerprint) = offer(&dropped);
    site.expect_failure(&format!("{unlock} --module {fingerprint}"), "under attested custody");
    site.expect_failure(&format!("{unlock} --accept-list list-1.pem"), "number 2 or higher");
    site.expect_failure(&format!("{unlock} --accept-list list-3.pem"), "not on the list");
    assert_eq!(refusal(dropped.port().restore(&backup, None)), Some(Refusal::BackupUnknown));

    let unlock = format!("{} --accept-list list-3.pem", offer(&new).0);
    let offered = site.casemate(&format!("{unlock} --dry-run"));
    let time = offered.strip_prefix("the provider offers the backup of ").unwrap();
    let (time, _) = time.split_once(',').unwrap();
    let refused = site.try_casemate(&format!("{unlock} --not-before 2999-01-01T00:00:00Z"));
    let refused = refused.unwrap_err();
    assert!(refused.contains(&format!("is dated {time}, before 2999-01-01")), "{refused}");
    assert_eq!(refusal(new.port().restore(&backup, None)), Some(Refusal::BackupUnknown));
    let unlocked = site.casemate(&format!("{unlock} --not-before {time}"));
    assert_eq!(unlocked.lines().next(), offered.lines().next());
    new.port().restore(&backup, None).unwrap();
    assert_eq!(new.reach(Stage::Member).custody.unwrap().accept_list, current.accept_list);
    expect_signs(&site.user(&new), &public);

    // The backup's own list would admit it.
    let mut stale = site.idle_machine(1, 1);
    fs::remove_dir_all(stale.directory.join("data")).unwrap();
    stale.start();
    let join = Start::Join(Join { addresses: vec![new.address(2224)] });
    let custody = Custody { accept_list: Vec::new(), ..new.invitation().custody.unwrap() };
    stale.port().claim(claim(join, custody)).unwrap();
    assert!(stale.failure().contains("not on the list"), "{}", stale.log());
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_cluster_is_created_and_restored_without_a_provider() {
    let site = Site::new();
    let [mut first, mut second] = [1, 2].map(|number| site.idle_machine(number, 1));
    site.sign_list(1, &[&first, &second]);
    let [anchor, list] = ["ca.crt", "list-1.pem"].map(|name| site.path(name));
    first.start_with(&format!(
        "[create]\n[custody]\ntrust_anchor = {anchor:?}\naccept_list = {list:?}"
    ));
    let address = first.address(2223);
    site.casemate(&format!("cluster initialize --address {address} --csr cluster.csr"));
    site.casemate(&verify_hsm(&first, "list-1.pem"));
    let hsm = Admin::connect(Config::uninitialized(&address));
    hsm.initialize(&site.certify(&[&first]), &site.customer.pem()).unwrap();
    site.activate();
    let public = generate(&site.user(&first));
    site.casemate("cluster backup --output file.backup");
    first.power_off();

    second.start_with("restore = true");
    let address = second.address(2223);
    let restore = format!(
        "cluster restore file.backup --key recovery.key --address {address} --accept-list list-1.pem"
    );
    site.expect_failure(
        &format!("{restore} --not-before 2999-01-01T00:00:00Z"),
        "nothing was sent",
    );
    let restored = site.casemate(&format!("{restore} --not-before 2020-01-01T00:00:00+01:00"));
    assert!(restored.starts_with("the backup is of "), "{restored}");
    expect_signs(&site.user(&second), &public);
}
