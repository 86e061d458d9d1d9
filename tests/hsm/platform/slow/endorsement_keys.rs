//! Hosts whose maker, here `swtpm_localca`, certified only their RSA-2048 and P-384 endorsement keys.

use std::fs;
use std::process::Command;

use casemate_evidence::{Challenge, ChallengeSecret, Offer};
use casemate_tests::{Build, Tpm};

use super::{Running, create};
use crate::daemon::custody::site::{CUSTOMER, Site};
use crate::platform::{booted, open, tool};

const MAKER: &str = "[[tpm_maker]]\nname = 'swtpm'\ncertificates = ['maker/swtpm-localca-rootca-cert.pem', 'maker/issuercert.pem']\n";

/// Makes the TPM of a machine, and saves one of its certificates as the customer does, in `NUMBER/certificate.der`.
fn manufacture(site: &Site, number: u8, index: &str) {
    let [maker, ca, setup] = ["maker", "localca.conf", "setup.conf"].map(|name| site.path(name));
    let (machine, directory) = (site.path(&number.to_string()), maker.display());
    for directory in [&maker, &machine.join("state")] {
        fs::create_dir_all(directory).unwrap();
    }
    let files = format!(
        "statedir = {directory}\nsigningkey = {directory}/signkey.pem\n\
         issuercert = {directory}/issuercert.pem\ncertserial = {directory}/certserial\n"
    );
    fs::write(&ca, files).unwrap();
    let tools = format!(
        "create_certs_tool = swtpm_localca\ncreate_certs_tool_config = {}\ncreate_certs_tool_options = /dev/null\n",
        ca.display()
    );
    fs::write(&setup, tools).unwrap();
    let mut command = Command::new("swtpm_setup");
    command.args(["--tpm2", "--create-ek-cert", "--config"]).arg(setup);
    let output = command.arg("--tpmstate").arg(machine.join("state")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    tool(&Tpm::start(&machine), &format!("tpm2_nvread {index} -o certificate.der"));
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn hosts_with_certified_rsa_and_p384_keys_create_join_report_and_restore() {
    let site = Site::new();
    for (number, index) in [(1, "0x01c00002"), (2, "0x01c00016")] {
        manufacture(&site, number, index);
    }
    // Some TPMs pad the certificate.
    let padded = site.path("2/certificate.der");
    fs::write(&padded, [fs::read(&padded).unwrap(), vec![0xff; 40]].concat()).unwrap();
    let [rsa, mut p384, mut unlisted] = [1, 2, 3].map(|number| site.idle_machine(number, 1));
    let boot = &rsa.tables[rsa.tables.find("[[firmware]]").unwrap()..];
    let hosts = [("rsa", 1), ("p384", 2)].map(|(name, number)| {
        format!("[[host]]\nname = '{name}'\nendorsement_key = '{number}/certificate.der'\n")
    });
    let sign = |more: &str| {
        let text = format!("name = 'production'\nnumber = 1\n{boot}{}{more}", hosts.concat());
        fs::write(site.path("list.toml"), text).unwrap();
        site.try_casemate(&format!(
            "cluster accept-list sign list.toml --output list-1.pem {CUSTOMER}"
        ))
    };
    assert!(sign("").unwrap().contains("warning: the list has no [[tpm_maker]]"));
    let refused = sign("[[tpm_maker]]\nname = 'other'\ncertificates = 'ca.crt'").unwrap_err();
    assert!(
        refused.contains("host \"rsa\": `endorsement_key`: no [[tpm_maker]] issued"),
        "{refused}"
    );
    assert!(!sign(MAKER).unwrap().contains("warning"));

    let (first, join) = create(&site, &rsa, |it| Running::on_tpm(Build::Plain, &rsa, it));
    site.casemate("cluster backup --output file.backup");
    unlisted.start_with(&join);
    assert!(unlisted.failure().contains("the host is not on the list"), "{}", unlisted.log());
    p384.start_with(&join);
    site.user(&p384);
    let status = site.status();
    assert_eq!([&status["hsms"][0]["host"], &status["hsms"][1]["host"]], ["rsa", "p384"]);
    site.casemate("cluster attest --accept-list list-1.pem --output report.json");
    site.casemate(
        "cluster verify-attestation report.json --accept-list list-1.pem --trust-anchor ca.crt",
    );

    drop(first);
    p384.boot(1);
    fs::remove_dir_all(p384.directory.join("data")).unwrap();
    p384.start_with("restore = true");
    let address = p384.address(2223);
    site.casemate(&format!(
        "cluster restore file.backup --key recovery.key --address {address} --accept-list list-1.pem"
    ));
    site.user(&p384);
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn every_key_answers_after_more_power_losses_than_the_tpm_tolerates_wrong_passwords() {
    let directory = tempfile::tempdir().unwrap();
    let offers = open(&booted(directory.path(), 1)).all_offers().unwrap();
    assert_eq!(offers.len(), 3);
    for _ in 0..5 {
        let tpm = booted(directory.path(), 1);
        let platform = open(&tpm);
        for offer in &offers {
            let offer = Offer::decode(&offer.encode()).unwrap();
            let challenge = Challenge::new(&ChallengeSecret::from_bytes([1; 32]), &offer).unwrap();
            let evidence = platform.attest(&challenge, &[2; 32]).unwrap();
            assert_eq!(evidence.key_type(), challenge.credential.unwrap().key_type());
        }
    }
}
