//! A cluster under attested custody on simulated SEV-SNP guests, each under a generated root.

use std::fs::{self, File};
use std::process::{Child, Command};

use casemate_crypto::digest::sha256;
use casemate_evidence::testing::SimulatedGuest;
use casemate_sdk::Config;
use casemate_sdk::admin::Admin;
use casemate_tests::{Build, program, until};
use rcgen::{CertificateSigningRequestParams, PublicKeyData as _};

use crate::site::{Machine, Site, verify_hsm};

/// A daemon in a guest. Dropping it cuts the power.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn launch(machine: &Machine, guest: &SimulatedGuest, settings: &str) -> Running {
    let [data, device, configuration, log] = ["data", "guest.simulated-snp", "hsmd.toml", "log"]
        .map(|name| machine.directory.join(name));
    let [client, peer] = [2223, 2224].map(|port| machine.address(port));
    let text = format!(
        "data_directory = {data:?}\nlisten = '{client}'\npeer_listen = '{peer}'\n{settings}\n\
         [sealing]\nprovider = 'measured'\ndevice = {device:?}"
    );
    fs::write(&device, guest.save()).unwrap();
    fs::write(&configuration, text).unwrap();
    let mut command = Command::new(program(Build::Testing, "casemate-hsmd"));
    command.arg("--config").arg(configuration).stderr(File::create(log).unwrap());
    Running(command.spawn().unwrap())
}

/// Creates, verifies and activates a cluster. Returns its first daemon, and the settings with which others join.
fn create(site: &Site, first: &Machine, guest: &SimulatedGuest) -> (Running, String) {
    let [anchor, list] = ["ca.crt", "list-1.pem"].map(|name| site.path(name));
    let settings =
        format!("[create]\n[custody]\ntrust_anchor = {anchor:?}\naccept_list = {list:?}");
    let daemon = launch(first, guest, &settings);
    until("the first HSM", || first.log().contains("ready").then_some(()));
    let address = first.address(2223);
    site.casemate(&format!("cluster initialize --address {address} --csr cluster.csr"));
    site.casemate(&verify_hsm(first, "list-1.pem"));
    let hsm = Admin::connect(Config::uninitialized(&address));
    hsm.initialize(&site.certify(&[first]), &site.customer.pem()).unwrap();
    site.activate();

    let request = fs::read_to_string(site.path("cluster.csr")).unwrap();
    let key = CertificateSigningRequestParams::from_pem(&request).unwrap().public_key;
    let key = sha256(&[&key.subject_public_key_info()]).map(|byte| format!("{byte:02x}")).concat();
    let peer = first.address(2224);
    (daemon, format!("[join]\naddresses = ['{peer}']\n[custody]\ncluster_key_sha256 = '{key}'"))
}

#[test]
fn a_guest_joins_unless_its_policy_firmware_image_or_root_is_refused() {
    let site = Site::new();
    let [mut first, mut second, mut with_tpm] =
        [1, 2, 3].map(|number| site.idle_machine(number, 1));
    let [founder, listed] = [[1; 48]; 2].map(SimulatedGuest::new);
    (first.tables, second.tables) = (founder.tables(), listed.tables());
    site.sign_list(1, &[&first, &second, &with_tpm]);
    let (_first, join) = create(&site, &first, &founder);

    let changed = |change: fn(&mut SimulatedGuest)| {
        let mut guest = listed.clone();
        change(&mut guest);
        guest
    };
    for (guest, cause) in [
        (changed(|guest| guest.debug = true), "policy allows debugging"),
        (changed(|guest| guest.firmware.snp -= 1), "firmware is too old"),
        (changed(|guest| guest.measurement[0] ^= 1), "the image is not on the list"),
        (SimulatedGuest::new([1; 48]), "does not chain to a root on the list"),
    ] {
        let mut refused = launch(&second, &guest, &join);
        until("the exit", || refused.0.try_wait().unwrap());
        for log in [first.log(), second.log()] {
            assert!(log.contains(cause), "{cause}: {log}");
        }
        fs::remove_dir_all(second.directory.join("data")).unwrap();
    }

    // A login shows that the guest has the cluster's secrets: after joining, and after a power loss.
    let joined = launch(&second, &listed, &join);
    site.user(&second);
    drop(joined);
    let _second = launch(&second, &listed, &join);
    site.user(&second);
    with_tpm.start_with(&join);
    site.user(&with_tpm);
    let status = site.status();
    let hsms = status["hsms"].as_array().unwrap();
    let protection: Vec<_> = hsms.iter().map(|hsm| &hsm["protection"]).collect();
    assert_eq!(protection, ["measured-sev-snp", "measured-sev-snp", "measured-tpm"]);
}
