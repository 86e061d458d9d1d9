//! `casemate dev …`.

use std::path::Path;
use std::process::Command;

use casemate_tests::{Network, program, until};

use crate::shell::{Outcome, Shell, casemate};

/// A directory and a loopback network of its own, with no cluster yet.
struct Sandbox {
    directory: tempfile::TempDir,
    network: Network,
}

impl Sandbox {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), network: Network::take().unwrap() }
    }

    fn dev(&self, line: &str) -> Outcome {
        let arguments: Vec<_> = ["dev"].into_iter().chain(line.split_whitespace()).collect();
        casemate(self.path(), &[], &arguments)
    }

    /// Starts one HSM, which is enough for most of these tests.
    fn up(&self, options: &str) -> Outcome {
        self.dev(&format!("up --hsms 1 --network {} {options}", self.network.number()))
    }

    fn path(&self) -> &Path {
        self.directory.path()
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        drop(self.dev("wipe"));
    }
}

/// Otherwise the user would continue with a different cluster than they asked for.
#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn up_refuses_options_that_conflict_with_the_existing_cluster() {
    let sandbox = Sandbox::new();
    sandbox.up("--admin-password letmein-admin --user-password letmein-app").done();
    sandbox.up("--admin-password letmein-admin --mode non-fips").done();
    for (options, cause) in [
        ("--witness", "a cluster already exists with one HSM: "),
        ("--mode fips", "in the other mode"),
        ("--user-password letmein-other", "a different password for `app`"),
    ] {
        sandbox.up(options).refused(cause);
    }
    sandbox.dev("up --hsms 3").refused("with one HSM: ");
    let network = sandbox.network.number();
    sandbox.dev("up --network 255").refused(&format!("exists at 127.{network}.1.1:2223: "));
    sandbox.up("--daemon /bin/true").refused("with another daemon");
    sandbox.dev("status --cluster-id other").exited(2, "with --dir");
    // The variable is only a default for new clusters.
    casemate(sandbox.path(), &[("CASEMATE_NETWORK", "255")], &["dev", "up"]).done();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn up_takes_the_cost_of_a_login_from_the_environment() {
    let sandbox = Sandbox::new();
    let network = sandbox.network.number().to_string();
    let up = |rounds| {
        let environment = [("CASEMATE_PASSWORD_ROUNDS", rounds), ("CASEMATE_NETWORK", &*network)];
        casemate(sandbox.path(), &environment, &["dev", "up", "--hsms", "1"])
    };
    up("few").refused("CASEMATE_PASSWORD_ROUNDS is `few`");
    up("0").refused("create.password_rounds");
    up("7").done();
    let config = std::fs::read_to_string(sandbox.path().join(".casemate/hsm-1/hsmd.toml")).unwrap();
    assert!(config.contains("password_rounds = 7\n"), "{config}");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn commands_that_up_suggests_work() {
    let sandbox = Sandbox::new();
    let printed = sandbox.up("").done();
    assert!(printed.contains("one HSM, without redundancy"), "{printed}");
    let line = printed.lines().find(|line| line.contains("CASEMATE_PIN=app:")).unwrap();
    let pin = line.split("CASEMATE_PIN=").nth(1).unwrap();
    let config =
        printed.lines().find_map(|line| line.trim().strip_prefix("export CASEMATE_CONFIG="));
    let environment = [
        ("CASEMATE_CONFIG", config.unwrap()),
        ("CASEMATE_ROLE", "crypto-user"),
        ("CASEMATE_PIN", pin),
    ];
    let mut commands_run = 0;
    for line in printed.lines().filter_map(|line| line.trim().strip_prefix("casemate ")) {
        casemate(sandbox.path(), &environment, &line.split_whitespace().collect::<Vec<_>>()).done();
        commands_run += 1;
    }
    assert_eq!(commands_run, 2);
    // A second `up` starts the existing cluster.
    sandbox.dev("down").done();
    assert!(sandbox.dev("status").done().contains("stopped"));
    assert!(sandbox.up("").done().contains("the cluster is running"));
    assert!(sandbox.up("").done().contains("the cluster is running"));
    let keys = casemate(sandbox.path(), &environment, &["key", "list"]).done();
    assert!(keys.contains("demo"), "{keys}");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn cluster_has_three_hsms_by_default() {
    let sandbox = Sandbox::new();
    let printed = sandbox.dev(&format!("up --network {}", sandbox.network.number())).done();
    assert!(printed.contains("3 HSMs, each in its own zone"), "{printed}");
    assert_eq!(sandbox.dev("status").done().matches("running").count(), 3);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn up_takes_mode_and_passwords() {
    let sandbox = Sandbox::new();
    let printed =
        sandbox.up("--mode fips --admin-password adminpassword --user-password userpassword");
    assert!(printed.done().contains("admin:adminpassword"));
    let config = sandbox.path().join(".casemate/casemate.toml").display().to_string();
    let environment = [("CASEMATE_CONFIG", config.as_str())];
    let status = casemate(sandbox.path(), &environment, &["cluster", "status"]).done();
    assert!(status.contains("ACTIVE") && status.contains("FIPS"), "{status}");
    assert!(status.contains("not the FIPS build"), "{status}");
    for (user, role, password) in
        [("admin", "admin", "adminpassword"), ("app", "crypto-user", "userpassword")]
    {
        let login = ["login", "--username", user, "--role", role, "--password", password];
        casemate(sandbox.path(), &environment, &login).done();
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn unfinished_cluster_is_created_again() {
    let sandbox = Sandbox::new();
    // The password is refused at activation, late in the cluster's creation.
    sandbox.up("--admin-password short").refused("8 to 128 bytes");
    assert!(
        sandbox.dev("status").done().contains("stopped"),
        "a failed `up` leaves nothing running"
    );
    let printed = sandbox.up("--admin-password adminpassword").done();
    assert!(printed.contains("is ready"), "{printed}");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn address_in_use_is_reported() {
    let (first, second) = (Sandbox::new(), Sandbox::new());
    first.up("").done();
    let taken = second.dev(&format!("up --hsms 1 --network {}", first.network.number()));
    taken.refused("is in use, perhaps by another cluster: choose another --network");
    assert!(!second.path().join(".casemate").exists());
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn wipe_removes_its_own_files_only() {
    let sandbox = Sandbox::new();
    std::fs::write(sandbox.path().join("letter.txt"), "dear").unwrap();
    sandbox.dev("wipe --dir .").refused("there is no cluster in .: create one");
    sandbox.up("--dir .").done();
    sandbox.dev("wipe --dir .").done();
    let left: Vec<_> =
        std::fs::read_dir(sandbox.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(left, ["letter.txt"]);
    sandbox.up("").done();
    sandbox.dev("wipe").done();
    assert!(!sandbox.path().join(".casemate").exists());
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn daemons_of_a_deleted_directory_are_named() {
    let sandbox = Sandbox::new();
    sandbox.up("").done();
    let directory = sandbox.path().join(".casemate");
    let pid = std::fs::read_to_string(directory.join("hsm-1/pid")).unwrap();
    // The daemon may create a file during the deletion.
    until("the deletion", || std::fs::remove_dir_all(&directory).ok());
    let outcomes = ["wipe", "down", "status", "up"].map(|command| sandbox.dev(command));
    assert!(Command::new("kill").args(["-KILL", &pid]).status().unwrap().success());
    for outcome in outcomes {
        outcome.refused(&format!("stop them with `kill {pid}`"));
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn configure_keeps_the_file_of_a_development_cluster() {
    let (ours, other) = (Sandbox::new(), Sandbox::new());
    ours.up("").done();
    let id = other.up("").done().split(' ').next().unwrap().to_owned();
    let [config, other_config] =
        [&ours, &other].map(|it| it.path().join(".casemate/casemate.toml").display().to_string());
    let before = std::fs::read_to_string(&config).unwrap();
    let pinned = std::fs::read_to_string(&other_config).unwrap();
    let key = pinned.split("cluster_key_sha256 = \"").nth(1).unwrap().get(..64).unwrap();
    let ca = other_config.replace("casemate.toml", "customerCA.crt");
    let target = format!("--hsm-ca-cert {ca} -a 127.{}.1.1", other.network.number());
    let configure = |file: &str, options: &str| {
        let words: Vec<_> = ["configure"].into_iter().chain(options.split(' ')).collect();
        casemate(ours.path(), &[("CASEMATE_CONFIG", file)], &words)
    };
    for options in [
        target.clone(),
        format!("{target} --cluster-key-sha256 {key}"),
        format!("{target}:1 --cluster-key-sha256 {key}"),
        format!("--hsm-ca-cert {ca}"),
    ] {
        configure(&config, &options).refused("unset CASEMATE_CONFIG");
        assert_eq!(std::fs::read_to_string(&config).unwrap(), before);
    }
    configure(&other_config, &format!("remove-cluster --cluster-id {id}"))
        .refused("unset CASEMATE_CONFIG");
    configure(&config, &format!("add-cluster --cluster-id other {target}")).done();
    configure(&config, &format!("{target} --cluster-key-sha256 {key} --config {config}")).done();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn killed_hsm_restarts_with_its_state() {
    let shell = Shell::start();
    shell.run("key generate-symmetric aes --label kept --key-length-bytes 32").done();
    let before = shell.json("cluster status")["state-hash"].clone();
    shell.cluster.dev(&["kill", "1"]).unwrap();
    assert!(shell.cluster.dev(&["status"]).unwrap().contains("stopped"));
    shell.cluster.dev(&["start", "1"]).unwrap();
    assert!(shell.cluster.dev(&["status"]).unwrap().contains("running"));
    assert_eq!(shell.json("cluster status")["state-hash"], before);
    assert!(shell.run("key list").done().contains("kept"));
    let none = shell.cluster.dev(&["kill", "2"]).unwrap_err().to_string();
    assert!(none.contains("there is no HSM 2"), "{none}");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn daemons_startup_error_is_shown() {
    let sandbox = Sandbox::new();
    sandbox.up("").done();
    sandbox.dev("down").done();
    let toml = sandbox.path().join(".casemate/hsm-1/hsmd.toml");
    let text = std::fs::read_to_string(&toml).unwrap();
    std::fs::write(&toml, format!("colour = 1\n{text}")).unwrap();
    sandbox.dev("start 1").refused("colour");
    std::fs::write(&toml, text).unwrap();
    sandbox.dev("start 1").done();
    assert!(program(casemate_tests::Build::Plain, "casemate-hsmd").exists());
}
