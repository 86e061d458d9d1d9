//! Request members that several operations share, and the errors for rejecting them.

use std::borrow::Borrow;
use std::collections::{BTreeMap, HashSet};

use casemate_aws_wire::{
    Code, Error, Member, Node, Path, Result, Tags, add_tags, members, validate,
};
use serde::Serialize;

use crate::model::Mode;

pub(super) fn invalid(message: impl Into<String>) -> Error {
    Error::new(Code::CloudHsmInvalidRequestException, message)
}

pub(super) fn not_found(id: &str) -> Error {
    Error::new(Code::CloudHsmResourceNotFoundException, format!("The resource {id} was not found."))
}

pub(super) fn check_quota(what: &str, used: usize, quota: usize) -> Result<()> {
    if used >= quota {
        let message = format!("The quota of {quota} {what} is reached.");
        return Err(Error::new(Code::CloudHsmServiceException, message));
    }
    Ok(())
}

/// The name of an enumeration value in the API.
pub(super) fn wire_name(value: impl Serialize) -> String {
    serde_json::json!(value).as_str().unwrap_or_default().into()
}

pub(super) fn require_state<S: Serialize + PartialEq>(
    id: &str,
    state: S,
    any_of: &[S],
) -> Result<()> {
    if any_of.contains(&state) {
        return Ok(());
    }
    let needed = any_of.iter().map(wire_name).collect::<Vec<_>>().join(" or ");
    Err(invalid(format!("{id} is in the state {}, but must be {needed}.", wire_name(state))))
}

impl Member for Mode {
    fn read(node: Node<'_>, path: &Path<'_>) -> Result<Self> {
        let name = |mode| if mode == Self::Fips { "FIPS" } else { "NON_FIPS" };
        node.into_one_of(path, &[Self::Fips, Self::NonFips], name)
    }
}

/// Checks the format of a resource's id. `kind` is `cluster`, `hsm` or `backup`.
pub(super) fn check_id(kind: &str, id: &str) -> Result<()> {
    let random = id.strip_prefix(kind).and_then(|rest| rest.strip_prefix('-')).unwrap_or_default();
    let valid = (11..=16).contains(&random.len())
        && random.chars().all(|c| matches!(c, '2'..='7' | 'a'..='z' | 'A'..='Z'));
    let pattern = format!("satisfy regular expression pattern: {kind}-[2-7a-zA-Z]{{11,16}}");
    validate::require(format!("{kind}Id"), valid, pattern)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Tag {
    pub(super) key: String,
    pub(super) value: String,
}
members!(Tag { key, value });

pub(super) fn tag_map(list: Option<&[Tag]>) -> Result<Tags> {
    let list = list.unwrap_or_default();
    let tags: Tags = list.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect();
    if tags.len() != list.len() {
        return Err(Error::new(Code::TagException, "A tag key is repeated."));
    }
    add_tags(Tags::new(), &tags)
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RetentionPolicy {
    r#type: String,
    value: String,
}
members!(RetentionPolicy { r#type, value });

impl RetentionPolicy {
    pub(super) fn new(days: u16) -> Self {
        Self { r#type: "DAYS".into(), value: days.to_string() }
    }

    pub(super) fn days(&self) -> Result<u16> {
        validate::require("backupRetentionPolicy.type", self.r#type == "DAYS", "be DAYS")?;
        let days = self.value.parse().ok().filter(|days| (7..=379).contains(days));
        days.ok_or_else(|| invalid("The backup retention must be between 7 and 379 days."))
    }
}

// The request of `DescribeClusters` and `DescribeBackups`.
casemate_aws_wire::input! {
    struct Describe {
        filters: Option<BTreeMap<String, Vec<String>>>,
        pub(super) next_token: Option<String>,
        pub(super) max_results: Option<i64>,
        pub(super) shared: Option<bool>,
        pub(super) sort_ascending: Option<bool>,
    }
}

/// A filter's name, and a function that returns the field that the filter compares.
pub(super) type Filter<T> = (&'static str, fn(&T) -> String);

impl Describe {
    pub(super) fn filter<T>(&self, records: Vec<T>, known: &[Filter<T>]) -> Result<Vec<T>> {
        self.filter_borrowed(records, known)
    }

    pub(super) fn filter_borrowed<T, R: Borrow<T>>(
        &self,
        mut records: Vec<R>,
        known: &[Filter<T>],
    ) -> Result<Vec<R>> {
        for (name, wanted) in self.filters.iter().flatten() {
            let Some((_, field)) = known.iter().find(|(known, _)| known == name) else {
                let names = known.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
                return Err(invalid(format!("Unknown filter {name}. The filters are {names}.")));
            };
            let wanted: HashSet<_> = wanted.iter().map(|one| one.to_ascii_lowercase()).collect();
            records.retain(|it| {
                wanted.is_empty() || wanted.contains(&field(it.borrow()).to_ascii_lowercase())
            });
        }
        Ok(records)
    }
}
