//! What the history keeps of a line, and where.

use std::path::PathBuf;

/// The history file, whose directory this creates.
pub(super) fn file() -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).filter(|it| !it.is_empty()).map(PathBuf::from);
    let state = variable(if cfg!(windows) { "LOCALAPPDATA" } else { "XDG_STATE_HOME" });
    let directory =
        state.or_else(|| Some(variable("HOME")?.join(".local/state")))?.join("casemate");
    std::fs::create_dir_all(&directory).ok()?;
    Some(directory.join("history"))
}

fn takes_secret(option: &str) -> bool {
    let is_secret = |part| ["password", "passphrase", "pin"].contains(&part);
    option.starts_with("--") && option.rsplit('-').next().is_some_and(is_secret)
}

fn quoted(word: &str) -> Option<String> {
    let is_plain = |c: char| c.is_alphanumeric() || "-_=./:+,@".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return Some(word.to_owned());
    }
    shlex::try_quote(word).ok().map(Into::into)
}

/// The line without its passwords. One that is not a valid command may be a mistyped or misplaced
/// password, so it is kept only if it starts like a command that takes none.
pub(super) fn entry(words: &[String], is_valid: bool) -> Option<String> {
    if !is_valid && !["key", "crypto", "help"].contains(&words.first()?.as_str()) {
        return None;
    }
    let (mut words, mut kept) = (words.iter(), Vec::new());
    while let Some(word) = words.next() {
        match word.split_once('=') {
            Some((option, _)) if takes_secret(option) => {}
            None if takes_secret(word) => drop(words.next()),
            _ => kept.push(quoted(word)?),
        }
    }
    Some(kept.join(" "))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn passwords_are_removed_and_the_rest_reads_back() {
        let entry = |line, is_valid| entry(&shlex::split(line).unwrap(), is_valid);
        for line in ["login --password 'a b' --role admin", "login --role admin --password=-a=b"] {
            assert_eq!(entry(line, true).unwrap(), "login --role admin");
        }
        assert_eq!(entry("login --pasword secret", false), None);
        assert_eq!(entry("secret", false), None);
        let line = r#"key list --filter attr.label=x "attr.label=it's #1" ''"#;
        assert_eq!(shlex::split(&entry(line, false).unwrap()), shlex::split(line));
    }

    #[test]
    fn every_option_that_takes_a_secret_is_recognized() {
        fn walk(command: &clap::Command) {
            let options = command.get_arguments().filter(|it| it.get_action().takes_values());
            for (name, short) in options.filter_map(|it| Some((it.get_long()?, it.get_short()))) {
                let suspect = name.split('-').any(|part| part.starts_with("pass") || part == "pin");
                let handled = takes_secret(&format!("--{name}")) && short.is_none();
                assert!(!suspect || name.ends_with("-file") || handled, "--{name}");
            }
            command.get_subcommands().for_each(walk);
        }
        walk(&crate::commands::Cli::command());
    }
}
