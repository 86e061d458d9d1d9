//! `casemate cluster accept-list measure`, on the logs and images of `boots.py`.

use std::fs;
use std::path::Path;
use std::process::Command;

use casemate_evidence::{AcceptList, Challenge, ChallengeSecret};
use casemate_platform::Platform;
use casemate_tests::Tpm;

use crate::daemon::custody::site::Site;
use crate::platform::{open, tool};

fn site_with_boots() -> Site {
    let site = Site::new();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("hsm/platform/boots.py");
    let mut python = Command::new("python3");
    assert!(python.arg("-B").arg(script).current_dir(site.path("")).status().unwrap().success());
    site
}

fn measure(site: &Site, arguments: &str) -> String {
    site.casemate(&format!("cluster accept-list measure {arguments} --output boot.toml"));
    fs::read_to_string(site.path("boot.toml")).unwrap()
}

/// Returns the name of the image that these tables accept the host's evidence for, or the refusal.
fn verdict(host: &Platform, tables: &str) -> Result<String, String> {
    let own = host.describe();
    let text = format!("name = 'a'\nnumber = 1\n{}{tables}", &own[..own.find("[[f").unwrap()]);
    let list = AcceptList::from_toml(&text, &mut |name| Err(name.to_owned())).unwrap();
    let secret = ChallengeSecret::from_bytes([1; 32]);
    let evidence = host.attest(&Challenge::new(&secret, host.offer()).unwrap(), &[2; 32]).unwrap();
    list.verify(&evidence, &secret, &[2; 32]).map(|it| it.image).map_err(|it| it.to_string())
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_server_with_a_vendors_program_is_accepted_by_its_log_also_for_a_newer_image() {
    let site = site_with_boots();
    let boot = |name: &str| {
        let tpm = Tpm::start(&site.path("tpm"));
        let extensions = fs::read_to_string(site.path(&format!("{name}.extensions"))).unwrap();
        tool(&tpm, &format!("tpm2_pcrextend {extensions}"));
        (open(&tpm), tpm)
    };
    let (host, tpm) = boot("server-1");
    let logged = measure(&site, "server-1.log");
    assert!(verdict(&host, &logged).is_ok());
    let built = fs::read_to_string(site.path("1.toml")).unwrap();
    let refusal = verdict(&host, &(measure(&site, "server-linux.log") + &built)).unwrap_err();
    assert!(refusal.starts_with("the image is not on the list: PCR 4 is "), "{refusal}");
    assert!(refusal.ends_with("(the EFI programs that ran); the closest entry is \"release 1\""));
    drop((host, tpm));

    let (host, _tpm) = boot("server-2");
    assert!(verdict(&host, &logged).is_err());
    for arguments in ["server-1.log --image 2.efi", "server-linux.log --image 1.efi --image 2.efi"]
    {
        assert_eq!(verdict(&host, &measure(&site, arguments)).as_deref(), Ok("release 2"));
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn on_plain_firmware_the_values_are_those_of_the_build() {
    let site = site_with_boots();
    let image = |text: &str| toml::from_str::<toml::Table>(text).unwrap()["image"][0].clone();
    let mut built = image(&fs::read_to_string(site.path("2.toml")).unwrap());
    // The other two are for firmware that does not announce the boot option.
    built["pcr4"].as_array_mut().unwrap().truncate(2);
    for file in ["2.efi", "2-signed.efi"] {
        assert_eq!(image(&measure(&site, &format!("plain-1.log --image {file}"))), built);
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn the_events_are_listed_and_a_wrong_file_is_named() {
    let site = site_with_boots();
    let output = site.casemate("cluster accept-list measure server-linux.log --name R650");
    let mut rest = output.as_str();
    for expected in [
        "The firmware",
        "EV_EFI_BOOT_SERVICES_APPLICATION  \\vendor\\inventory.efi",
        "What this machine booted",
        "\\shimx64.efi",
        "[[firmware]]\nname = \"R650\"",
        "warning: the firmware runs the program",
        "warning: this machine did not boot the appliance",
    ] {
        rest = rest.split_once(expected).unwrap_or_else(|| panic!("{expected}: {output}")).1;
    }
    for (arguments, cause) in [
        ("1.efi", "1.efi: expected the event log of a TPM 2.0"),
        ("server-1.log --image 1.toml", "1.toml: expected casemate-appliance.efi"),
        ("absent.log", "absent.log: No such file"),
    ] {
        site.expect_failure(&format!("cluster accept-list measure {arguments}"), cause);
    }
}
