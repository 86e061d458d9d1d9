//! Tab completion from the command tree.

use clap::{Arg, Command, ValueHint};
use rustyline::completion::{Completer, FilenameCompleter, Pair};
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::validate::Validator;

pub(super) struct Completion {
    tree: Command,
    files: FilenameCompleter,
}

fn values(argument: &Arg) -> Vec<String> {
    argument.get_possible_values().iter().map(|value| value.get_name().to_owned()).collect()
}

impl Completion {
    pub(super) fn new(tree: Command) -> Self {
        Self { tree, files: FilenameCompleter::new() }
    }

    /// The words that can follow `before`, or `None` if a path follows.
    fn candidates(&self, before: &str, partial: &str) -> Option<Vec<String>> {
        let words = Vec::from_iter(before.split_whitespace().filter(|word| *word != "help"));
        let command = words
            .iter()
            .fold(&self.tree, |command, word| command.find_subcommand(word).unwrap_or(command));
        let arguments = || command.get_arguments().filter(|argument| !argument.is_hide_set());
        let last_option = words.last().and_then(|word| word.strip_prefix("--"));
        let pending = arguments().find(|it| {
            last_option.is_some() && it.get_long() == last_option && it.get_action().takes_values()
        });
        let options = || arguments().filter_map(Arg::get_long).map(|name| format!("--{name}"));
        let mut found = match pending {
            Some(option) if option.get_value_hint() == ValueHint::AnyPath => return None,
            Some(option) => values(option),
            None if partial.starts_with('-') => options().collect(),
            None => {
                let commands = command.get_subcommands().filter(|it| !it.is_hide_set());
                let mut next = Vec::from_iter(commands.map(|it| it.get_name().to_owned()));
                next.extend(command.get_positionals().flat_map(values));
                let is_given = next.iter().any(|it| words.contains(&it.as_str()));
                let is_complete = next.is_empty() || (is_given && !command.has_subcommands());
                if is_complete { options().collect() } else { next }
            }
        };
        found.retain(|word| word.starts_with(partial));
        found.sort();
        Some(found)
    }
}

impl Completer for Completion {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        position: usize,
        context: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let typed = &line[..position];
        let (before, partial) = typed.split_at(typed.rfind(' ').map_or(0, |space| space + 1));
        let Some(words) = self.candidates(before, partial) else {
            return self.files.complete(line, position, context);
        };
        let pair = |word: String| Pair { replacement: format!("{word} "), display: word };
        Ok((before.len(), words.into_iter().map(pair).collect()))
    }
}

impl Hinter for Completion {
    type Hint = String;
}

impl Highlighter for Completion {}

impl Validator for Completion {}

impl rustyline::Helper for Completion {}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn commands_options_and_values_are_completed() {
        let mut tree = crate::commands::Cli::command();
        tree.build();
        let completion = Completion::new(tree);
        for (before, partial, expected) in [
            ("", "logo", "logout"),
            ("help key ", "unw", "unwrap"),
            ("key wrap ", "rsa-", "rsa-aes rsa-oaep rsa-pkcs"),
            ("key list ", "--c", "--cluster-id"),
            ("login --role ", "cr", "crypto-user"),
            ("login --password ", "", ""),
        ] {
            assert_eq!(completion.candidates(before, partial).unwrap().join(" "), expected);
        }
        assert_eq!(completion.candidates("key wrap aes-gcm --path ", ""), None);
    }
}
