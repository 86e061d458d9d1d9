//! Says whether a multi-Region key still works elsewhere, when it stops working in this region.

use casemate_aws_wire::Region;
use serde_json::json;

use super::key_metadata::{Described, Key};
use crate::context::{Context, KMS};
use crate::format::State;

/// `states` has each other region, with the key's state there if the user may see it.
fn sentence(states: &[(&str, Option<State>)]) -> String {
    let working = states.iter().filter(|(_, it)| it.as_ref().is_some_and(|it| it.is("Enabled")));
    let working = Vec::from_iter(working.map(|(region, _)| *region));
    if !working.is_empty() {
        return format!("The same key in {} is not affected.", working.join(", "));
    }

    let reasons = Vec::from_iter(states.iter().map(|(region, state)| match state {
        Some(state) => format!("it is {} in {region}", state.to_string().to_lowercase()),
        None => format!("its state in {region} cannot be read"),
    }));
    format!(
        "No other region is known to keep it working: {}. Once all of its regions are deleted, \
         nothing that it encrypted can be decrypted.",
        reasons.join(", and ")
    )
}

/// Returns `None` if the key is in no other region.
pub(super) async fn describe(cx: &Context<'_>, key: &Key) -> Option<String> {
    let mut states = Vec::new();
    for region in key.regions_elsewhere() {
        let input = json!({ "KeyId": key.key_id });
        let found = cx.call_in::<Described>(&Region::new(region), KMS, "DescribeKey", input).await;
        states.push((region, found.ok().map(|it| it.key_metadata.key_state)));
    }
    (!states.is_empty()).then(|| sentence(&states))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_enabled_region_is_called_unaffected() {
        let states = [None, Some("Enabled"), Some("Disabled"), Some("PendingReplicaDeletion")];
        for (first, second) in states.iter().flat_map(|a| states.iter().map(move |b| (*a, *b))) {
            let text = sentence(&[("one", first.map(State::new)), ("two", second.map(State::new))]);
            assert_eq!(text.contains("not affected"), [first, second].contains(&Some("Enabled")));
        }
    }
}
