//! A daemon with `provider = "measured"`.

use std::fs;
use std::path::Path;
use std::process::Command;

use casemate_evidence::testing::SimulatedGuest;
use casemate_tests::{Build, Network, program, until};

use crate::platform::booted;

const OTHER_MEASUREMENT: &str = "were not sealed by this image on this host";

fn measured(device: &Path) -> String {
    format!("provider = 'measured', device = '{}'", device.display())
}

/// Runs a daemon until it is ready. If it exits instead, returns its log, which must be of a configuration error.
fn start(build: Build, data: &Path, sealing: &str) -> Result<(), String> {
    let network = Network::take().unwrap();
    let (configuration, log) = (data.with_extension("toml"), data.with_extension("log"));
    let text = format!(
        "data_directory = '{}'\nlisten = '127.{}.1.1:2223'\nsealing = {{ {sealing} }}\n\
         [create]\npassword_rounds = 1000",
        data.display(),
        network.number()
    );
    fs::write(&configuration, text).unwrap();
    let mut command = Command::new(program(build, "casemate-hsmd"));
    command.arg("--config").arg(configuration).stderr(fs::File::create(&log).unwrap());
    let mut daemon = command.spawn().unwrap();
    let log = || fs::read_to_string(&log).unwrap();
    let exit = until("the daemon is ready or exits", || match daemon.try_wait().unwrap() {
        None => log().contains("ready").then_some(None),
        exit => Some(exit),
    });
    daemon.kill().unwrap();
    daemon.wait().unwrap();
    exit.map_or(Ok(()), |exit| {
        assert_eq!(exit.code(), Some(2), "{}", log());
        Err(log())
    })
}

#[track_caller]
fn assert_refused(build: Build, data: &Path, sealing: &str, cause: &str) {
    let secrets = || fs::read(data.join("module.sealed")).unwrap();
    let before = secrets();
    let log = start(build, data, sealing).unwrap_err();
    assert!(log.contains(cause), "{log}");
    assert_eq!(secrets(), before);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_disk_opens_only_under_its_image_on_its_tpm() {
    let directory = tempfile::tempdir().unwrap();
    let (data, own) = (directory.path().join("data"), directory.path().join("own"));
    let tpm = booted(&own, 1);
    let sealing = measured(&tpm.socket());
    start(Build::Plain, &data, &sealing).unwrap();
    drop(tpm);

    let changed = booted(&own, 2);
    assert_refused(Build::Plain, &data, &sealing, OTHER_MEASUREMENT);
    drop(changed);
    let other = booted(&directory.path().join("other"), 1);
    assert_refused(Build::Plain, &data, &measured(&other.socket()), OTHER_MEASUREMENT);
    assert_refused(Build::Plain, &data, "provider = 'file'", "`sealing.provider` differs");
    assert_refused(Build::Plain, &data, &measured(&own.join("absent")), "absent cannot be used");

    let _unchanged = booted(&own, 1);
    start(Build::Plain, &data, &sealing).unwrap();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn planted_secrets_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let [host, loose] = ["host", "loose"].map(|name| booted(&directory.path().join(name), 1));
    for (name, planted_with, cause) in [
        ("plaintext", "provider = 'file'", "`sealing.provider` differs"),
        ("sealed-to-the-same-pcrs", &measured(&loose.socket()), OTHER_MEASUREMENT),
    ] {
        let data = directory.path().join(name);
        start(Build::Plain, &data, planted_with).unwrap();
        assert_refused(Build::Plain, &data, &measured(&host.socket()), cause);
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn a_guests_disk_does_not_open_once_debugging_is_allowed() {
    let directory = tempfile::tempdir().unwrap();
    let (data, device) = (directory.path().join("data"), directory.path().join("a.simulated-snp"));
    let mut guest = SimulatedGuest::new([1; 48]);
    fs::write(&device, guest.save()).unwrap();
    for _ in 0..2 {
        start(Build::Testing, &data, &measured(&device)).unwrap();
    }
    // The daemon that ships has no simulation.
    assert_refused(Build::Plain, &data, &measured(&device), "neither a character device nor");
    guest.debug = true;
    fs::write(&device, guest.save()).unwrap();
    assert_refused(Build::Testing, &data, &measured(&device), OTHER_MEASUREMENT);
}
