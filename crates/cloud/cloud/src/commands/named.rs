//! Tests that every `casemate-cloud` command that a message, an alert or the manual suggests is
//! valid.

use std::fs;
use std::path::{Path, PathBuf};

use casemate_control_plane::Remedy;
use clap::{CommandFactory as _, Parser as _};

use super::Command;
use crate::shell::NEED_RECOVERY_KEY;

/// The crates of the cloud wing whose messages do not reach a cloud's operator. All others are read.
const CRATES_LEFT_OUT: [&str; 3] = ["console", "oidc", "relay"];
/// Replaces each value that the program inserts into a message. It is valid as an address, a name
/// and a path.
const VALUE: &str = "10.0.0.1";

fn files(path: &Path) -> Vec<PathBuf> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(path);
    match fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| files(&entry.unwrap().path())).collect(),
        Err(_) => vec![path],
    }
}

/// Returns each source file without its comments and tests, and with continued string literals
/// joined into one line.
fn sources() -> Vec<(PathBuf, String)> {
    let wing = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let crates = fs::read_dir(wing).unwrap().map(|entry| entry.unwrap().path());
    let crates = crates.filter(|path| !CRATES_LEFT_OUT.iter().any(|name| path.ends_with(name)));
    let all = crates.flat_map(|path| files(&path.join("src")));

    let is_program = |file: &PathBuf| {
        file.extension().is_some_and(|it| it == "rs")
            && !["named.rs", "tests.rs", "generated.rs"].iter().any(|it| file.ends_with(it))
            && !file.iter().any(|it| it == "simulation")
    };

    let read = |file: PathBuf| {
        let text = fs::read_to_string(&file).unwrap();
        let lines = text.lines().map(str::trim).take_while(|line| !line.ends_with("mod tests {"));
        let lines = Vec::from_iter(lines.filter(|line| !line.starts_with("//")));
        (file, lines.join("\n").replace("\\\n", ""))
    };
    all.filter(is_program).map(read).collect()
}

/// Returns why these arguments would not run as written, or `None` if they would.
fn fault(words: &[&str]) -> Option<String> {
    let is_placeholder = |word: &&str| word.chars().all(|c| c.is_ascii_uppercase() || c == '_');
    if words.iter().any(is_placeholder) {
        return Some("it has a placeholder".into());
    }

    let filled = words.iter().map(|word| match *word {
        "{generation}" => "1",
        _ if word.contains('{') => VALUE,
        _ => word,
    });
    Command::try_parse_from(["casemate-cloud"].into_iter().chain(filled))
        .err()
        .map(|it| it.to_string())
}

/// Whether a group of commands has this name, or a command that an operator might type without its
/// group.
fn is_command_name(word: &str) -> bool {
    let root = Command::command();
    let groups = ["installation", "cluster"].map(|it| root.find_subcommand(it).unwrap());
    groups.into_iter().chain([&root]).any(|it| it.find_subcommand(word).is_some())
}

/// Returns why a span in backticks cannot be pasted into a shell, or `None` if it can or is no
/// command.
fn fault_of_span(span: &str) -> Option<String> {
    let words = Vec::from_iter(span.split(' '));
    match words[..] {
        ["casemate-cloud", ref arguments @ ..] => fault(arguments),
        // Alone, `pool` is the name of a driver, and `admin` that of a user.
        ["pool" | "admin"] => None,
        [first, ..] if is_command_name(first) => Some("it lacks the program's name".into()),
        _ => None,
    }
}

fn spans(text: &str) -> impl Iterator<Item = &str> {
    text.lines().flat_map(|line| line.split('`').skip(1).step_by(2))
}

#[test]
fn every_command_in_a_message_or_an_alert_parses() {
    let rules = files(Path::new("packaging/prometheus/casemate-cloud.rules.yml")).remove(0);
    let mut texts = sources();
    texts.push((rules.clone(), fs::read_to_string(rules).unwrap()));

    let all =
        Vec::from_iter(texts.iter().flat_map(|(file, text)| spans(text).map(move |it| (file, it))));
    assert!(all.iter().filter(|(_, span)| span.starts_with("casemate-cloud ")).count() > 50);
    let faults = all.iter().filter_map(|(file, span)| Some((file, span, fault_of_span(span)?)));
    let faults = Vec::from_iter(faults);
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn every_remedy_parses() {
    let mut count = 0;
    for (file, text) in sources() {
        for call in text.split("Remedy::run(").skip(1) {
            let list = call.trim_start().strip_prefix("&[").and_then(|it| it.split_once(']'));
            let (list, _) = list.unwrap_or_else(|| panic!("{file:?}: write the words in the call"));
            let items = list.split(',').map(str::trim).filter(|it| !it.is_empty());
            let word = |item| Some(str::strip_prefix(item, '"')?.trim_end_matches('"'));
            let words = Vec::from_iter(items.map(|item| word(item).unwrap_or(VALUE)));
            assert_eq!(fault(&words), None, "{file:?}: {words:?}");
            count += 1;
        }
    }
    assert!(count > 5);
    for step in casemate_health::rows().flat_map(|row| row.remedy.iter().chain(row.choices)) {
        if let Remedy::Run { command } = Remedy::from(*step) {
            assert!(Command::try_parse_from(&command).is_ok(), "{command:?}");
        }
    }
}

#[test]
fn a_suggested_command_gets_the_recovery_key_if_it_reads_one() {
    let root = Command::command();
    let mut readers = Vec::new();
    for group in root.get_subcommands() {
        for command in group.get_subcommands() {
            if command.get_arguments().any(|it| it.get_id() == "recovery_keys") {
                readers.push(format!("{} {}", group.get_name(), command.get_name()));
            }
        }
    }

    // `unseal` reads the key only in place of the machine's own seal.
    readers.retain(|it| it != "installation unseal");
    readers.sort();
    assert_eq!(readers, NEED_RECOVERY_KEY);
}

#[test]
fn a_command_that_cannot_be_pasted_is_found() {
    for span in [
        "casemate-cloud deletions",
        "casemate-cloud check-keys",
        "casemate-cloud rotate recovery-key",
        "casemate-cloud cluster recover --backup FILE",
        "pool list",
        "recover",
    ] {
        assert!(fault_of_span(span).is_some(), "{span}");
    }
    assert_eq!(fault_of_span("casemate-cloud pool drain {address}"), None);
}

/// Whether `words` begin with a command's full name, or end at a group of commands.
fn names_a_command(command: &clap::Command, words: &[&str]) -> bool {
    let Some((first, rest)) = words.split_first() else { return true };
    if !command.has_subcommands() || *first == "--help" {
        return true;
    }
    command.find_subcommand(first).is_some_and(|it| names_a_command(it, rest))
}

#[test]
fn the_manual_and_the_packages_name_only_commands_that_exist() {
    let root = Command::command();
    assert!(!names_a_command(&root, &["init"]) && !names_a_command(&root, &["restore", "--merge"]));

    let mut faults = Vec::new();
    for file in ["README.md", "docs", "packaging"].into_iter().flat_map(|it| files(Path::new(it))) {
        let text = fs::read_to_string(&file).unwrap_or_default();
        for line in text.lines().map(str::trim).chain(spans(&text)) {
            let Some(arguments) = line.strip_prefix("casemate-cloud ") else { continue };
            if !names_a_command(&root, &Vec::from_iter(arguments.split_whitespace())) {
                faults.push(format!("{}: {line}", file.display()));
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

/// Whether these arguments put a recovery key or the credentials on a disk, or expect a key there.
fn uses_a_disk(words: &[&str]) -> bool {
    let has = |options: &[&str]| words.iter().any(|it| options.contains(it));
    let takes_path = |word| ["--recovery-key", "--new-key", "extract-credentials"].contains(&word);
    let uses_default = match words {
        ["installation", "init", ..] => !has(&["--recovery-key", "--recipient"]),
        ["rotate", "credentials", ..] => {
            !has(&["--new-key", "--resume", "--catch-up", "--advance"])
        }
        _ => false,
    };
    let is_off_disk = |path: &str| path == "-" || path.starts_with("/dev/shm/");
    uses_default || words.windows(2).any(|it| takes_path(it[0]) && !is_off_disk(it[1]))
}

#[test]
fn no_message_or_page_puts_a_secret_on_the_hosts_disk() {
    // These are exempt. They run on the operator's own machine, or without root, and only root can
    // seal a host.
    let elsewhere = ["installation create-credentials", "installation init --recovery-key ./"];

    let mut commands = Vec::new();
    for (_, text) in sources() {
        commands.extend(spans(&text).map(String::from));
    }
    for file in files(Path::new("docs")).iter().filter(|it| !it.ends_with("cloud-commands.md")) {
        let text = fs::read_to_string(file).unwrap_or_default().replace("\\\n", "");
        commands.extend(text.lines().map(str::trim).chain(spans(&text)).map(String::from));
    }

    let commands = commands.iter().filter_map(|it| it.strip_prefix("casemate-cloud "));
    let commands = commands.filter(|command| !elsewhere.iter().any(|it| command.starts_with(it)));
    let faults = commands.filter(|it| uses_a_disk(&Vec::from_iter(it.split_whitespace())));
    assert_eq!(Vec::from_iter(faults), [""; 0]);
    assert!(uses_a_disk(&["rotate", "credentials"]) && uses_a_disk(&["--new-key", "a.key"]));
}
