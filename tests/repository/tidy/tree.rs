//! The repository's files: those that Git tracks, and the untracked ones that it does not ignore.

use std::fmt;
use std::path::Path;
use std::process::Command;

/// One file. `text` is empty if it is not UTF-8.
#[derive(Clone, Debug)]
pub(crate) struct File {
    pub(crate) path: String,
    pub(crate) text: String,
}

/// A place that breaks a rule.
#[derive(Debug)]
pub(crate) struct Violation {
    path: String,
    line: usize,
    message: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path, self.line, self.message)
    }
}

impl File {
    /// A violation on a line, numbered from 1. Line 0 means the whole file.
    pub(crate) fn violation(&self, line: usize, message: impl Into<String>) -> Violation {
        Violation { path: self.path.clone(), line, message: message.into() }
    }

    /// The lines, numbered from 1.
    pub(crate) fn lines(&self) -> impl Iterator<Item = (usize, &str)> {
        self.text.lines().enumerate().map(|(index, line)| (index + 1, line))
    }

    /// The last component of the path.
    pub(crate) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or(&self.path)
    }

    /// The parent folder, without a trailing slash. It is empty for the root.
    pub(crate) fn folder(&self) -> &str {
        self.path.rsplit_once('/').map_or("", |(folder, _)| folder)
    }

    pub(crate) fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    pub(crate) fn is_page(&self) -> bool {
        self.path.ends_with(".md")
    }

    /// Whether it begins with an interpreter line.
    pub(crate) fn is_script(&self) -> bool {
        self.text.starts_with("#!") && !self.is_rust()
    }

    /// Whether it contains only tests.
    pub(crate) fn is_test(&self) -> bool {
        self.path.starts_with("tests/")
            || self.path.contains("/tests/")
            || self.path.ends_with("/tests.rs")
    }
}

/// All files.
#[derive(Debug)]
pub(crate) struct Tree(pub(crate) Vec<File>);

impl Tree {
    /// Reads the repository.
    pub(crate) fn repository() -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let arguments = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
        let listed = Command::new("git").args(arguments).current_dir(&root).output();
        let listed = listed.expect("git lists the files");
        assert!(listed.status.success(), "{}", String::from_utf8_lossy(&listed.stderr));
        let paths = String::from_utf8(listed.stdout).expect("paths are UTF-8");
        let read = |path: &str| {
            let bytes = std::fs::read(root.join(path)).ok()?;
            let text = String::from_utf8(bytes).unwrap_or_default();
            Some(File { path: path.to_owned(), text })
        };
        let tree = Self(paths.split_terminator('\0').filter_map(read).collect());
        assert!(tree.0.len() > 100, "only {} files were found", tree.0.len());
        tree
    }

    /// Builds a tree from paths and contents, to test a rule.
    pub(crate) fn with_files(files: &[(&str, &str)]) -> Self {
        let file =
            |&(path, text): &(&str, &str)| File { path: path.to_owned(), text: text.to_owned() };
        Self(files.iter().map(file).collect())
    }

    pub(crate) fn find(&self, path: &str) -> Option<&File> {
        self.0.iter().find(|file| file.path == path)
    }
}

/// Fails with one line for each violation.
#[track_caller]
pub(crate) fn assert_none(violations: &[Violation]) {
    let lines: Vec<_> = violations.iter().map(ToString::to_string).collect();
    assert!(violations.is_empty(), "{} violations:\n{}", lines.len(), lines.join("\n"));
}

/// Fails unless there are exactly these violations, each given as a substring of its message.
#[track_caller]
pub(crate) fn assert_found(violations: &[Violation], expected: &[&str]) {
    let lines: Vec<_> = violations.iter().map(ToString::to_string).collect();
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, expected) in lines.iter().zip(expected) {
        assert!(line.contains(expected), "`{expected}` is not in `{line}`");
    }
}

/// Whether `text` contains `word` with no letter, digit or underscore next to it.
pub(crate) fn has_word(text: &str, word: &str) -> bool {
    let touches =
        |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    text.match_indices(word).any(|(start, _)| {
        let bytes = text.as_bytes();
        let before = start.checked_sub(1).and_then(|before| bytes.get(before));
        !touches(before) && !touches(bytes.get(start + word.len()))
    })
}

/// A line of Rust without its comment and string literals.
pub(crate) fn code(line: &str) -> String {
    let mut code = String::new();
    let mut inside = false;
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' if inside => {
                letters.next();
            }
            '"' => inside = !inside,
            '/' if !inside && letters.peek() == Some(&'/') => break,
            _ if inside => {}
            _ => code.push(letter),
        }
    }
    code
}

#[test]
fn code_omits_comments_and_strings() {
    let line = format!("let a = \"{0} // \\\" x\"; // {0}", "word");
    assert_eq!(code(&line), "let a = ; ");
    assert!(has_word("a word here", "word") && !has_word("word_code", "word"));
}
