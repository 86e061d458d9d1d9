//! Shortens texts and JSON values to fit an event's size limits. Each parameter gets an equal share
//! of the space, so that a long parameter cannot displace the others. `…` marks where something was
//! cut.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::{Map, Value};

const MARK: &str = "…";
/// The size of `MARK` as a JSON string, with its quotes.
const MARK_BYTES: usize = MARK.len() + 2;
/// When a list or map is shortened, it keeps only as many entries as can have this many bytes each.
const ENTRY_BYTES: usize = 64;
const DEPTH_MAX: usize = 6;

fn encoded_bytes(symbol: char) -> usize {
    match symbol {
        '"' | '\\' | '\n' | '\r' | '\t' | '\u{8}' | '\u{c}' => 2,
        '\0'..' ' => 6,
        _ => symbol.len_utf8(),
    }
}

/// Shortens `text` so that its encoding as a JSON string takes at most `bytes`. `bytes` must be at
/// least [`MARK_BYTES`].
pub(super) fn text(text: &str, bytes: usize) -> Cow<'_, str> {
    // A byte takes at most six bytes when it is escaped.
    if text.len() * 6 + 2 <= bytes {
        return text.into();
    }

    let mut used = 2;
    let mut end = 0;
    for (at, symbol) in text.char_indices() {
        used += encoded_bytes(symbol);
        if used > bytes {
            return [&text[..end], MARK].concat().into();
        }
        if used + MARK.len() <= bytes {
            end = at + symbol.len_utf8();
        }
    }
    text.into()
}

/// Shortens the serialized value `json` to at most `bytes`. The result is still valid JSON.
pub(super) fn json(json: &str, bytes: usize) -> Cow<'_, str> {
    json_except(json, bytes, &[])
}

/// Like [`json`], but the top-level members named in `whole` are not shortened and do not count
/// toward `bytes`.
pub(super) fn json_except<'a>(json: &'a str, bytes: usize, whole: &[&str]) -> Cow<'a, str> {
    if json.len() <= bytes {
        return Cow::Borrowed(json);
    }

    let fitted = match serde_json::from_str(json).unwrap_or_default() {
        Value::Object(mut members) => {
            let kept: Map<_, _> = whole.iter().filter_map(|it| members.remove_entry(*it)).collect();
            fit_parameters(members, bytes).into_iter().chain(kept).collect()
        }
        other => fit(other, bytes, 0),
    };
    fitted.to_string().into()
}

/// Shortens the top-level parameters to fit `bytes`. Query parameters with the same first part,
/// such as `Tags.member.1.Key` and `Tags.member.2.Key`, get one share together.
fn fit_parameters(members: Map<String, Value>, bytes: usize) -> Map<String, Value> {
    let mut groups = BTreeMap::<String, Map<String, Value>>::new();
    for (name, value) in members {
        let group = name.split('.').next().unwrap_or_default();
        groups.entry(group.into()).or_default().insert(name, value);
    }

    let groups: Vec<_> = groups.into_values().map(Value::Object).collect();
    let share = share(groups.iter().map(size).collect(), bytes);
    let fitted = groups.into_iter().filter_map(|group| match fit(group, share, 0) {
        Value::Object(members) => Some(members),
        _ => None,
    });
    fitted.flatten().collect()
}

fn text_size(text: &str) -> usize {
    2 + text.chars().map(encoded_bytes).sum::<usize>()
}

/// Returns an upper bound on the length of the encoded value.
fn size(value: &Value) -> usize {
    let member = |(name, value): (&String, &Value)| text_size(name) + size(value) + 2;
    match value {
        Value::Null | Value::Bool(_) => MARK_BYTES,
        Value::Number(_) => 24,
        Value::String(text) => text_size(text),
        Value::Array(items) => 2 + items.iter().map(|item| size(item) + 1).sum::<usize>(),
        Value::Object(members) => 2 + members.iter().map(member).sum::<usize>(),
    }
}

/// Returns the largest limit per entry with which entries of these `sizes` fit into `bytes`
/// together. Space that small entries do not need goes to the larger ones.
fn share(mut sizes: Vec<usize>, mut bytes: usize) -> usize {
    sizes.sort_unstable();
    for (at, size) in sizes.iter().enumerate() {
        let equal = bytes / (sizes.len() - at);
        if *size > equal {
            return equal;
        }
        bytes -= size;
    }
    usize::MAX
}

/// Shortens the entries of a list or map to fit `bytes`. `overhead` gives the bytes that an entry
/// takes besides its value. Entries for which there is no room are dropped, and one `…` entry is
/// added in their place.
fn fit_entries(
    mut entries: Vec<(String, Value)>,
    overhead: impl Fn(&str) -> usize,
    bytes: usize,
    depth: usize,
) -> Vec<(String, Value)> {
    let mut room = bytes.saturating_sub(2 + overhead(MARK) + MARK_BYTES);
    let count = entries.len();
    let mut least = room;
    let mut sizes = Vec::new();
    for (name, value) in &entries {
        let size = size(value);
        // Keep the first entry even if there is room only for `…` as its value.
        let value_bytes = size.min(if sizes.is_empty() { MARK_BYTES } else { ENTRY_BYTES });
        let Some(rest) = least.checked_sub(overhead(name) + value_bytes.max(MARK_BYTES)) else {
            break;
        };
        (least, room) = (rest, room - overhead(name));
        sizes.push(size);
    }

    entries.truncate(sizes.len());
    let mark = (sizes.len() < count).then(|| (MARK.into(), MARK.into()));
    let share = share(sizes, room);
    let fitted = entries.into_iter().map(|(name, value)| (name, fit(value, share, depth + 1)));
    fitted.chain(mark).collect()
}

fn fit(value: Value, bytes: usize, depth: usize) -> Value {
    match value {
        value if size(&value) <= bytes => value,
        // Collapse white space first. It does not count toward a policy's size limit, so a caller
        // could use it to push the policy's content out of the event.
        Value::String(whole) => {
            text(&Vec::from_iter(whole.split_whitespace()).join(" "), bytes).as_ref().into()
        }
        _ if depth == DEPTH_MAX || bytes < 4 * MARK_BYTES => MARK.into(),
        Value::Array(items) => {
            let entries = items.into_iter().map(|item| (String::new(), item)).collect();
            fit_entries(entries, |_| 1, bytes, depth).into_iter().map(|(_, item)| item).collect()
        }
        Value::Object(members) => {
            let entries = members.into_iter().collect();
            fit_entries(entries, |name| text_size(name) + 2, bytes, depth).into_iter().collect()
        }
        _ => MARK.into(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::{ProptestConfig, Strategy, any, prop_oneof, proptest};
    use serde_json::{Value, json};

    const TEXT: &str = r#"[a "\\\x01\né.]{0,80}"#;

    fn shortened(value: &Value, bytes: usize) -> Value {
        let raw = value.to_string();
        let fitted = super::json(&raw, bytes);
        assert!(fitted.len() <= bytes, "{} of {bytes} bytes", fitted.len());
        serde_json::from_str(&fitted).unwrap()
    }

    fn values() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![any::<i64>().prop_map(Value::from), TEXT.prop_map(Value::from)];
        leaf.prop_recursive(4, 60, 12, |inner| {
            prop_oneof![
                vec(inner.clone(), 0..12).prop_map(Value::from),
                btree_map(TEXT, inner, 0..12).prop_map(Value::from_iter),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn padding_displaces_no_other_parameter(padding in values(), bytes in 200..3000_usize) {
            let fitted = shortened(&json!({ "a": padding, "keyId": "alias/app", "z": padding }), bytes);
            assert_eq!(fitted["keyId"], "alias/app");
            assert!(fitted.get("a").is_some() && fitted.get("z").is_some());
        }

        #[test]
        fn a_text_is_cut_only_if_it_must_be(text in TEXT, bytes in 5..200_usize) {
            let fitted = super::text(&text, bytes);
            assert!(json!(fitted).to_string().len() <= bytes);
            assert_eq!(fitted == text, json!(text).to_string().len() <= bytes);
        }
    }

    #[test]
    fn a_list_of_query_parameters_has_one_share() {
        let mut parameters: Value =
            (1..1000).map(|index| (format!("TagKeys.member.{index}"), "x".repeat(200))).collect();
        parameters["UserName"] = "admin".into();
        parameters["PolicyDocument"] = format!("{{{}}}", " ".repeat(50_000)).into();
        let fitted = shortened(&parameters, 2048);
        assert_eq!(
            (&fitted["UserName"], &fitted["PolicyDocument"]),
            (&json!("admin"), &json!("{ }"))
        );
        assert_eq!(fitted["…"], "…");
    }
}
