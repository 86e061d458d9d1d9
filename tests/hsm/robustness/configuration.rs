//! Errors in `hsmd.toml`, `casemate.toml` and the daemon's environment are reported with their cause.

use std::path::Path;
use std::process::Command;

use casemate_protocol::canonical::Reader;
use casemate_tests::{Build, Network, program};

use crate::robustness::daemon::run_to_exit;

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn daemon_reports_the_cause_of_an_invalid_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let network = Network::take().unwrap();
    let listen = format!("listen = '127.{}.1.1:2223'\n", network.number());
    let peer = format!("127.{}.1.1:2224", network.number());
    let data = format!("data_directory = '{}'\n", path.join("data").display());
    let both = format!("{data}{listen}");
    std::fs::create_dir(path.join("data")).unwrap();
    let cases: [(&str, String, i32, &str); 17] = [
        ("empty", String::new(), 2, "data_directory"),
        ("not TOML", "\u{1}".to_owned(), 2, "line 1"),
        ("UTF-16 without a mark", "#\0\n\0".to_owned(), 2, "byte-order mark"),
        ("an unknown key", format!("{both}color = 'red'\n"), 2, "line 3: unknown field `color`"),
        (
            "an unknown limit",
            format!("{both}[limits]\nspeed = 1\n"),
            2,
            "line 4: unknown field `speed`",
        ),
        ("a duplicate key", format!("{both}{listen}"), 2, "line 3"),
        ("no address", data.clone(), 2, "listen"),
        ("an invalid address", format!("{data}listen = 'here'\n"), 2, "line 2"),
        ("a number for a string", format!("{listen}data_directory = 5\n"), 2, "line 2"),
        ("a limit of zero", format!("{both}[limits]\nconnections = 0\n"), 2, "limits.connections"),
        ("a negative limit", format!("{both}[limits]\nidle_seconds = -1\n"), 2, "line 4"),
        (
            "an unknown provider",
            format!("{both}[sealing]\nprovider = 'tpm9'\n"),
            2,
            "`sealing.provider` must be one of \"file\"",
        ),
        (
            "an unknown user",
            format!("{both}user = 'no-such-user-here'\n[create]\n"),
            2,
            "no-such-user-here",
        ),
        ("neither [create] nor [join]", both.clone(), 2, "[create]"),
        (
            "its own address in join.addresses",
            format!(
                "{both}peer_listen = '{peer}'\n[join]\naddresses = ['127.0.0.1:2224', '{peer}']\n"
            ),
            2,
            "`join.addresses` must be those of other HSMs",
        ),
        (
            "a wildcard peer address",
            format!("{both}peer_listen = '0.0.0.0:2224'\n[join]\naddresses = ['{peer}']\n"),
            2,
            "`peer_listen` must be the address at which the other HSMs reach this one",
        ),
        (
            "a missing passphrase file",
            format!(
                "{both}[create]\n[sealing]\nprovider = 'passphrase'\nfile = '/nowhere/phrase'\n"
            ),
            2,
            "/nowhere/phrase",
        ),
    ];
    for (case, text, code, cause) in cases {
        let (exit_code, stderr) = run_to_exit(path, &text);
        if case == "an unknown user" && !nix::unistd::geteuid().is_root() {
            continue;
        }
        assert_eq!(exit_code, Some(code), "{case}: {stderr}");
        assert!(stderr.contains(cause), "{case}: {stderr}");
        let causes = stderr.lines().filter(|line| line.starts_with("casemate-hsmd: ")).count();
        assert_eq!(causes, 1, "{case}: expected exactly one error line: {stderr}");
    }
    for (case, named) in [("absent", path.join("absent.toml")), ("a directory", path.to_owned())] {
        let output = Command::new(program(Build::Plain, "casemate-hsmd"))
            .arg("--config")
            .arg(&named)
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{case}: {stderr}");
        assert!(stderr.contains(&named.display().to_string()), "{case}: {stderr}");
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn daemon_reports_an_unusable_port_or_data_directory() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let network = Network::take().unwrap();
    let address = format!("127.{}.1.1:2223", network.number());
    let configuration = |data: &Path, more: &str| {
        format!(
            "data_directory = '{}'\nlisten = '{address}'\nsealing.provider = 'file'\n\
             [create]\npassword_rounds = 1000\n{more}",
            data.display()
        )
    };
    let data = path.join("data");
    std::fs::create_dir(&data).unwrap();
    {
        let _taken = std::net::TcpListener::bind(&address).unwrap();
        let (code, stderr) = run_to_exit(path, &configuration(&data, ""));
        assert_eq!(code, Some(1), "{stderr}");
        assert!(stderr.contains(&address) && stderr.contains("in use"), "{stderr}");
    }
    let file = path.join("file");
    std::fs::write(&file, "a file").unwrap();
    for (case, data) in [("a file", file.clone()), ("below a file", file.join("data"))] {
        let (code, stderr) = run_to_exit(path, &configuration(&data, ""));
        assert_eq!(code, Some(1), "{case}: {stderr}");
        assert!(stderr.contains(&data.display().to_string()), "{case}: {stderr}");
    }
    // Not even root can create a directory in /proc.
    let (code, stderr) = run_to_exit(path, &configuration(Path::new("/proc/casemate"), ""));
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("/proc/casemate"), "{stderr}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "a file");
}

/// Returns once the daemon has been ready and is stopped.
fn run_until_ready(directory: &Path, configuration: &str, environment: &[(&str, &str)]) {
    let file = directory.join("hsmd.toml");
    std::fs::write(&file, configuration).unwrap();
    let mut command = Command::new(program(Build::Plain, "casemate-hsmd"));
    command.env_clear().envs(environment.iter().copied());
    let errors = std::fs::File::create(directory.join("log")).unwrap();
    let mut child = command.arg("--config").arg(file).stderr(errors).spawn().unwrap();
    let start = std::time::Instant::now();
    let log = || std::fs::read_to_string(directory.join("log")).unwrap();
    while !log().contains("ready") {
        assert!(child.try_wait().unwrap().is_none(), "{}", log());
        assert!(start.elapsed() < crate::robustness::connection::TIMEOUT, "{}", log());
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn key_stretching_is_lowered_only_by_the_configuration_or_in_a_debug_build() {
    let is_release = program(Build::Plain, "casemate-hsmd").ends_with("release/casemate-hsmd");
    let lowered = if is_release { 600_000_u32 } else { 1000 };
    let network = Network::take().unwrap();
    for (environment, setting, rounds) in [
        (&[][..], "", 600_000),
        (&[("CASEMATE_TEST_ROUNDS", "1000")], "", lowered),
        (&[], "rounds = 2000", 2000),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let [data, file] = ["data", "passphrase"].map(|name| directory.path().join(name));
        std::fs::write(&file, "open sesame").unwrap();
        let configuration = format!(
            "data_directory = {data:?}\nlisten = '127.{}.1.1:2223'\n[create]\n[sealing]\nprovider = 'passphrase'\nfile = {file:?}\n{setting}",
            network.number()
        );
        run_until_ready(directory.path(), &configuration, environment);
        let sealed = std::fs::read(data.join("module.sealed")).unwrap();
        let mut reader = Reader::new(&sealed, "casemate/module-secrets/v1").unwrap();
        let _form_and_salt: [u8; 33] = reader.fixed().unwrap();
        assert_eq!(reader.u32().unwrap(), rounds);
        run_until_ready(directory.path(), &configuration, &[]);
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn sealed_secrets_open_only_with_their_passphrase() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let network = Network::take().unwrap();
    let data = path.join("data");
    std::fs::create_dir(&data).unwrap();
    let configuration = |sealing: &str| {
        format!(
            "data_directory = '{}'\nlisten = '127.{}.1.1:2223'\n[create]\npassword_rounds = 1000\n{sealing}",
            data.display(),
            network.number()
        )
    };
    let with_passphrase = |name: &str, text: &str| {
        let file = path.join(name);
        std::fs::write(&file, text).unwrap();
        configuration(&format!("[sealing]\nprovider = 'passphrase'\nfile = '{}'\n", file.display()))
    };
    let right = with_passphrase("right", "open sesame\n");
    let start_and_stop = |text: &str| run_until_ready(path, text, &[]);
    start_and_stop(&right);
    let sealed = std::fs::read(data.join("module.sealed")).unwrap();
    for (case, text, cause) in [
        ("a wrong passphrase", with_passphrase("wrong", "open barley"), "passphrase is wrong"),
        ("an empty passphrase", with_passphrase("empty", "\n"), "empty"),
        ("another provider", configuration(""), "`sealing.provider` differs"),
    ] {
        let (code, stderr) = run_to_exit(path, &text);
        assert_eq!(code, Some(2), "{case}: {stderr}");
        assert!(stderr.contains(cause), "{case}: {stderr}");
        assert_eq!(std::fs::read(data.join("module.sealed")).unwrap(), sealed, "{case}");
    }
    // A truncated file is reported as corruption (exit code 3), not as a wrong passphrase.
    std::fs::write(data.join("module.sealed"), &sealed[..sealed.len() / 2]).unwrap();
    let (code, stderr) = run_to_exit(path, &right);
    assert_eq!(code, Some(3), "{stderr}");
    std::fs::write(data.join("module.sealed"), &sealed).unwrap();
    start_and_stop(&right);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn client_reports_the_cause_of_an_invalid_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("casemate.toml");
    let run = |path: &Path| {
        let output = Command::new(program(Build::Plain, "casemate"))
            .args(["cluster", "status"])
            .env("CASEMATE_CONFIG", path)
            .output()
            .unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{stderr}");
        assert!(output.stdout.is_empty());
        assert!(stderr.starts_with("casemate: "), "{stderr}");
        assert_eq!(
            stderr.lines().filter(|line| !line.starts_with("hint: ")).count(),
            1,
            "{stderr}"
        );
        stderr
    };
    for (text, cause) in [
        ("", "missing field `cluster`"),
        ("\u{0}", "neither UTF-8, nor UTF-16"),
        ("[cluster]\naddresses = ['a:1']\nport = 3\n", "line 3: unknown field `port`"),
        ("[cluster]\naddresses = []\n", "names no HSM"),
        ("[cluster]\naddresses = 'a:1'\n", "line 2"),
        (
            "[cluster]\naddresses = ['a:1']\nid = 'cluster-aaaaaaaaaaaaaaaa'\nca = 'absent.crt'\n",
            "absent.crt",
        ),
        (
            "[cluster]\naddresses = ['a:1']\nid = 'cluster-aaaaaaaaaaaaaaaa'\nca = 'casemate.toml'\n",
            "no certificate",
        ),
        (
            "[cluster]\naddresses = ['a:1']\nid = 'x'\nca = 'casemate.toml'\n",
            "cluster-aaaaaaaaaaaaaaaa",
        ),
        ("[cluster]\n[client]\ndeadline_ms = -1\n", "line"),
    ] {
        std::fs::write(&file, text).unwrap();
        let stderr = run(&file);
        assert!(stderr.contains(cause), "{text:?}: {stderr}");
        assert!(
            stderr.contains("casemate.toml") || stderr.contains("absent.crt"),
            "{text:?}: {stderr}"
        );
    }
    std::fs::write(&file, [0xff, 0xfe, 0x00]).unwrap();
    assert!(run(&file).contains("neither UTF-8"));
    assert!(run(directory.path()).contains("directory"));
    assert!(run(&directory.path().join("absent.toml")).contains("absent.toml"));
    // The size of the file is limited, so an endless one fails too.
    assert!(run(Path::new("/dev/zero")).contains("/dev/zero"));
}
