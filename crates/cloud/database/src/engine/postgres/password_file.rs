//! Reads libpq's password file, in which each line is `host:port:database:user:password`.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// A connection's host, port, database and user.
pub(super) type Wanted<'a> = [&'a str; 4];

/// Returns the password of the first line that matches, in the file `named` or else in `~/.pgpass`.
pub(super) fn look_up(named: Option<&str>, wanted: Wanted<'_>) -> Option<String> {
    let in_home = std::env::home_dir().map(|home| home.join(".pgpass"));
    let mut files = named.map(PathBuf::from).into_iter().chain(in_home);
    files.find_map(|file| find(&read_if_private(&file)?, wanted))
}

fn read_if_private(file: &Path) -> Option<String> {
    if file.metadata().ok()?.permissions().mode() & 0o077 != 0 {
        tracing::warn!(file = %file.display(), "ignoring a password file that others can access");
        return None;
    }
    let content = std::fs::read(file).inspect_err(|error| {
        tracing::warn!(file = %file.display(), %error, "cannot read the password file");
    });
    Some(String::from_utf8_lossy(&content.ok()?).into_owned())
}

fn find(content: &str, wanted: Wanted<'_>) -> Option<String> {
    let lines = content.trim_start_matches('\u{feff}').lines();
    lines.filter(|line| !line.starts_with('#')).find_map(|line| password(line, wanted))
}

fn password(mut line: &str, wanted: Wanted<'_>) -> Option<String> {
    for value in wanted {
        let (field, rest) = split_field(line)?;
        if field != "*" && unescape(field) != value {
            return None;
        }
        line = rest;
    }
    Some(unescape(line))
}

/// Splits at the first colon that no backslash escapes.
fn split_field(line: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    line.split_once(|character| {
        let ends = character == ':' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        ends
    })
}

fn unescape(text: &str) -> String {
    let mut is_escaped = false;
    let is_literal = |character: &char| {
        is_escaped = *character == '\\' && !is_escaped;
        !is_escaped
    };
    text.chars().filter(is_literal).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_that_matches_has_the_password() {
        let wanted = ["::1", "5432", "db", "me"];
        for (content, expected) in [
            ("*:*:*:*:a\n*:*:*:*:b", Some("a")),
            ("\u{feff}*:5432:db:me:a\r\n", Some("a")),
            ("#*:*:*:*:a\n\n*:1:*:*:b\nshort\n*:*:*:me:c", Some("c")),
            (r"\:\:1:*:*:*:a\:b\\c:d", Some(r"a:b\c:d")),
            (r"\*:*:*:*:a", None),
            ("*:*:*:me", None),
        ] {
            assert_eq!(find(content, wanted).as_deref(), expected, "{content}");
        }
    }

    #[test]
    fn any_escaped_text_is_found() {
        let escape = |text: &str| text.replace('\\', r"\\").replace(':', r"\:");
        let alphabet = ["", ":", "\\", "é", "*", "a"];
        for seed in 0..alphabet.len().pow(4) {
            let pick = |place: u32| alphabet[seed / alphabet.len().pow(place) % alphabet.len()];
            let text = String::from_iter((0..4).map(pick));
            let line = [escape(&text).as_str(); 5].join(":");
            assert_eq!(password(&line, [text.as_str(); 4]), Some(text));
        }
    }
}
