//! Writes a JSON tree as the XML of a Query response.

use serde_json::{Value, json};

/// The member whose list is written as repeated elements, without one around them.
const ENTRY: &str = "entry";

/// Returns a map in the form that a Query response needs.
pub fn xml_map<'a, T: Into<Value>>(entries: impl Iterator<Item = (&'a str, T)>) -> Value {
    let entries = entries.map(|(key, value)| json!({ "key": key, "value": value.into() }));
    json!({ ENTRY: Value::from_iter(entries) })
}

/// `item` names the elements of lists. Null members are left out.
pub(crate) fn document(root: &str, namespace: &str, item: &str, content: &Value) -> Vec<u8> {
    let mut out = format!("<{root} xmlns=\"{namespace}\">");
    write_content(&mut out, item, content);
    out.extend(["</", root, ">"]);
    out.into_bytes()
}

/// Printable ASCII that needs no escaping. It has no early exit, so that it compiles to vector code.
fn is_plain(text: &str) -> bool {
    text.bytes().fold(true, |plain, byte| {
        plain & matches!(byte, b' '..=b'~') & !matches!(byte, b'<' | b'>' | b'&' | b'\'' | b'"')
    })
}

fn write_content(out: &mut String, item: &str, value: &Value) {
    match value {
        Value::Object(members) => {
            members.iter().for_each(|(name, value)| write_element(out, name, item, value));
        }
        Value::Array(values) => {
            values.iter().for_each(|value| write_element(out, item, item, value));
        }
        Value::String(text) if is_plain(text) => out.push_str(text),
        Value::String(text) => {
            // XML 1.0 cannot carry these characters, even escaped.
            let forbidden = |c| matches!(c, '\0'..='\x08' | '\x0b' | '\x0c' | '\x0e'..='\x1f' | '\u{fffe}' | '\u{ffff}');
            out.push_str(&quick_xml::escape::escape(text.replace(forbidden, "\u{fffd}")));
        }
        scalar => out.push_str(&scalar.to_string()),
    }
}

fn write_element(out: &mut String, name: &str, item: &str, value: &Value) {
    if name == ENTRY && value.is_array() {
        write_content(out, ENTRY, value);
    } else if !value.is_null() {
        out.extend(["<", name, ">"]);
        write_content(out, item, value);
        out.extend(["</", name, ">"]);
    }
}
