//! Secrets at rest that only the HSM's own machine opens: a real daemon, swtpm as the TPM, and of systemd the program that opens credentials
//! as the service manager does.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use casemate_crypto::digest::sha256;
use casemate_tests::{Build, Cluster, Tpm, until};

use crate::{make, status};

/// The credential, by the name that the daemon knows.
const SEALED: &str = "casemate-passphrase";

/// Seals a passphrase under what the registers hold now.
fn seal(tpm: &Tpm, passphrase: &Path, options: &[&str]) {
    let passphrase = passphrase.display().to_string();
    tpm.run_checked("systemd-creds", &[&["encrypt"], options, &[&passphrase, SEALED]].concat());
}

/// Opens it into a directory, as systemd does before it starts the daemon; or says why not.
fn open(tpm: &Tpm, directory: &Path, options: &[&str]) -> Result<(), String> {
    drop(fs::remove_dir_all(directory));
    fs::create_dir(directory).unwrap();
    let to = directory.join(SEALED).display().to_string();
    let output = tpm.run("systemd-creds", &[&["decrypt"], options, &[SEALED, &to]].concat());
    output.status.success().then_some(()).ok_or_else(|| {
        assert!(!directory.join(SEALED).exists());
        String::from_utf8_lossy(&output.stderr).into_owned()
    })
}

/// A machine that started this firmware.
fn machine(directory: &Path, firmware: u8) -> Tpm {
    let tpm = Tpm::start(directory);
    tpm.extend_pcr(7, [firmware; 32]);
    tpm
}

fn passphrase(directory: &Path) -> PathBuf {
    let path = directory.join("copy");
    fs::write(&path, "Vexing bold quips jump from the dwarf's glyph").unwrap();
    path
}

#[test]
fn an_hsm_starts_again_on_its_own_machine_alone() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    let copy = passphrase(cluster.work());
    let by_value = ["--with-key=tpm2", "--tpm2-pcrs=7"];
    let tpm = machine(&cluster.work().join("own"), 1);
    seal(&tpm, &copy, &by_value);
    let credentials = cluster.work().join("credentials");
    open(&tpm, &credentials, &[]).unwrap();

    // A new HSM on this machine takes the place of the third.
    let configuration = cluster.path().join("hsm-3/hsmd.toml");
    let text = fs::read_to_string(&configuration).unwrap();
    let text = text.replacen("\n[", "sealing = { provider = \"tpm\" }\n\n[", 1);
    fs::write(&configuration, text).unwrap();
    cluster.set_environment("CREDENTIALS_DIRECTORY", &credentials.display().to_string());
    cluster.become_admin();
    cluster.dev(&["replace", "3"]).unwrap();
    let said = cluster.casemate(&["cluster", "status"]).unwrap();
    assert!(said.contains("secrets at rest   file, tpm\n"), "{said}");

    // The machine starts again, with what it started before.
    cluster.dev(&["kill", "3"]).unwrap();
    let tpm = tpm.restart();
    tpm.extend_pcr(7, [1; 32]);
    open(&tpm, &credentials, &[]).unwrap();
    cluster.dev(&["start", "3"]).unwrap();
    let client = cluster.client().unwrap();
    until("all are well", || {
        status(&client).hsms.iter().all(|hsm| hsm.health == "ok").then_some(())
    });
    make(&cluster.user().unwrap(), "after the restart");

    // Its disk in another machine, which started the same.
    cluster.dev(&["kill", "3"]).unwrap();
    let other = machine(&cluster.work().join("other"), 1);
    fs::copy(cluster.work().join("own").join(SEALED), cluster.work().join("other").join(SEALED))
        .unwrap();
    let why = open(&other, &credentials, &[]).unwrap_err();
    assert!(why.contains("integrity check failed"), "{why}");
    let refused = cluster.dev(&["start", "3"]).unwrap_err().to_string();
    assert!(refused.contains("systemd provided no credential"), "{refused}");

    // Its own machine, which started something else. Whoever has the passphrase seals it anew.
    tpm.extend_pcr(7, [2; 32]);
    let why = open(&tpm, &credentials, &[]).unwrap_err();
    assert!(why.contains("Current policy digest does not match stored policy digest"), "{why}");
    seal(&tpm, &copy, &by_value);
    open(&tpm, &credentials, &[]).unwrap();
    cluster.dev(&["start", "3"]).unwrap();
}

/// What systemd's boot stub and services measure of a kernel, until the initrd runs.
fn start_kernel(tpm: &Tpm, kernel: &Path) {
    let image = fs::read(kernel).unwrap();
    for measured in [&b".linux\0"[..], &image, b"enter-initrd"] {
        tpm.extend_pcr(11, sha256(&[measured]));
    }
}

#[test]
fn after_an_upgrade_it_opens_if_the_release_is_signed() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let mut tpm = machine(path, 1);
    tpm.run_checked("openssl", &["genrsa", "-out", "release.key", "2048"]);
    tpm.run_checked("openssl", &["rsa", "-in", "release.key", "-pubout", "-out", "release.pem"]);
    let sign = |tpm: &Tpm, kernel: &str| {
        let kernel = format!("--linux={kernel}");
        let by = ["--private-key=release.key", "--public-key=release.pem", "--bank=sha256"];
        let sign = [&["sign", &kernel], &by[..]].concat();
        fs::write(path.join("signature"), tpm.run_checked("/lib/systemd/systemd-measure", &sign))
            .unwrap();
    };
    let kernels = ["first", "second", "foreign"];
    for kernel in kernels {
        fs::write(path.join(kernel), kernel).unwrap();
    }
    let by_key = ["--with-key=tpm2-with-public-key", "--tpm2-public-key=release.pem"];
    seal(&tpm, &passphrase(path), &by_key);
    for kernel in kernels {
        tpm = tpm.restart();
        tpm.extend_pcr(7, [1; 32]);
        start_kernel(&tpm, &path.join(kernel));
        if kernel != "foreign" {
            sign(&tpm, kernel);
        }
        let opened = open(&tpm, &path.join("credentials"), &["--tpm2-signature=signature"]);
        match opened {
            Ok(()) => assert_ne!(kernel, "foreign"),
            Err(why) => {
                assert!(why.contains("Couldn't find signature"), "{kernel}: {why}");
                assert_eq!(kernel, "foreign");
            }
        }
    }
}

/// The daemon is not even started then: the unit says what to do.
#[test]
fn the_unit_says_what_to_do_if_the_tpm_refuses() {
    let unit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../packaging/casemate-hsmd.service");
    let unit = fs::read_to_string(unit).unwrap();
    let line = unit.lines().find_map(|line| line.strip_prefix("ExecStopPost=/bin/sh -c ")).unwrap();
    let script = line.trim_matches('\'').replace("$$", "$");
    let said = |status: &str| {
        let output = Command::new("sh").args(["-c", &script]).env("EXIT_STATUS", status).output();
        let output = output.unwrap();
        assert!(output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(said("243").contains("casemate cluster replace-hsm"));
    assert_eq!(said("0"), "");
}
