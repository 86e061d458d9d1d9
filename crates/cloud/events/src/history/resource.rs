//! Finds the events of one resource without parsing any JSON.

use memchr::memmem::Finder;
use serde_json::Value;

use super::Term;

/// Selects the events whose `resources` include one resource.
#[derive(Clone)]
pub struct Resource {
    term: Term,
    /// The end of the ARN as JSON has it, with the closing quote.
    ending: String,
}

impl Resource {
    /// Selects the resource whose ARN is `name`, or ends with `name`, as in `:key/ID`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let quoted = Value::from(name).to_string();
        Self { term: Term::new(name.as_bytes()), ending: quoted[1..].into() }
    }

    pub(super) const fn term(&self) -> Term {
        self.term
    }

    pub(super) fn is_in(&self, event: &str) -> bool {
        // A request's parameters can also have a member named `resources`. The event's own list
        // comes later, so the search starts from the end.
        event.rsplit_once(r#""resources":["#).is_some_and(|(_, list)| list.contains(&self.ending))
    }

    /// Returns the lines of a decompressed batch that hold the resource's events. One search of the
    /// whole text finds the candidates, so that the other events cost almost nothing.
    pub(super) fn lines(&self, batch: &[u8]) -> String {
        let finder = Finder::new(&self.ending);
        let mut lines = String::new();
        let mut rest = batch;
        while let Some(found) = finder.find(rest) {
            let start = memchr::memrchr(b'\n', &rest[..found]).map_or(0, |at| at + 1);
            let end = memchr::memchr(b'\n', &rest[found..]).map_or(rest.len(), |at| found + at + 1);

            let line = str::from_utf8(&rest[start..end]).ok();
            lines.extend(line.filter(|it| self.is_in(it)));
            rest = &rest[end..];
        }
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::Resource;

    #[test]
    fn only_an_events_own_list_of_resources_counts() {
        let own = "1 {\"keyId\":\"a:key/k\",\"resources\":[{\"ARN\":\"a:key/k\"}]}\n";
        let second = "2 {\"resources\":[{\"ARN\":\"a:key/j\"},{\"ARN\":\"a:key/k\"}]}";
        let longer = "3 {\"resources\":[{\"ARN\":\"a:key/k2\"}]}\n";
        let forged = "4 {\"p\":{\"resources\":[{\"ARN\":\"a:key/k\"}]},\"resources\":[]}\n";
        let batch = [longer, own, forged, second].concat();

        for name in ["a:key/k", ":key/k"] {
            assert_eq!(Resource::new(name).lines(batch.as_bytes()), [own, second].concat());
        }
        assert_eq!(Resource::new("b:key/k").lines(batch.as_bytes()), "");
    }
}
