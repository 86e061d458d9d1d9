//! `casemate interactive`: runs commands in one session, from a terminal or a pipe.

mod completion;
mod history;

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::rc::Rc;

use clap::{CommandFactory as _, FromArgMatches as _};
use rustyline::error::ReadlineError;
use rustyline::history::FileHistory;
use rustyline::{CompletionType, Editor};
use zeroize::Zeroizing;

use self::completion::Completion;
use crate::commands::Cli;
use crate::context::Context;
use crate::error::{CliError, Result, failed, usage};
use crate::input::script;
use crate::output::Output;
use crate::session::Sessions;
use crate::vocabulary::OTHER_TOOLS;

const QUIT: &str = "quit";

/// What a line asks for.
enum Line {
    Quit,
    Command(Box<Cli>),
    /// Help or a usage error, to be printed.
    Message(clap::Error),
}

struct Shell<'a> {
    output: Output,
    /// The cluster of commands that name none.
    cluster_id: Option<&'a str>,
    tree: clap::Command,
    sessions: Rc<Sessions>,
}

/// In a pipe, the exit code is 1 if any command failed.
pub(crate) fn run(output: Output, cluster_id: Option<&str>) -> Result<ExitCode> {
    let quit = clap::Command::new(QUIT).alias("exit").about("Log out and leave interactive mode");
    let tree = Cli::command().no_binary_name(true).subcommand(quit);
    let mut tree = tree.mut_subcommand("interactive", |command| command.hide(true));
    tree.build();
    let shell = Shell { output, cluster_id, tree, sessions: Rc::default() };
    if io::stdin().is_terminal() { shell.run_terminal() } else { shell.run_script() }
}

/// Splits a line as a POSIX shell does. On Windows, backslashes belong to paths.
fn split(line: &str) -> Result<Zeroizing<Vec<String>>> {
    let line = Zeroizing::new(if cfg!(windows) { line.replace('\\', "\\\\") } else { line.into() });
    shlex::split(&line).map(Zeroizing::new).ok_or_else(|| usage("a quotation is not closed"))
}

fn terminal_error(error: ReadlineError) -> CliError {
    failed(format!("cannot read from the terminal: {error}"))
}

impl Shell<'_> {
    fn parse(&self, words: &[String]) -> Line {
        let mut words = Vec::from_iter(words.iter().map(String::as_str));
        // Unlike clap's `help`, this accepts an algorithm: `help key wrap aes-gcm`.
        if words.first() == Some(&"help") {
            words.remove(0);
            words.push("--help");
        }
        let parsed = self.tree.clone().try_get_matches_from(&words).and_then(|matches| {
            if matches.subcommand_name() == Some(QUIT) {
                return Ok(Line::Quit);
            }
            Cli::from_arg_matches(&matches).map(|cli| Line::Command(Box::new(cli)))
        });
        parsed.unwrap_or_else(|error| {
            Line::Message(casemate_usage::with_tips(error, self.tree.clone(), &words, OTHER_TOOLS))
        })
    }

    /// Returns whether the line succeeded, or `None` to quit.
    fn execute(&self, line: Line) -> Option<bool> {
        let Cli { json, cluster_id, command } = match line {
            Line::Quit => return None,
            Line::Message(message) => {
                return Some(message.print().is_ok() && !message.use_stderr());
            }
            Line::Command(cli) => *cli,
        };
        let output = if json && !self.output.is_json() { Output::new(true) } else { self.output };
        let cluster_id = cluster_id.or_else(|| self.cluster_id.map(str::to_owned));
        let context = Context::new(output, cluster_id).with_sessions(Rc::clone(&self.sessions));
        Some(command.run(&context).map_err(|error| output.error(&error)).is_ok())
    }

    fn prompt(&self) -> String {
        let program = if self.output.is_cloudhsm() { "aws-cloudhsm" } else { "casemate" };
        format!("{} > ", self.sessions.latest().as_deref().unwrap_or(program))
    }

    fn run_script(&self) -> Result<ExitCode> {
        let mut all_succeeded = true;
        while let Some(line) = script::next_line()? {
            match split(&line).map_err(|error| self.output.error(&error)) {
                Ok(words) if words.is_empty() => {}
                Ok(words) => match self.execute(self.parse(&words)) {
                    Some(succeeded) => all_succeeded &= succeeded,
                    None => break,
                },
                Err(_) => all_succeeded = false,
            }
        }
        Ok(if all_succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    fn run_terminal(&self) -> Result<ExitCode> {
        let config = rustyline::Config::builder().completion_type(CompletionType::List).build();
        let mut editor =
            Editor::<Completion, FileHistory>::with_config(config).map_err(terminal_error)?;
        editor.set_helper(Some(Completion::new(self.tree.clone())));
        // Without a usable file, the history lasts for this run only.
        let file =
            history::file().filter(|path| !path.exists() || editor.load_history(path).is_ok());
        loop {
            let text = match editor.readline(&self.prompt()) {
                Ok(text) => Zeroizing::new(text),
                Err(ReadlineError::Interrupted) => continue,
                Err(ReadlineError::Eof) => break,
                Err(error) => return Err(terminal_error(error)),
            };
            let words = split(&text).map_err(|error| self.output.error(&error));
            let Some(words) = words.ok().filter(|words| !words.is_empty()) else { continue };
            let line = self.parse(&words);
            if let Some(entry) = history::entry(&words, matches!(line, Line::Command(_))) {
                editor.add_history_entry(entry).map_err(terminal_error)?;
                let _saved = file.as_ref().is_some_and(|path| editor.append_history(path).is_ok());
            }
            if self.execute(line).is_none() {
                break;
            }
        }
        Ok(ExitCode::SUCCESS)
    }
}
