//! Which `casemate.toml` is used, and the forms that it may have.

use std::fs;
use std::process::Command;

use casemate_tests::{Build, program};

use crate::shell::{Outcome, Shell, casemate};

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn the_configuration_is_found_safely_and_read_as_users_save_it() {
    let shell = Shell::start();
    let text = fs::read_to_string(shell.cluster.config_path()).unwrap();
    let home = shell.file("home");
    let installed = home.join(".config/casemate/casemate.toml");
    fs::create_dir_all(installed.parent().unwrap()).unwrap();
    let ca = shell.cluster.path().join("customerCA.crt");
    fs::copy(&ca, home.join("customerCA.crt")).unwrap();
    let der = shell.openssl(&format!("x509 -in {} -outform DER", ca.display()));
    fs::write(installed.with_file_name("customerCA.crt"), der).unwrap();
    let run = |environment: &[(&str, &str)]| casemate(&home, environment, &["cluster", "settings"]);

    // Written by 0.2 on another machine, then saved by PowerShell.
    let copied = format!("\u{feff}{text}")
        .replace("\"customerCA", "\"/absent/customerCA")
        .replace('\n', "\r\n");
    fs::write(&installed, Vec::from_iter(copied.encode_utf16().flat_map(u16::to_le_bytes)))
        .unwrap();
    run(&[("CASEMATE_PROFILE", "cloudhsm")]).done();
    run(&[("CASEMATE_PROFILE", "aws")]).refused("expected `standard` or `cloudhsm`");

    fs::write(home.join("casemate.toml"), &text).unwrap();
    run(&[]).exited(0, &format!("./casemate.toml shadows {}", installed.display()));
    fs::write(home.join("casemate.toml"), "not even parsed").unwrap();
    fs::write(&installed, format!("search_working_directory = false\n{text}")).unwrap();
    run(&[]).exited(0, "./casemate.toml is ignored");

    // Only root can start a program with differing real and effective ids.
    if nix::unistd::geteuid().is_root() && !fs::exists("/etc/casemate/casemate.toml").unwrap() {
        let mut setgid = Command::new("setpriv");
        setgid
            .args(["--egid=65534", "--keep-groups"])
            .arg(program(Build::Plain, "casemate"))
            .args(["cluster", "settings"]);
        setgid.current_dir(&home).env("HOME", &home).env("CASEMATE_CONFIG", &installed);
        Outcome::from(setgid.output().unwrap()).refused("one of /etc/casemate/casemate.toml\n");
    }
}
