//! Selects, filters and pages the results of the `Describe` operations.
//!
//! A *view* is a resource in the JSON form of the response. A *selector* is a list parameter such
//! as `VpcId.N`, in which every value must match a resource.

use std::collections::BTreeSet;

use casemate_aws_wire::{Code, Error, PageRequest, Result, validate};
use casemate_iam::policy::{Budget, Wildcard};
use serde_json::Value;

use super::input::{self, required};
use crate::limits::DESCRIBED_MEMBERS;

/// The most items that are examined for one page.
const MAX_EXAMINED: usize = 4_000;

/// What a request asks for.
pub(super) struct Selection<'a> {
    /// The values of each of [`Listing::selectors`].
    pub(super) selected: Vec<&'a [String]>,
    pub(super) filters: &'a [input::Filter],
    pub(super) next_token: Option<&'a str>,
    pub(super) max_results: Option<i64>,
}

/// Describes one `Describe` operation: its selectors, its filters and its response.
pub(super) struct Listing {
    /// The name of the response's list.
    pub(super) member: &'static str,
    /// Each selector's parameter, and the view's member that it compares. The first selector's
    /// member is the unique id.
    pub(super) selectors: &'static [(&'static str, &'static str)],
    pub(super) not_found: Code,
    /// Members that are also filters: `vpcId` is the filter `vpc-id`.
    pub(super) members: &'static [&'static str],
    /// The other filters, each with the path of the member that it compares.
    pub(super) filters: &'static [(&'static str, &'static str)],
}

/// A resource that builds its view only if the page needs it.
pub(super) trait Item {
    /// The key by which the list is sorted and paged.
    fn key(&self) -> (&str, &str);

    /// A member of the view, if it is known without building the view. Every member that a selector
    /// compares must be known.
    fn member(&self, name: &str) -> Option<&str>;

    fn view(&self) -> Value;
}

/// A view, and the name of its unique member.
struct Viewed(Value, &'static str);

impl Item for Viewed {
    fn key(&self) -> (&str, &str) {
        (self.member(self.1).unwrap_or_default(), "")
    }

    fn member(&self, name: &str) -> Option<&str> {
        self.0[name].as_str()
    }

    fn view(&self) -> Value {
        self.0.clone()
    }
}

/// The values at a dotted path in a view. A list on the path contributes all its items.
fn values_at(view: &Value, path: &str) -> Vec<String> {
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    match view {
        Value::Null => Vec::new(),
        Value::Array(items) => items.iter().flat_map(|item| values_at(item, path)).collect(),
        Value::Object(_) => values_at(&view[first], rest),
        Value::String(text) => vec![text.clone()],
        scalar => vec![scalar.to_string()],
    }
}

/// Approximates the cost of building and encoding a view.
fn weight(view: &Value) -> usize {
    1 + match view {
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(members) => members.values().map(weight).sum(),
        Value::String(text) => text.len() / 128,
        _ => 0,
    }
}

enum Subject<'a> {
    Tag(&'a str),
    Path(&'static str),
}

struct Filter<'a> {
    subject: Subject<'a>,
    patterns: Vec<Wildcard>,
}

impl Filter<'_> {
    fn matches(&self, value: &str, budget: &Budget) -> bool {
        self.patterns.iter().any(|pattern| pattern.matches(value, budget))
    }

    fn accepts(&self, view: &Value, budget: &Budget) -> bool {
        let values = match self.subject {
            Subject::Path(path) => values_at(view, path),
            Subject::Tag(key) => {
                let mut tags = view["tagSet"].as_array().into_iter().flatten();
                values_at(tags.find(|tag| tag["key"] == key).unwrap_or_default(), "value")
            }
        };
        budget.spend(16) && values.iter().any(|value| self.matches(value, budget))
    }

    /// Removes the items that this filter rejects, where that is known without building their
    /// views.
    fn narrow<T: Item>(&self, items: &mut Vec<&T>, budget: &Budget) {
        let Subject::Path(path) = self.subject else { return };
        // Reuse the last result, because neighbours often have the same value, as the rules of one
        // group do.
        let mut last = (None, true);
        items.retain(|&item| {
            let value = item.member(path);
            if value != last.0 {
                last = (value, value.is_none_or(|it| budget.spend(16) && self.matches(it, budget)));
            }
            last.1
        });
    }
}

impl Listing {
    fn filter<'a>(&self, filter: &'a input::Filter) -> Result<Filter<'a>> {
        let (name, patterns) = (required("Name", filter.name.as_ref())?, &filter.value);
        validate::length("filter.values", patterns.concat().len(), 0..=8192)?;

        let mut named = self.filters.iter().chain(&[("tag-key", "tagSet.key")]);
        let path = named.find(|(filter, _)| *filter == name).map(|(_, path)| path).or_else(|| {
            self.members.iter().find(|member| member.eq_ignore_ascii_case(&name.replace('-', "")))
        });

        let subject = name
            .strip_prefix("tag:")
            .map(Subject::Tag)
            .or_else(|| path.copied().map(Subject::Path));
        let subject =
            subject.ok_or_else(|| Error::validation(format!("The filter '{name}' is invalid")))?;
        Ok(Filter { subject, patterns: patterns.iter().map(|it| Wildcard::new(it)).collect() })
    }

    fn apply_selectors<T: Item>(
        &self,
        selection: &Selection<'_>,
        items: &mut Vec<&T>,
    ) -> Result<()> {
        for ((parameter, member), ids) in self.selectors.iter().zip(&selection.selected) {
            let wanted = BTreeSet::from_iter(ids.iter().map(String::as_str));
            if wanted.is_empty() {
                continue;
            }
            items.retain(|item| item.member(member).is_some_and(|id| wanted.contains(id)));
            let found = BTreeSet::from_iter(items.iter().filter_map(|item| item.member(member)));
            if let Some(id) = wanted.difference(&found).next() {
                return Err(Error::new(
                    self.not_found,
                    format!("The {parameter} '{id}' does not exist"),
                ));
            }
        }
        Ok(())
    }

    pub(super) fn select_views(
        &self,
        selection: &Selection<'_>,
        views: impl Iterator<Item = Value>,
    ) -> Result<Value> {
        self.select(selection, &Vec::from_iter(views.map(|view| Viewed(view, self.selectors[0].1))))
    }

    pub(super) fn select<T: Item>(&self, selection: &Selection<'_>, items: &[T]) -> Result<Value> {
        let mut items = Vec::from_iter(items);
        let budget = Budget::default();
        self.apply_selectors(selection, &mut items)?;

        let filters =
            selection.filters.iter().map(|it| self.filter(it)).collect::<Result<Vec<_>>>()?;
        filters.iter().for_each(|filter| filter.narrow(&mut items, &budget));

        let page = PageRequest::new(selection.next_token, selection.max_results, 1000)?;
        let after = page.after.split_once('/').unwrap_or_default();
        items.retain(|item| item.key() > after);

        // One page examines at most `MAX_EXAMINED` items, so only the first ones need sorting.
        if items.len() > MAX_EXAMINED {
            items.select_nth_unstable_by_key(MAX_EXAMINED, |&item| item.key());
        }
        let reached = items.len().min(MAX_EXAMINED);
        items[..reached].sort_unstable_by_key(|&item| item.key());

        let (mut views, mut spent, mut examined) = (Vec::new(), 0, 0);
        for item in &items[..reached] {
            let view = item.view();
            spent += weight(&view);
            if filters.iter().all(|filter| filter.accepts(&view, &budget)) {
                if views.len() == page.limit {
                    break;
                }
                views.push(view);
            }
            examined += 1;
            if spent >= DESCRIBED_MEMBERS {
                break;
            }
        }

        validate::require("filter", !budget.is_exhausted(), "be simpler or have fewer values")?;
        let last =
            items[..examined].last().filter(|_| examined < items.len()).map(|item| item.key());
        let token = last.map(|(outer, inner)| PageRequest::token(&format!("{outer}/{inner}")));
        // `json!` would copy the views.
        Ok(Value::from_iter([(self.member, Value::from(views)), ("nextToken", token.into())]))
    }
}
