//! Turns the query of the event history's page into a search.

use std::time::Duration;

use casemate_aws_wire::{Arn, Error, Result, Timestamp};
use serde_json::{Value, json};

use crate::context::Context;
use crate::format::Time;
use crate::pages::{aliases, keys};

/// The key to which a search is restricted.
pub(super) enum Target {
    Any,
    /// The id or ARN that the user gave.
    Key(String),
    /// The id or ARN of the key that the user's alias names now. An event has an alias only if the
    /// caller used it, which most `Decrypt` calls do not, so the search must be for the key.
    Alias(String),
    /// The alias could not be looked up, so it is searched for as a word.
    Unresolved(Error),
}

pub(super) struct Search<'a> {
    /// The key or alias, as the user gave it.
    pub(super) key: &'a str,
    pub(super) target: Target,
    pub(super) words: String,
    /// The exact ARN of the only caller whose events are wanted.
    pub(super) caller: Option<&'a str>,
    /// The ARN and the unique id of the user or role that the events must name, or nothing.
    pub(super) principal: Vec<&'a str>,
    pub(super) kind: &'a str,
    pub(super) outcome: &'a str,
    service: &'a str,
    pub(super) from: Option<Time>,
    pub(super) until: Option<Time>,
    pub(super) console_reads: bool,
}

/// Whether `name` is a key's id or ARN, in any case.
fn is_key(name: &str) -> bool {
    let name = &name.to_ascii_lowercase();
    let id = name.split_once(":key/").map_or(name.as_str(), |(_, id)| id);
    let digits = id.strip_prefix("mrk-").unwrap_or(id).replace('-', "");
    id.len() == 36 && digits.len() == 32 && digits.bytes().all(|it| it.is_ascii_hexdigit())
}

/// Whether `name` is an alias's full name or ARN.
fn is_alias(name: &str) -> bool {
    name.starts_with("alias/") || name.starts_with("arn:") && name.contains(":alias/")
}

/// Returns the key to search for, and the remaining words. If the key's field is empty, an alias
/// or a key's ARN among the words takes its place. A bare id stays a word, because the ids of
/// requests and events look the same.
fn key_and_words<'a>(key: &'a str, words: &'a str) -> (&'a str, String) {
    let mut words = Vec::from_iter(words.split_whitespace());
    let names_key = |word: &&str| is_alias(word) || word.starts_with("arn:") && is_key(word);
    let position = words.iter().position(names_key).filter(|_| key.is_empty());
    let key = position.map_or(key, |position| words.remove(position));
    (key, words.join(" "))
}

fn parse_time(text: &str, label: &str) -> Result<Time> {
    let invalid =
        || Error::validation(format!("Write the {label} as YYYY-MM-DD or YYYY-MM-DDTHH:MM:SS."));
    Timestamp::parse(text).map(Time).ok_or_else(invalid)
}

/// Returns the last second of the day, minute or second that `text` names.
fn parse_end(text: &str) -> Result<Time> {
    let rest = match text.matches(':').count() {
        0 => 86_399,
        1 => 59,
        _ => 0,
    };
    let Time(Timestamp(start)) = parse_time(text, "end time")?;
    Ok(Time(Timestamp(start + Duration::from_secs(rest))))
}

/// Refuses the ARN of a key or alias in another region. The search would find nothing, which would
/// read as a key that was never used.
fn check_region(cx: &Context<'_>, key: &str) -> Result<()> {
    match Arn::parse(&key.to_ascii_lowercase()) {
        Some(Arn { region, .. }) if *region != **cx.region => Err(Error::validation(format!(
            "This key or alias is in the region \"{region}\", and this event history covers only \
             {}. Search in the key's own region.",
            cx.region
        ))),
        _ => Ok(()),
    }
}

async fn target(cx: &Context<'_>, key: &str) -> Target {
    if key.is_empty() {
        return Target::Any;
    }
    if is_key(key) {
        return Target::Key(key.to_ascii_lowercase());
    }

    let alias = if is_alias(key) { key.into() } else { aliases::full_name(key) };
    keys::named_by(cx, &alias).await.map_or_else(Target::Unresolved, Target::Alias)
}

impl<'a> Search<'a> {
    pub(super) async fn read(cx: &Context<'a>) -> Result<Self> {
        let query = cx.query;
        let (key, words) = key_and_words(query.text("key"), query.text("q"));
        check_region(cx, key)?;

        Ok(Self {
            key,
            words,
            caller: query.optional("caller"),
            principal: query.all("principal"),
            kind: query.optional("kind").unwrap_or("notable"),
            outcome: query.optional("outcome").unwrap_or("any"),
            service: query.text("service"),
            from: query.optional("from").map(|it| parse_time(it, "start time")).transpose()?,
            until: query.optional("until").map(parse_end).transpose()?,
            console_reads: query.optional("console").is_some(),
            target: target(cx, key).await,
        })
    }

    /// Whether the search is for a key of another account than `account`.
    pub(super) fn has_key_outside(&self, account: &str) -> bool {
        let (Target::Key(key) | Target::Alias(key)) = &self.target else { return false };
        Arn::parse(key).is_some_and(|it| it.account != account)
    }

    /// Whether successful reads and cryptographic calls can match.
    pub(super) fn has_reads(&self) -> bool {
        self.kind != "notable" && self.admits_success()
    }

    fn admits_success(&self) -> bool {
        matches!(self.outcome, "any" | "succeeded")
    }

    /// Whether the chosen kind of calls hides events that the chosen outcome admits.
    pub(super) fn omits_reads(&self) -> bool {
        self.kind == "notable" && self.admits_success()
    }

    /// The input of the console's `LookupEvents`.
    pub(super) fn input(&self, limit: usize, token: Option<&str>) -> Value {
        let resource = match &self.target {
            Target::Key(key) | Target::Alias(key) if key.starts_with("arn:") => Some(key.clone()),
            Target::Key(id) | Target::Alias(id) => Some(format!(":key/{id}")),
            Target::Any | Target::Unresolved(_) => None,
        };
        let text = match self.target {
            Target::Unresolved(_) => &format!("{} {}", self.key, self.words),
            _ => &self.words,
        };

        json!({
            "Filter": {
                "Kind": self.kind,
                "Outcome": self.outcome,
                "Service": self.service,
                "Text": text.trim(),
                "Caller": self.caller,
                "Principal": self.principal,
                "ConsoleReads": self.console_reads,
            },
            "Resource": resource,
            "StartTime": self.from.map(|it| it.0),
            "EndTime": self.until.map(|it| it.0),
            "MaxResults": limit,
            "NextToken": token,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{is_key, key_and_words, parse_end};

    const ID: &str = "55104b82-0993-4815-8511-ec56f4dbf9ff";

    #[test]
    fn a_key_is_told_from_an_alias() {
        let arn = format!("arn:aws:kms:r:1:key/{ID}");
        assert!([ID, &arn, "mrk-55104b82099348158511ec56f4dbf9ff"].into_iter().all(is_key));
        assert!(!["payments", "cafe", &format!("alias/{ID}")].into_iter().any(is_key));
    }

    #[test]
    fn an_alias_among_the_words_becomes_the_key() {
        assert_eq!(key_and_words("", "app alias/a  Decrypt"), ("alias/a", "app Decrypt".into()));
        assert_eq!(key_and_words("b", "alias/a"), ("b", "alias/a".into()));
        assert_eq!(key_and_words("", "\"alias/a\""), ("", "\"alias/a\"".into()));
        assert_eq!(key_and_words("", ID), ("", ID.into()));
    }

    #[test]
    fn the_end_of_a_period_includes_its_whole_day_or_minute() {
        let ends = ["2030-01-31", "2030-01-31T12:00", "2030-01-31T12:00:07"];
        let expected = ["2030-01-31T23:59:59", "2030-01-31T12:00:59", "2030-01-31T12:00:07"];
        assert_eq!(ends.map(|it| parse_end(it).unwrap().field()), expected);
    }
}
