//! Finds the events of one resource without parsing any JSON.

use memchr::memmem::Finder;
use serde_json::Value;

use super::{Term, text};

/// Selects the events whose `resources` include one resource.
#[derive(Clone)]
pub struct Resource {
    term: Term,
    /// Finds the end of the ARN as JSON has it, with the closing quote.
    ending: Box<Finder<'static>>,
}

impl Resource {
    /// Selects the resource whose ARN is `name`, or ends with `name`, as in `:key/ID`.
    #[must_use]
    pub fn new(name: &str) -> Self {
        let quoted = Value::from(name).to_string();
        let ending = Box::new(Finder::new(&quoted[1..]).into_owned());
        Self { term: Term::new(name.as_bytes()), ending }
    }

    pub(super) const fn term(&self) -> Term {
        self.term
    }

    pub(super) fn is_in(&self, event: &str) -> bool {
        text::resources(event).is_some_and(|list| self.ending.find(list.as_bytes()).is_some())
    }

    /// Returns the lines of a decompressed batch that hold the resource's events. One search of the
    /// whole text finds the candidates, so that the other events cost almost nothing.
    pub(super) fn lines<'a>(&self, batch: &'a [u8]) -> impl Iterator<Item = &'a str> {
        let mut rest = batch;
        let candidates = std::iter::from_fn(move || {
            let found = self.ending.find(rest)?;
            let start = memchr::memrchr(b'\n', &rest[..found]).map_or(0, |at| at + 1);
            let end = memchr::memchr(b'\n', &rest[found..]).map_or(rest.len(), |at| found + at);

            let line = &rest[start..end];
            rest = &rest[end..];
            Some(line)
        });
        candidates.filter_map(|line| str::from_utf8(line).ok()).filter(|line| self.is_in(line))
    }
}

#[cfg(test)]
mod tests {
    use super::Resource;

    #[test]
    fn only_an_events_own_list_of_resources_counts() {
        let own = "1 {\"keyId\":\"a:key/k\",\"resources\":[{\"ARN\":\"a:key/k\"}]}";
        let second = "2 {\"resources\":[{\"ARN\":\"a:key/j\"},{\"ARN\":\"a:key/k\"}]}";
        let longer = "3 {\"resources\":[{\"ARN\":\"a:key/k2\"}]}";
        let forged = "4 {\"p\":{\"resources\":[{\"ARN\":\"a:key/k\"}]},\"resources\":[]}";
        let batch = [longer, own, forged, second].join("\n");
        let lines = |name| Vec::from_iter(Resource::new(name).lines(batch.as_bytes()));

        for name in ["a:key/k", ":key/k"] {
            assert_eq!(lines(name), [own, second]);
        }
        assert!(lines("b:key/k").is_empty());
    }
}
