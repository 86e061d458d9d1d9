//! The filters of the console's event history. They test an event's JSON as text, without parsing
//! it, and so rely on the order of its members.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::BTreeSet;

use casemate_events::{Kind, after_first, head, source_member};
use casemate_iam::DENIAL_CODES;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The operations that fail when their key is disabled or deleted.
const CRYPTOGRAPHIC: [&str; 15] = [
    "Decapsulate",
    "Decrypt",
    "DeriveSharedSecret",
    "Encapsulate",
    "Encrypt",
    "GenerateDataKey",
    "GenerateDataKeyPair",
    "GenerateDataKeyPairWithoutPlaintext",
    "GenerateDataKeyWithoutPlaintext",
    "GenerateMac",
    "GetPublicKey",
    "ReEncrypt",
    "Sign",
    "Verify",
    "VerifyMac",
];

/// Returns the rest of the JSON string that the first `start` opens, with its escape sequences.
fn text_after<'a>(json: &'a str, start: &str) -> Option<&'a str> {
    rest_of_string(after_first(json, start)?)
}

/// Returns `rest`, which follows an opening quote, up to the closing quote.
fn rest_of_string(rest: &str) -> Option<&str> {
    let mut is_escaped = false;
    let end = rest.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    })?;
    rest.get(..end)
}

/// Returns `text` as it appears between the quotes of a JSON string.
fn escaped(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].into()
}

/// Returns the texts that `word` can be in an event's JSON, in lower case. The word may be a piece
/// of that JSON, a piece of a value, or a whole value in quotes.
fn spellings(word: &str) -> BTreeSet<String> {
    let word = word.to_lowercase();
    let value = word.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    let whole = value.map(|it| Value::from(it).to_string());
    [escaped(&word), word].into_iter().chain(whole).collect()
}

/// Returns `json` without the names of its members.
fn without_names(json: &str) -> String {
    let mut values = String::new();
    let mut rest = json;
    while let Some((before, after)) = rest.split_once('"') {
        let text = rest_of_string(after).unwrap_or(after);
        rest = after.get(text.len() + 1..).unwrap_or_default();

        values += before;
        if !rest.starts_with(':') {
            values.extend(["\"", text, "\""]);
        }
    }
    values + rest
}

/// Whether each of `words`, in one of its spellings, is in a value of `event`. Only a word that is
/// written as a member, such as `"tenant":`, matches a member's name.
fn has_words(event: &str, words: &[BTreeSet<String>]) -> bool {
    let whole = event.to_lowercase();
    let values = LazyCell::new(|| without_names(&whole));
    let occurs =
        |text: &String| whole.contains(text) && (text.contains("\":") || values.contains(text));
    words.iter().all(|spellings| spellings.iter().any(occurs))
}

/// Returns the ARN of the caller. The path of a user can have quotes and backslashes.
pub(super) fn caller(head: &str) -> Cow<'_, str> {
    let arn = text_after(head, r#""arn":""#).unwrap_or_default();
    if !arn.contains('\\') {
        return arn.into();
    }
    serde_json::from_str::<String>(&format!("\"{arn}\"")).unwrap_or_default().into()
}

pub(super) fn operation(head: &str) -> &str {
    text_after(head, r#""eventName":""#).unwrap_or_default()
}

pub(super) fn error_code(head: &str) -> Option<&str> {
    text_after(head, r#""errorCode":""#)
}

pub(super) fn is_cryptographic(head: &str) -> bool {
    CRYPTOGRAPHIC.contains(&operation(head))
}

/// Whether the console made this call only to show a page. A failed read does not count, because an
/// auditor looks for refusals. Nor does a cryptographic call, which is a use of the key.
fn is_console_read(event: &str) -> bool {
    // These members follow the request's parameters, which could imitate them.
    let Some((_, tail)) = event.rsplit_once(r#""readOnly":"#) else { return false };
    if !tail.contains(r#""sessionCredentialFromConsole":"true""#) {
        return false;
    }

    let head = head(event);
    let source = text_after(head, r#""eventSource":""#).unwrap_or_default();
    let failed = error_code(head).is_some();
    let kind = Kind::of(source, operation(head), tail.starts_with("true"), failed);
    kind == Kind::Read && !is_cryptographic(head)
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Calls {
    /// Changes, sign-ins and failed calls.
    Notable,
    Cryptographic,
    All,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Any,
    Succeeded,
    /// Any error, which includes a denial.
    Failed,
    Denied,
}

impl Outcome {
    fn admits(self, error_code: Option<&str>) -> bool {
        match self {
            Self::Any => true,
            Self::Succeeded => error_code.is_none(),
            Self::Failed => error_code.is_some(),
            Self::Denied => error_code.is_some_and(|code| DENIAL_CODES.contains(&code)),
        }
    }
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all(deserialize = "PascalCase", serialize = "camelCase"))]
pub(super) struct Filter {
    pub(super) kind: Calls,
    outcome: Outcome,
    /// Empty for all services.
    service: String,
    /// Words that must all occur in the event's values, in any case.
    pub(super) text: String,
    /// The caller's exact ARN, or `None` for all callers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) caller: Option<String>,
    /// The ARN and the unique id of a user or role. The event must have one of them as a value.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) principal: Vec<String>,
    console_reads: bool,
}

impl Filter {
    /// Whether no successful read can match, so that the search can skip their batches.
    pub(super) fn is_notable_only(&self) -> bool {
        self.kind == Calls::Notable || matches!(self.outcome, Outcome::Failed | Outcome::Denied)
    }

    pub(super) fn predicate(&self) -> impl Fn(&str) -> bool + use<> {
        let Self { kind, outcome, console_reads, .. } = *self;
        let source = (!self.service.is_empty()).then(|| source_member(&self.service));
        let words = Vec::from_iter(self.text.split_whitespace().map(spellings));
        let wanted_caller = self.caller.clone();
        let names = Vec::from_iter(self.principal.iter().map(|it| Value::from(&**it).to_string()));

        move |event| {
            let head = head(event);
            outcome.admits(error_code(head))
                && (kind != Calls::Cryptographic || is_cryptographic(head))
                && source.as_ref().is_none_or(|member| head.contains(member))
                && wanted_caller.as_ref().is_none_or(|arn| caller(head) == *arn)
                && (console_reads || !is_console_read(event))
                && (names.is_empty() || names.iter().any(|name| event.contains(name)))
                && (words.is_empty() || has_words(event, &words))
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Calls, Filter, Outcome, caller, has_words, spellings};

    const CONSOLE: &str = r#","sessionCredentialFromConsole":"true""#;
    const DENIED: &str = r#""errorCode":"AccessDenied","#;

    /// An event whose parameters imitate the members that the filters read.
    fn event(name: &str, error: &str, read_only: bool, console: &str) -> String {
        let head = format!(r#""eventSource":"kms.amazonaws.com","eventName":"{name}",{error}"#);
        let parameters = format!(r#"{{{DENIED}"eventName":"Sign","readOnly":true{CONSOLE}}}"#);
        format!(r#"{{{head}"requestParameters":{parameters},"readOnly":{read_only}{console}}}"#)
    }

    fn matching(kind: Calls, outcome: Outcome, console_reads: bool) -> Vec<usize> {
        let events = [
            event("DescribeKey", "", true, ""),
            event("DescribeKey", "", true, CONSOLE),
            event("DescribeKey", DENIED, true, CONSOLE),
            event("DisableKey", "", false, CONSOLE),
            event("Encrypt", "", true, CONSOLE),
            event("Decrypt", r#""errorCode":"DisabledException","#, true, ""),
        ];
        let filter = Filter {
            kind,
            outcome,
            service: "kms".into(),
            text: String::new(),
            caller: None,
            principal: Vec::new(),
            console_reads,
        };
        let matches = filter.predicate();
        (0..events.len()).filter(|index| matches(&events[*index])).collect()
    }

    #[test]
    fn only_the_consoles_successful_reads_are_hidden() {
        assert_eq!(matching(Calls::All, Outcome::Any, false), [0, 2, 3, 4, 5]);
        assert_eq!(matching(Calls::All, Outcome::Any, true), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn any_text_is_read_and_found_as_it_was_written() {
        let symbols = ["", "a", "n", "\"", "\\", "/", "é"];
        let pairs = symbols.map(|one| symbols.map(|other| [one, other].concat())).concat();
        for text in pairs.iter().flat_map(|pair| symbols.map(|last| [pair, last].concat())) {
            let event = json!({ "arn": text, "next": "x" }).to_string();
            assert_eq!(caller(&event), text);

            for word in [format!("\"{text}\""), text] {
                assert!(has_words(&event, &[spellings(&word)]), "{word}");
            }
        }
    }

    #[test]
    fn a_word_matches_a_members_name_only_if_it_is_written_as_a_member() {
        let event = json!({ "userName": "a\":b", "days": 365, "list": [{ "tenant": "x" }] });
        let finds = |word: &str| has_words(&event.to_string(), &[spellings(word)]);

        assert!(!["user", "\"userName\"", "days", "tenant"].into_iter().any(finds));
        assert!(["a\":b", "365", "x", "\"tenant\":", "\"tenant\":\"x\""].into_iter().all(finds));
    }

    #[test]
    fn the_kind_and_the_outcome_combine() {
        assert_eq!(matching(Calls::Cryptographic, Outcome::Any, true), [4, 5]);
        assert_eq!(matching(Calls::Cryptographic, Outcome::Succeeded, true), [4]);
        assert_eq!(matching(Calls::All, Outcome::Failed, true), [2, 5]);
        assert_eq!(matching(Calls::All, Outcome::Denied, true), [2]);
    }
}
