//! Proves from the text of two policies that a change allows nothing new.

use serde_json::Value;

/// A single value is a list of one.
fn items(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        Value::Null => &[],
        single => std::slice::from_ref(single),
    }
}

fn names(values: [&Value; 2]) -> impl Iterator<Item = &String> {
    values.into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys)
}

fn patterns_cover(wide: &Value, narrow: &Value) -> bool {
    let covers = |wide: &Value, narrow: &Value| {
        let prefix = wide.as_str().and_then(|it| it.strip_suffix('*'));
        wide == narrow || prefix.zip(narrow.as_str()).is_some_and(|(it, text)| text.starts_with(it))
    };
    !narrow.is_null()
        && items(narrow).iter().all(|it| items(wide).iter().any(|wide| covers(wide, it)))
}

/// Whether `wide` applies to every request to which `narrow` applies.
fn covers(wide: &Value, narrow: &Value) -> bool {
    names([wide, narrow]).all(|element| {
        let (wide, narrow) = (&wide[element], &narrow[element]);
        match element.as_str() {
            _ if wide == narrow => true,
            "Sid" => true,
            "Action" | "Resource" => patterns_cover(wide, narrow),
            "Principal" if wide == "*" => !narrow.is_null(),
            "Principal" => narrow.as_object().is_some_and(|kinds| {
                kinds.iter().all(|(kind, named)| {
                    items(named).iter().all(|it| items(&wide[kind]).contains(it))
                })
            }),
            "Condition" => names([wide, wide]).all(|operator| {
                let (wide, narrow) = (&wide[operator], &narrow[operator]);
                names([wide, wide]).all(|key| wide[key] == narrow[key])
            }),
            _ => false,
        }
    })
}

fn with_effect<'a>(policy: &'a Value, effect: &'a str) -> impl Iterator<Item = &'a Value> {
    items(&policy["Statement"]).iter().filter(move |statement| statement["Effect"] == effect)
}

/// Whether replacing the policy `old` with `new` allows no request that was refused. `None` is an
/// absent policy. It errs toward `false`.
#[must_use]
pub fn narrows(old: Option<&str>, new: Option<&str>) -> bool {
    let parse = |text: Option<&str>| {
        serde_json::from_str::<Value>(text.unwrap_or("null").trim_start_matches('\u{feff}'))
    };
    let (Ok(old), Ok(new)) = (parse(old), parse(new)) else { return false };
    let all_covered = |narrow, wide, effect| {
        with_effect(narrow, effect).all(|it| with_effect(wide, effect).any(|wide| covers(wide, it)))
    };
    // The version decides whether variables are substituted.
    (old.is_null() || new.is_null() || old["Version"] == new["Version"])
        && all_covered(&new, &old, "Allow")
        && all_covered(&old, &new, "Deny")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fewer_allowed_requests_and_more_denied_ones_narrow() {
        let wide = json!({ "Sid": "a", "Action": "kms:*", "Principal": { "AWS": ["a", "b"] } });
        let changes = [
            ("Action", json!(["kms:Sign", "kms:Get*"])),
            ("Principal", json!({ "AWS": "b" })),
            ("Condition", json!({ "Bool": { "aws:SecureTransport": "true" } })),
        ];
        for (element, value) in changes {
            let mut narrow = wide.clone();
            narrow[element] = value;
            let policy = |statement: &Value, effect: &str| {
                let mut statement = statement.clone();
                statement["Effect"] = effect.into();
                json!({ "Statement": [statement] }).to_string()
            };
            for (effect, old, new) in [("Allow", &wide, &narrow), ("Deny", &narrow, &wide)] {
                let (old, new) = (policy(old, effect), policy(new, effect));
                assert!(narrows(Some(&old), Some(&new)), "{effect} {element}");
                assert!(!narrows(Some(&new), Some(&old)), "{effect} {element}");
                assert_eq!(narrows(Some(&old), None), effect == "Allow");
                assert_eq!(narrows(None, Some(&old)), effect == "Deny");
            }
        }
    }

    #[test]
    fn a_shorter_exclusion_and_a_malformed_policy_do_not_narrow() {
        let except = |actions| json!({ "Statement": { "Effect": "Allow", "NotAction": actions } });
        let (old, new) = (except(json!(["a", "b"])).to_string(), except(json!("a")).to_string());
        assert!(!narrows(Some(&old), Some(&new)) && !narrows(Some(&old), Some("{")));
    }
}
