//! The cloud writes its secrets only through `casemate_secrets::write`, which knows where they may go.

use crate::tidy::tree::{self, File, Tree, Violation, code};

const WING: &str = "crates/cloud/";
const CALLS: [&str; 12] = [
    "files::write(",
    "files::write_from(",
    "files::append(",
    "files::temporary(",
    "daemon.overwrite(",
    "fs::write(",
    "fs::copy(",
    " File::create",
    "(File::create",
    "File::options(",
    "OpenOptions::new(",
    "PendingFile::create",
];

/// Each file with such calls, other than for public files: how many, and what they write.
const WRITERS: &[(&str, usize, &str)] = &[
    ("installation/src/config.rs", 1, "an empty database"),
    ("backup/src/restore/copies.rs", 1, "encrypted backups"),
    ("backup/src/restore/history.rs", 1, "events"),
    ("backup/src/restore/mod.rs", 1, "the database, and encrypted backups"),
    ("cloud/src/commands/dev/background.rs", 1, "a log"),
    ("cloud/src/commands/dev/directory.rs", 2, "a local cloud's configuration"),
    ("cloud/src/commands/dev/environment.rs", 2, "a local cloud's access key, and a script"),
    ("cloud/src/commands/dev/trust_store.rs", 1, "certificates"),
    ("control-plane/src/api/reference.rs", 1, "a page of the manual"),
    ("control-plane/src/backups/copies/catalog.rs", 1, "encrypted backups"),
    ("control-plane/src/backups/copies/store.rs", 2, "encrypted backups"),
    ("control-plane/src/backups/manual.rs", 1, "encrypted backups"),
    ("control-plane/src/backups/service.rs", 1, "encrypted backups"),
    ("control-plane/src/backups/tenant.rs", 1, "encrypted backups"),
    ("control-plane/src/deployment/executor.rs", 1, "encrypted backups"),
    ("control-plane/src/driver/netns/endpoint.rs", 1, "an empty file"),
    ("control-plane/src/driver/netns/fabric.rs", 1, "an empty file"),
    (
        "control-plane/src/driver/process.rs",
        3,
        "logs, and the server key of a port that only this host reaches",
    ),
    ("control-plane/src/files.rs", 2, "what its callers name"),
    (
        "installation/src/recovery_key/new_key.rs",
        1,
        "an empty file; the SDK writes the key after `exposures::note`",
    ),
    ("installation/src/recovery_key/mod.rs", 1, "the backup's signer"),
    ("events/src/log/disk.rs", 2, "events"),
    ("health/src/generated.rs", 1, "pages of the manual"),
    ("iam/src/api/reference.rs", 1, "a page of the manual"),
    ("kms/src/api/reference.rs", 1, "a page of the manual"),
    ("restore/src/deleted_key.rs", 1, "encrypted backups"),
    ("restore/src/isolation.rs", 1, "a pool key that ends with its scratch installation"),
    ("restore/src/scratch.rs", 1, "a configuration"),
    ("relay/src/links.rs", 1, "settings of the kernel"),
    ("relay/src/server.rs", 1, "addresses"),
    ("rotation/src/lib.rs", 1, "an empty file"),
    ("seal/src/memory.rs", 3, "the seal's files in a ramfs, or on the disk for `--undo`"),
    ("seal/src/stored.rs", 1, "the seal"),
    ("seal/src/unlock.rs", 1, "a copy of the seal"),
    ("secrets/src/exposures/record.rs", 1, "the names of exposed secrets"),
    ("secrets/src/files.rs", 1, "every secret"),
];

fn count_writes(file: &File) -> usize {
    let lines = file.lines().take_while(|(_, line)| *line != "mod tests {").map(|it| code(it.1));
    let is_write = |line: &String| CALLS.iter().any(|it| line.contains(it));
    lines.filter(|it| is_write(it) && !it.contains("files::PUBLIC")).count()
}

fn check(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for file in tree.0.iter().filter(|file| file.is_rust() && !file.is_test()) {
        let Some(path) = file.path.strip_prefix(WING) else { continue };
        let listed = WRITERS.iter().find(|it| it.0 == path).map_or(0, |it| it.1);
        let found = count_writes(file);
        if found != listed {
            let message = format!(
                "writes {found} files instead of {listed}: write a secret with `casemate_secrets::write`, and list any other in tidy/secret_files.rs"
            );
            violations.push(file.violation(0, message));
        }
    }
    violations
}

#[test]
fn the_cloud_writes_secrets_in_one_place() {
    let tree = Tree::repository();
    tree::assert_none(&check(&tree));
    for (path, ..) in WRITERS {
        assert!(tree.find(&format!("{WING}{path}")).is_some(), "{path} is gone");
    }
}

#[test]
fn an_unlisted_write_is_found() {
    let tree = Tree::with_files(&[
        ("crates/cloud/kms/src/a.rs", "files::write(path, files::PRIVATE, key)"),
        ("crates/cloud/kms/src/b.rs", "files::write(path, files::PUBLIC, certificate)"),
        ("crates/cloud/seal/src/stored.rs", "fs::write(a, b);\nlet c = File::create(d);"),
    ]);
    tree::assert_found(&check(&tree), &["a.rs:0: writes 1", "stored.rs:0: writes 2"]);
}
