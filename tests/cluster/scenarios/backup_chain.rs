//! `casemate cluster backup --follow`, and restores of what it writes.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use casemate_protocol::messages::Ask;
use casemate_tests::{Build, Cluster, program, until};
use serde_json::Value;

use crate::scenarios::{count_labeled, generate_key, sign};

struct Follower {
    child: Child,
    output: PathBuf,
}

impl Follower {
    fn start(cluster: &Cluster, directory: &Path, password: &str) -> Self {
        let (_, output) = tempfile::NamedTempFile::new_in(cluster.work()).unwrap().keep().unwrap();
        let file = File::create(&output).unwrap();
        let child = Command::new(program(Build::Plain, "casemate"))
            .args(["--json", "cluster", "backup", "--follow", "--keep", "1", "--directory"])
            .arg(directory)
            .env("CASEMATE_CONFIG", cluster.config_path())
            .env("CASEMATE_ROLE", "appliance-user")
            .env("CASEMATE_PIN", format!("nightly:{password}"))
            .stderr(file.try_clone().unwrap())
            .stdout(file)
            .spawn()
            .unwrap();
        Self { child, output }
    }

    fn printed(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    fn failure(mut self) -> String {
        assert!(!until("the follower exits", || self.child.try_wait().unwrap()).success());
        self.printed()
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

fn backups(directory: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "backup")).collect()
}

/// The header of each link in a file, with its offset.
fn links(file: &[u8]) -> Vec<(usize, casemate_sdk::backup_chain::Link)> {
    let starts = (0..file.len()).filter(|at| file[*at..].starts_with(b"CSMTBAK\n"));
    starts
        .filter_map(|at| Some((at, casemate_sdk::backup_chain::Link::read(&file[at..]).ok()?)))
        .collect()
}

/// Waits until the directory holds one chain, whose last link has this many objects.
fn wait_for_chain(directory: &Path, objects: u64) -> PathBuf {
    until("the follower catches up", || {
        let [path] = backups(directory).try_into().ok()?;
        (links(&fs::read(&path).ok()?).last()?.1.objects() == objects).then_some(path)
    })
}

fn drill(cluster: &Cluster, backup: &Path, more: &[&str]) -> Result<Value, String> {
    let (backup, key) = (backup.to_str().unwrap(), cluster.path().join("recovery.key"));
    let command = ["--json", "cluster", "drill", backup, "--key", key.to_str().unwrap()];
    let printed =
        cluster.casemate(&[&command, more].concat()).map_err(|error| error.to_string())?;
    Ok(serde_json::from_str::<Value>(&printed).unwrap()["data"].clone())
}

fn expect_corrupt_links_are_named(cluster: &Cluster, chain: &Path) {
    let whole = fs::read(chain).unwrap();
    let links = links(&whole);
    let [one, two, three] = [1, 2, 3].map(|link| links[link].0);
    let mut changed = whole.clone();
    changed[three - 100] ^= 1;
    let path = cluster.work().join("damaged");
    for (bytes, cause) in [
        ([&whole[..two], &whole[three..]].concat(), "it is missing or out of order: link 3 is"),
        ([&whole[..two], &whole[one..]].concat(), "it is missing or out of order: link 1 is"),
        (changed, "the backup is corrupted or truncated"),
        (whole[..three - 1].to_vec(), "the backup is corrupted or truncated"),
    ] {
        fs::write(&path, bytes).unwrap();
        let refused = drill(cluster, &path, &[]).unwrap_err();
        assert!(refused.contains(&format!("link 2 of the backup chain: {cause}")), "{refused}");
        assert!(refused.contains("the last consistent point is link 1 of"), "{refused}");
    }
    let earlier = drill(cluster, &path, &["--until", "1"]).unwrap();
    assert_eq!(earlier["objects"], links[1].1.objects());
    assert!(drill(cluster, chain, &["--until", "999"]).unwrap_err().contains("ends with link"));
    let early = drill(cluster, chain.parent().unwrap(), &["--until", "2001-01-01T00:00:00Z"]);
    assert!(early.unwrap_err().contains("no backup from before that time"));
}

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn continuous_backup_loses_no_key_when_all_hsms_are_lost() {
    let mut cluster = Cluster::start_with(Build::Plain, &["--hsms", "3"]).unwrap();
    cluster.become_admin();
    let create = ["user", "create", "--username", "nightly", "--role", "appliance-user"];
    cluster.casemate(&[&create[..], &["--password", "letmein-nightly"]].concat()).unwrap();
    let directory = cluster.work().join("backups");
    fs::create_dir(&directory).unwrap();
    let refused = Follower::start(&cluster, &directory, "letmein-wrong").failure();
    assert!(refused.contains("password"), "{refused}");

    let user = cluster.user().unwrap();
    let deleted = generate_key(&user, "deleted");
    let follower = Follower::start(&cluster, &directory, "letmein-nightly");
    let chain = wait_for_chain(&directory, 1);
    let second = Follower::start(&cluster, &directory, "letmein-nightly").failure();
    assert!(second.contains("another process already follows"), "{second}");
    generate_key(&user, "first");
    assert_eq!(wait_for_chain(&directory, 2), chain);

    // The chain continues after the loss of the HSM that served it, and after a restart of the follower.
    let serving = links(&fs::read(&chain).unwrap()).pop().unwrap().1;
    let serving =
        <casemate_protocol::messages::BackupHeader as prost::Message>::decode(serving.header());
    let serving = serving.unwrap().hsm;
    let zone = crate::scenarios::status(&user)
        .hsms
        .into_iter()
        .find(|hsm| hsm.hsm == serving)
        .unwrap()
        .zone;
    cluster.dev(&["kill", &zone]).unwrap();
    generate_key(&user, "second");
    assert_eq!(wait_for_chain(&directory, 3), chain);
    drop(follower);
    cluster.dev(&["start", &zone]).unwrap();
    generate_key(&user, "third");
    let follower = Follower::start(&cluster, &directory, "letmein-nightly");
    assert_eq!(wait_for_chain(&directory, 4), chain);
    assert_eq!(drill(&cluster, &directory, &[]).unwrap()["keys"], 4);
    expect_corrupt_links_are_named(&cluster, &chain);

    cluster.casemate(&["cluster", "rotate-masking-key"]).unwrap();
    until("a new chain replaces the old", || (!chain.exists()).then_some(()));
    let last = generate_key(&user, "last");
    let tag = sign(&user, &last);
    wait_for_chain(&directory, 5);
    user.call(Ask::DestroyObject(deleted)).unwrap();
    wait_for_chain(&directory, 4);

    for number in 1..=3 {
        cluster.dev(&["kill", &number.to_string()]).unwrap();
        fs::remove_dir_all(cluster.path().join(format!("hsm-{number}/data"))).unwrap();
    }
    until("a warning", || {
        follower.printed().contains("the backup is falling behind").then_some(())
    });
    drop(follower);
    cluster.dev(&["restore", directory.to_str().unwrap()]).unwrap();
    let user = cluster.user().unwrap();
    assert_eq!(sign(&user, &last), tag);
    let found = ["deleted", "first", "second", "third"].map(|label| count_labeled(&user, label));
    assert_eq!(found, [0, 1, 1, 1]);
}
