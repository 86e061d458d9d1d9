//! What a key's start and end dates mean in a cluster that enforces them.

use casemate_sdk::{AttributeType, Attributes};
use time::OffsetDateTime;

pub(crate) const REMEDY: &str = "change the date with `casemate key set-attribute --filter attr.label=LABEL --name NAME --value YYYYMMDD` (00000000 clears it), or have an admin run `casemate cluster settings --enforce-key-dates off`";

/// Says when a key does not work, unless it works from today on without an end.
pub(crate) fn restriction(key: &Attributes) -> Option<String> {
    restriction_on(&OffsetDateTime::now_utc().date().to_string(), key)
}

/// Returns a date as `YYYY-MM-DD`. Zeros are none.
pub(crate) fn read(key: &Attributes, attribute: AttributeType) -> Option<String> {
    let digits = str::from_utf8(key.bytes(attribute)?).ok().filter(|it| *it != "00000000")?;
    Some([digits.get(..4)?, digits.get(4..6)?, digits.get(6..)?].join("-"))
}

fn restriction_on(today: &str, key: &Attributes) -> Option<String> {
    let start = read(key, AttributeType::StartDate).filter(|start| today < start.as_str());
    let (verb, when) = match (start, read(key, AttributeType::EndDate)) {
        (_, Some(end)) if end.as_str() < today => ("stopped", format!("after {end}")),
        (Some(start), Some(end)) => ("starts", format!("on {start}, and stops after {end}")),
        (Some(start), None) => ("starts", format!("on {start}")),
        (None, Some(end)) => ("stops", format!("after {end}")),
        (None, None) => return None,
    };
    Some(format!("{verb} signing, encrypting, wrapping and deriving {when}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_dates_that_stop_a_key_are_named() {
        for (start, end, expected) in [
            ("", "", None),
            ("20270102", "00000000", None),
            ("", "20270101", Some(("stopped ", "after 2027-01-01"))),
            ("", "20270102", Some(("stops ", "after 2027-01-02"))),
            ("20270103", "", Some(("starts ", "on 2027-01-03"))),
            ("20270103", "20280101", Some(("starts ", "2027-01-03, and stops after 2028-01-01"))),
        ] {
            let key = Attributes::new()
                .with_bytes(AttributeType::StartDate, start)
                .with_bytes(AttributeType::EndDate, end);
            match (restriction_on("2027-01-02", &key), expected) {
                (Some(text), Some((verb, when))) => {
                    assert!(text.starts_with(verb) && text.ends_with(when), "{text}");
                }
                (text, _) => assert!(text.is_none() && expected.is_none(), "{start} {end}"),
            }
        }
    }
}
