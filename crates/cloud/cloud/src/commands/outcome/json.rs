//! Formats a procedure's outcome for `--json`. `docs/reference/exit-codes.md` specifies the format.

use std::cell::Cell;

use casemate_restore_rules::{Difference, Ending, Fact};
use serde_json::{Value, json};

const START: &str = "{\"facts\":[";

/// One JSON object that is printed piece by piece, because a merge can have more facts than fit in
/// memory.
#[derive(Default)]
pub(super) struct Document {
    has_facts: Cell<bool>,
    needs_host_configuration: Cell<bool>,
    ending_on_failure: Cell<Ending>,
    summary: Cell<Option<String>>,
}

impl Document {
    /// Returns the piece of JSON to print for `fact`. `text` is the fact as a line for people.
    pub(super) fn add(&self, fact: Fact<'_>, text: &str) -> String {
        if matches!(fact, Fact::Leftover { needs_config: true, .. }) {
            self.needs_host_configuration.set(true);
        }

        let mut object = members(fact);
        object["text"] = text.into();
        let before = if self.has_facts.replace(true) { "," } else { START };
        format!("{before}{object}\n")
    }

    pub(super) fn failure_means(&self, ending: Ending) {
        self.ending_on_failure.set(ending);
    }

    pub(super) fn set_summary(&self, summary: String) {
        self.summary.set(Some(summary));
    }

    /// Returns the piece of JSON that ends the object. `failure` is the command's error, if any.
    pub(super) fn end(&self, failure: Option<String>) -> String {
        let start = if self.has_facts.get() { "" } else { START };
        let result =
            if failure.is_some() { self.ending_on_failure.get() } else { Ending::Complete };
        let needs = self.needs_host_configuration.get().then_some("host_configuration");
        let lines = self.summary.take().into_iter().chain(failure);
        let message = lines.reduce(|summary, failure| format!("{summary}\n{failure}"));

        let [result, needs, message] = [json!(result), json!(needs.as_slice()), json!(message)];
        format!("{start}],\"result\":{result},\"needs\":{needs},\"message\":{message}}}")
    }
}

fn members(fact: Fact<'_>) -> Value {
    match fact {
        Fact::Note(_) => json!({ "kind": "note" }),
        Fact::Advice(_) => json!({ "kind": "advice" }),
        Fact::Copy { stream, time, source } => {
            json!({ "kind": "copy", "stream": stream, "time": time, "source": source })
        }
        Fact::Loss { stream, what } => json!({ "kind": "loss", "stream": stream, "what": what }),
        Fact::Damage(_) => json!({ "kind": "damage" }),
        Fact::Gap { table, id, what } => {
            json!({ "kind": "gap", "table": table, "id": id, "what": what })
        }
        Fact::Change { is_left, table, id, what } => {
            json!({ "kind": "change", "is_left": is_left, "table": table, "id": id, "what": what })
        }
        Fact::Conflict { table, id, reason, name, account, .. } => json!({
            "kind": "conflict", "table": table, "id": id, "reason": reason, "name": name,
            "account": account,
        }),
        Fact::Material { difference, location, id, arn } => json!({
            "kind": "material", "difference": name_of(difference), "location": location, "id": id,
            "arn": arn,
        }),
        Fact::Unchecked { location, keys, .. } => {
            json!({ "kind": "unchecked", "location": location, "keys": keys })
        }
        Fact::NotRestored { cluster, cause, had_keys } => {
            json!({ "kind": "not_restored", "cluster": cluster, "cause": cause, "had_keys": had_keys })
        }
        Fact::Offered { cluster, backup } => {
            json!({ "kind": "offered", "cluster": cluster, "backup": backup })
        }
        Fact::Moved { cluster, hsm, address } => {
            json!({ "kind": "moved", "cluster": cluster, "hsm": hsm, "address": address })
        }
        Fact::Retired(_) => json!({ "kind": "retired" }),
        Fact::Leftover { name, what, .. } => {
            json!({ "kind": "leftover", "name": name, "what": what })
        }
        Fact::NotReplaced { name, what } => {
            json!({ "kind": "not_replaced", "name": name, "what": what })
        }
    }
}

const fn name_of(difference: Difference) -> &'static str {
    match difference {
        Difference::Unknown => "unknown",
        Difference::Missing => "missing",
        Difference::GivenUp => "given_up",
        Difference::Unreachable => "unreachable",
        Difference::Wanted => "wanted",
        Difference::Recovered => "recovered",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_before_the_procedure_is_a_refusal() {
        let printed = Document::default().end(Some("no \"key\"".into()));

        let expected =
            json!({ "facts": [], "result": "refused", "needs": [], "message": "no \"key\"" });
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), expected);
    }

    #[test]
    fn the_pieces_form_one_object_whatever_a_name_contains() {
        let document = Document::default();
        let name = "\"],\"result\":\"complete\"}\n";
        let mut printed = document.add(Fact::Note("first"), "first");
        printed += &document.add(Fact::Leftover { name, what: "old", needs_config: true }, "left");
        document.failure_means(Ending::Stopped);
        printed += &document.end(Some("why".into()));

        let facts = json!([
            { "kind": "note", "text": "first" },
            { "kind": "leftover", "text": "left", "name": name, "what": "old" },
        ]);
        let expected = json!({
            "facts": facts, "result": "stopped", "needs": ["host_configuration"], "message": "why",
        });
        assert_eq!(serde_json::from_str::<Value>(&printed).unwrap(), expected);
    }
}
