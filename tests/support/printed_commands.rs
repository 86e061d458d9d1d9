//! Finds the commands that messages, help, the console and alert rules print, and checks that each
//! runs once its words in capitals are replaced. A program's crate includes this file in its tests,
//! because only that crate has the program's parser.

use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;

const FOLDERS: [&str; 3] = ["crates", "java/provider/src/main", "packaging/prometheus"];
const TESTS: [&str; 4] = ["tests", "tests.rs", "simulation", "printed.rs"];

/// How the texts begin in which a program's name starts no command. Any other use of the name
/// before a word counts as a command, whether or not it is quoted.
const NOT_COMMANDS: [&str; 10] = [
    "casemate cannot start",
    "casemate custody report v1",
    "casemate key attestation v1",
    "casemate or a library",
    "casemate-hsmd [--config FILE]",
    "casemate-hsmd is neither",
    "casemate-hsmd that a new cluster runs",
    "casemate-hsmd to run from now on",
    "casemate-hsmd {}{library}",
    "casemate-init runs only",
];

/// What can follow a command: a closing quote, markup, or the next command.
const ENDS: [&str; 7] = ["`", "'", "\"", "\n", "</code>", "{%", " &&"];

/// What a message inserts where that is not one value.
const INSERTIONS: [(&str, &str); 2] = [("{pkcs11}", ""), ("{proof}", "--module FINGERPRINT")];

/// Replaces a word in capitals. It is valid as an address, a name and a path.
const SAMPLE: &str = "10.0.0.1";
/// The options that refuse [`SAMPLE`], each with a value that it accepts.
const SAMPLES: [(&str, &str); 6] = [
    ("--cluster-key-sha256", "0000000000000000000000000000000000000000000000000000000000000000"),
    ("--hsm", "hsm-aaaaaaaaaaaaaaaa"),
    ("--minutes", "1"),
    ("--operations", "1"),
    ("--role", "admin"),
    ("--service", "user"),
];

/// What the parser cannot require: a command that has the first text needs one of the options.
pub(crate) type Needs = [(&'static str, &'static [&'static str])];

fn files(path: PathBuf) -> Vec<PathBuf> {
    if TESTS.iter().any(|name| path.ends_with(name)) {
        return Vec::new();
    }
    match fs::read_dir(&path) {
        Ok(entries) => entries.flat_map(|entry| files(entry.unwrap().path())).collect(),
        Err(_) => vec![path],
    }
}

/// Returns a source without its comments and tests, and with its lines broken as they are printed.
fn printable(source: &str) -> String {
    // clap makes help out of documentation comments.
    let has_help = source.contains("clap");
    let is_comment = |line: &str| match line.strip_prefix("//") {
        Some(rest) => !(has_help && rest.starts_with('/')),
        None => ["/*", "* ", "# "].iter().any(|start| line.starts_with(start)),
    };

    let lines = source.lines().map(str::trim).take_while(|line| !line.ends_with("mod tests {"));
    let text = Vec::from_iter(lines.filter(|line| !is_comment(line))).join("\n");
    text.replace("\\\n", "").replace("\n/// ", " ").replace("\\n", "\n")
}

/// Returns the commands of `program` in a source. A name that ends in `-` stands for a family.
pub(crate) fn commands_in(source: &str, program: &str) -> Vec<String> {
    let text = printable(source);
    let command_at = |(start, _)| {
        let (before, rest) = text.split_at(start);
        let end = ENDS.iter().filter_map(|end| rest.find(end)).min().unwrap_or(rest.len());
        let command = rest.split_at(end).0.trim_end();
        let (name, _) = command.split_once(' ')?;

        let is_name = (name == program || program.ends_with('-'))
            && !before.ends_with(|it: char| it.is_alphanumeric() || "-_./".contains(it));
        // A byte string is a label of a format or a key derivation.
        let is_other =
            before.ends_with("b\"") || NOT_COMMANDS.iter().any(|it| command.starts_with(it));
        (is_name && !is_other).then(|| command.to_owned())
    };
    text.match_indices(program).filter_map(command_at).collect()
}

/// Returns every printed command of these programs, with its file.
pub(crate) fn commands(programs: &[&str]) -> Vec<(PathBuf, String)> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).unwrap();
    let is_source = |file: &PathBuf| {
        file.extension()
            .is_some_and(|it| ["rs", "html", "java", "yml"].iter().any(|of| it == *of))
    };

    let mut all = Vec::new();
    for file in FOLDERS.iter().flat_map(|it| files(root.join(it))).filter(is_source) {
        let source = fs::read_to_string(&file).unwrap();
        for program in programs.iter().filter(|it| source.contains(*it)) {
            all.extend(commands_in(&source, program).into_iter().map(|it| (file.clone(), it)));
        }
    }
    all
}

/// Returns the words of a command, with a sample for each word in capitals and each `{…}`.
fn filled(command: &str) -> Vec<String> {
    let mut text = command.replace("{{", "{").replace("}}", "}");
    for (insertion, words) in INSERTIONS {
        text = text.replace(insertion, words);
    }
    while let Some((before, (_, after))) =
        text.split_once('{').and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
    {
        text = format!("{before}VALUE{after}");
    }

    let mut words = Vec::<String>::new();
    for word in text.split_whitespace() {
        let is_placeholder = word.chars().all(|it| it.is_ascii_uppercase() || "_:".contains(it));
        let sample = SAMPLES.iter().find(|(option, _)| words.last().is_some_and(|it| it == option));
        words.push(if is_placeholder { sample.map_or(SAMPLE, |it| it.1) } else { word }.into());
    }
    words
}

/// Returns why a command would not run, or `None` if it would.
pub(crate) fn fault<P: clap::Parser>(command: &str, needs: &Needs) -> Option<String> {
    let words = filled(command);
    match P::try_parse_from(&words) {
        Err(error) if error.kind() == ErrorKind::DisplayHelp => None,
        Err(error) => Some(error.to_string()),
        Ok(_) => {
            let has = |option: &&str| words.iter().any(|word| word == option);
            let unmet = needs.iter().find(|it| command.contains(it.0) && !it.1.iter().any(has));
            unmet.map(|(_, options)| format!("it needs {}", options.join(" or ")))
        }
    }
}

/// Fails unless all printed commands of these programs run. `count_min` shows that they are found.
pub(crate) fn assert_all_run<P: clap::Parser>(programs: &[&str], needs: &Needs, count_min: usize) {
    let all = commands(programs);
    assert!(all.len() >= count_min, "only these were found: {all:#?}");

    let describe = |(file, command): &(PathBuf, String)| {
        Some(format!("{}: {command}\n{}", file.display(), fault::<P>(command, needs)?))
    };
    let faults = Vec::from_iter(all.iter().filter_map(describe));
    assert!(faults.is_empty(), "{} commands fail:\n{}", faults.len(), faults.join("\n"));
}
