//! Replaces `sealing` and `previous_sealing` in the text of `hsmd.toml`.

use toml::{Table, Value};

pub(super) const CURRENT: &str = "sealing";
pub(super) const PREVIOUS: &str = "previous_sealing";

/// Whether a key or a section's name starts with one of the two.
fn is_replaced(key: &str) -> bool {
    let first = key.split(['.', '=', ']']).next().unwrap_or_default();
    [CURRENT, PREVIOUS].contains(&first.trim())
}

/// Returns the file with these settings. Other lines are kept, unless its layout is unusual.
pub(super) fn with_sealing(
    (text, parsed): (&str, &Table),
    current: &Value,
    previous: Option<&Value>,
) -> String {
    let (mut wanted, mut settings) = (parsed.clone(), String::new());
    wanted.remove(PREVIOUS);
    for (key, value) in [(CURRENT, current)].into_iter().chain(previous.map(|it| (PREVIOUS, it))) {
        wanted.insert(key.to_owned(), value.clone());
        settings.push_str(&format!("{key} = {value}\n"));
    }
    let (mut lines, mut section, mut place) = (Vec::new(), None, None);
    for line in text.split_inclusive('\n') {
        let start = line.trim_start();
        section = start.strip_prefix('[').or(section);
        if start.starts_with('#') || !is_replaced(section.unwrap_or(start)) {
            lines.push(line);
        } else if section.is_none() {
            place.get_or_insert(lines.len());
        }
    }
    lines.insert(place.unwrap_or(0), &settings);
    let edited = lines.concat();
    if edited.parse::<Table>().is_ok_and(|it| it == wanted) { edited } else { wanted.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: &str = "sealing = { provider = \"tpm\" }\n";

    fn edit(text: &str) -> String {
        let current = NEW.parse::<Table>().unwrap()[CURRENT].clone();
        with_sealing((text, &text.parse().unwrap()), &current, None)
    }

    #[test]
    fn every_way_to_write_the_setting_is_replaced_and_comments_stay() {
        let dotted = "# a\nzone = '1'\nsealing.provider = 'file'\nprevious_sealing = {}\n[log] # b";
        assert_eq!(edit(dotted), format!("# a\nzone = '1'\n{NEW}[log] # b"));
        let section = "# a\r\n[sealing]\r\nprovider = 'file'\r\n[sealing.environment]\r\n[log]\r\n";
        assert_eq!(edit(section), format!("{NEW}# a\r\n[log]\r\n"));
        assert_eq!(edit("zone = '1'"), format!("{NEW}zone = '1'"));
    }

    #[test]
    fn an_unusual_layout_keeps_its_settings() {
        let edited = edit("zone = '''\nsealing = 1'''\n'sealing'.provider = 'file'");
        let wanted = format!("{NEW}zone = 'sealing = 1'");
        assert_eq!(edited.parse::<Table>().unwrap(), wanted.parse::<Table>().unwrap());
    }
}
