//! A cluster under attested custody on simulated SEV-SNP guests, each under a generated root.

use std::fs;

use casemate_evidence::testing::SimulatedGuest;
use casemate_tests::Build;

use super::{Running, create};
use crate::daemon::custody::site::{CUSTOMER, Machine, Site};

fn launch(machine: &Machine, guest: &SimulatedGuest, settings: &str) -> Running {
    let device = machine.directory.join("guest.simulated-snp");
    fs::write(&device, guest.save()).unwrap();
    Running::start(Build::Testing, machine, &device, settings)
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn signing_a_list_with_a_launch_measurement_warns() {
    let site = Site::new();
    let text = format!("name = 'a'\nnumber = 1\n{}", SimulatedGuest::new([1; 48]).tables());
    fs::write(site.path("list.toml"), text).unwrap();
    let output =
        site.casemate(&format!("cluster accept-list sign list.toml --output list.pem {CUSTOMER}"));
    assert!(output.contains("warning: SEV-SNP is experimental"), "{output}");
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn a_guest_joins_unless_its_policy_firmware_image_or_root_is_refused() {
    let site = Site::new();
    let [mut first, mut second, mut with_tpm] =
        [1, 2, 3].map(|number| site.idle_machine(number, 1));
    let [founder, listed] = [[1; 48]; 2].map(SimulatedGuest::new);
    (first.tables, second.tables) = (founder.tables(), listed.tables());
    site.sign_list(1, &[&first, &second, &with_tpm]);
    let (_first, join) = create(&site, &first, |settings| launch(&first, &founder, settings));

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
        launch(&second, &guest, &join).wait_for_exit();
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
