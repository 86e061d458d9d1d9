//! Explains text that is not TOML. The parser says which token it expected, which helps little
//! when the quotes around an address are missing.

use toml::de::DeTable;

use crate::fault::{Fault, Kind, Place, shortened};

pub(crate) fn explain(text: &str, error: &toml::de::Error) -> Fault {
    let span = error.span().unwrap_or_default();
    let start = text.get(..span.start).and_then(|it| it.rfind('\n')).map_or(0, |end| end + 1);
    let (earlier, rest) = text.split_at(start);
    let line = rest.lines().next().unwrap_or_default();
    let assignment = line.split_once('=').filter(|(name, _)| is_key(name.trim()));
    let message = error.message();
    let cause = if message.starts_with("duplicate key") {
        let name = shortened(text.get(span.clone()).unwrap_or_default());
        format!("`{name}` occurs twice: remove one, or merge the two")
    } else if let Some(found) =
        line.chars().take_while(|it| *it != '#').find(|it| is_invisible(*it))
    {
        let code = u32::from(found);
        format!("there is an invisible character, U+{code:04X}: type the line again")
    } else if DeTable::parse(earlier).is_err() {
        // The line continues a list or a text, so what looks like a key may be part of a secret.
        message.to_owned()
    } else if let Some((name, value)) = assignment {
        format!("`{}` {}", shortened(name.trim()), remedy(value.trim(), message))
    } else {
        format!("{message}; a line must be `key = value`, `[table]` or `# comment`")
    };
    Fault::from(Kind::Other(cause)).at(&Place { offset: Some(span.start), ..Place::default() })
}

/// What a web page or a word processor leaves behind, such as a no-break space.
fn is_invisible(character: char) -> bool {
    let is_blank = character.is_whitespace() || character.is_control();
    is_blank && !matches!(character, ' ' | '\t') || matches!(character, '\u{200b}'..='\u{200f}')
}

/// Base64 also ends in `=`, but has capitals.
fn is_key(name: &str) -> bool {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' | b'.');
    !name.is_empty() && name.bytes().all(is_allowed)
}

fn remedy(value: &str, message: &str) -> String {
    match value.chars().next() {
        None | Some('#') => "has no value: give it one, or remove the line".to_owned(),
        Some(_) if value.contains(['“', '”', '„', '‘', '’']) => {
            "has typographic quotes: replace them with straight ones".to_owned()
        }
        Some('"') if value.contains('\\') => {
            "has a backslash: double it, or put the text in single quotes".to_owned()
        }
        Some('"' | '\'') => {
            "must be one text, with a closing quote and nothing after it but a comment".to_owned()
        }
        Some('[' | '{') => format!(
            "is not valid TOML ({message}): put each text in quotes, separate the entries with commas, and close the bracket"
        ),
        Some(_) => {
            "must be in quotes, unless it is true, false or a number without a unit".to_owned()
        }
    }
}
