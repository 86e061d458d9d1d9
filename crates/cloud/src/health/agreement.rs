//! Whether the front ends form one installation: the same settings, one CA, and the right names.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::{Findings, Severity};
use super::observation::Observation;
use crate::announcement::Announcement;

/// The names of the front ends, by a value that they have announced.
type Groups<'a> = BTreeMap<&'a str, Vec<&'a str>>;

fn group<'a>(
    seen: &'a Observation,
    value: impl Fn(&'a Announcement) -> Option<&'a String>,
) -> Groups<'a> {
    let mut groups = Groups::new();
    for (name, announcement) in &seen.front_ends {
        if let Some(value) = value(announcement) {
            groups.entry(value).or_default().push(name);
        }
    }
    groups
}

pub(super) fn authorities(seen: &Observation) -> Groups<'_> {
    group(seen, |it| it.authority.as_ref())
}

pub(super) fn differing_settings(seen: &Observation) -> Vec<(&String, Groups<'_>)> {
    let keys = BTreeSet::from_iter(seen.front_ends.values().flat_map(|it| it.settings.keys()));
    let all = keys.into_iter().map(|key| (key, group(seen, |it| it.settings.get(key))));
    all.filter(|(_, groups)| groups.len() > 1).collect()
}

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    for (key, groups) in differing_settings(seen) {
        let groups = Vec::from_iter(groups.values().map(|names| names.join(", ")));
        let cause = format!("one value on {}", groups.join("; another on "));
        let action = "Set the same value in each cloud.toml, and restart those front ends.";
        found.add(
            Severity::Warning,
            format!("The front ends differ in `{key}`."),
            Some(&cause),
            action,
        );
    }
    let authorities = authorities(seen);
    if authorities.len() > 1 {
        let each = authorities.iter().map(|(ca, names)| format!("{ca} on {}", names.join(", ")));
        let summary =
            "The front ends' certificates have different CAs, so clients may reject some.";
        let action = "Issue them under one CA, or copy api.pem and api-ca.crt from one front end \
            to the others. Then run `systemctl reload casemate-cloud`.";
        found.add(Severity::Warning, summary, Some(&Vec::from_iter(each).join("; ")), action);
    }
    if !seen.missing_names.is_empty() {
        let summary =
            format!("The api certificate is not valid for {}.", seen.missing_names.join(", "));
        let action = "Replace it. See \"Front ends\" in the manual.";
        found.add(Severity::Warning, summary, None, action);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Findings, judge};

    #[test]
    fn only_what_two_front_ends_have_announced_can_differ() {
        let front_ends = json!({
            "a": { "authority": "CA", "settings": { "kms": "1", "regions": "1" } },
            "b": { "authority": "CA", "settings": { "kms": "1", "regions": "2", "later": "1" } },
            "c": { "authority": "CA", "settings": { "kms": "1", "regions": "1" } },
            "earlier": {},
        });
        let mut found = Findings::default();
        judge(&serde_json::from_value(json!({ "front_ends": front_ends })).unwrap(), &mut found);
        let [only] = &found.0[..] else { panic!("{:?}", found.0) };
        assert_eq!(only.summary, "The front ends differ in `regions`.");
        assert_eq!(only.cause.as_deref(), Some("one value on a, c; another on b"));
    }
}
