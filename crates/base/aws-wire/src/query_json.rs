//! The JSON form of Query responses, which IAM and STS send to a client that asks for it.

use serde_json::Value;

use crate::Timestamp;

/// Whether an `Accept` header ranks JSON above XML. Among equals, the first counts.
pub(crate) fn is_preferred(accept: &str) -> bool {
    let mut best = (0.0, false);
    for range in accept.split(',') {
        let mut parts = range.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        let is = |name: &str| media_type.eq_ignore_ascii_case(name);
        let weight = parts.find_map(|it| it.strip_prefix("q=")?.parse().ok()).unwrap_or(1.0_f32);
        let is_json = is("application/json");
        if (is_json || is("text/xml") || is("application/xml")) && weight > best.0 {
            best = (weight, is_json);
        }
    }
    best.1
}

/// Turns the times of a result, which XML has as text, into Unix seconds.
pub(crate) fn convert_times(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(convert_times),
        Value::Object(members) => {
            for (name, member) in members {
                let is_time = ["Date", "Expiration", "Time"].iter().any(|end| name.ends_with(end));
                match member.as_str().filter(|_| is_time).and_then(Timestamp::parse) {
                    Some(time) => *member = time.seconds().0.into(),
                    None => convert_times(member),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{convert_times, is_preferred};

    #[test]
    fn json_is_sent_only_to_a_client_that_prefers_it() {
        for (accept, expected) in [
            ("application/json", true),
            ("Application/JSON; charset=utf-8", true),
            ("application/json, text/plain, */*", true),
            ("text/xml;q=0.5, application/json", true),
            ("", false),
            ("*/*", false),
            ("text/xml, application/json", false),
            ("application/json; q=0.9, application/xml", false),
            ("application/json;q=0", false),
            ("application/json;q=NaN", false),
        ] {
            assert_eq!(is_preferred(accept), expected, "{accept}");
        }
    }

    #[test]
    fn only_times_become_numbers() {
        let time = "1970-01-01T00:01:00Z";
        let mut result = json!({ "Roles": [{ "CreateDate": time, "Description": time }] });
        convert_times(&mut result);
        assert_eq!(result, json!({ "Roles": [{ "CreateDate": 60, "Description": time }] }));
    }
}
