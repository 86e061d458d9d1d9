//! Which objects a Locate matches (KMIP 1.4 §4.9), and which attributes the index holds.

use super::{Attribute, AttributeList, rules};
use crate::ttlv::{Date, FromValue, Structure, Tag, Value};

/// PyKMIP gives these names to every object that it registers without one.
const DEFAULT_NAMES: [&str; 7] = [
    "Symmetric Key",
    "Secret Data",
    "Public Key",
    "Private Key",
    "Certificate",
    "X.509 Certificate",
    "Opaque Object",
];

/// An indexed value. The more selective kinds sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Term {
    Name(String),
    Application { namespace: String, data: String },
    AlternativeName(String),
    Group(String),
}

impl Term {
    pub(crate) fn of(Attribute { name, value, .. }: &Attribute) -> Option<Self> {
        let field =
            |tag| <&Structure>::from_value(value)?.required::<&str>(tag).ok().map(str::to_owned);
        Some(match name.as_str() {
            rules::NAME => Self::Name(field(Tag::NAME_VALUE)?),
            rules::APPLICATION_INFORMATION => Self::Application {
                namespace: field(Tag::APPLICATION_NAMESPACE)?,
                data: field(Tag::APPLICATION_DATA)?,
            },
            rules::ALTERNATIVE_NAME => Self::AlternativeName(field(Tag::ALTERNATIVE_NAME_VALUE)?),
            rules::OBJECT_GROUP => Self::Group(<&str>::from_value(value)?.to_owned()),
            _ => return None,
        })
    }

    /// Whether only one object of a user may have it.
    pub(crate) fn is_unique(&self) -> bool {
        matches!(self, Self::Name(name) if !DEFAULT_NAMES.contains(&name.as_str()))
    }
}

/// Whether `object` has every attribute of `filter`. Two instances of a date give a range.
pub(crate) fn matches(filter: &AttributeList, object: &AttributeList) -> bool {
    filter.0.iter().all(|wanted| {
        if wanted.name == rules::OPERATION_POLICY_NAME {
            return <&str>::from_value(&wanted.value) == Some(rules::DEFAULT_POLICY);
        }
        object.instances(&wanted.name).any(|held| match (&wanted.value, &held.value) {
            (Value::Date(_), Value::Date(date)) => {
                let bounds =
                    || filter.instances(&wanted.name).filter_map(|it| Date::from_value(&it.value));
                bounds().any(|bound| bound <= *date) && bounds().any(|bound| bound >= *date)
            }
            (Value::Integer(bits), Value::Integer(mask)) if wanted.name == rules::USAGE_MASK => {
                mask & bits == *bits
            }
            (Value::Structure(wanted), Value::Structure(held)) => has_fields(held, wanted),
            (wanted, held) => wanted == held,
        })
    })
}

fn has_fields(held: &Structure, wanted: &Structure) -> bool {
    wanted.0.iter().all(|field| match (field.tag, &field.value) {
        (Tag::USAGE_LIMITS_COUNT | Tag::USAGE_LIMITS_TOTAL, Value::LongInteger(least)) => {
            held.required(field.tag).is_ok_and(|limit: i64| limit >= *least)
        }
        _ => held.0.contains(field),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attributes::tests::name;

    #[test]
    fn filters_match_as_the_standard_says() {
        let date = |seconds| Attribute::new(rules::INITIAL_DATE, Date(seconds));
        let mask = |bits: i32| Attribute::new(rules::USAGE_MASK, bits);
        let partial = Attribute::new(rules::NAME, Structure::new().with(Tag::NAME_VALUE, "b"));
        let object = AttributeList(vec![name("a"), name("b"), mask(12), date(50)]);
        for (filter, expected) in [
            (vec![], true),
            (vec![name("b"), name("a")], true),
            (vec![partial], true),
            (vec![name("a"), name("c")], false),
            (vec![name("A")], false),
            (vec![Attribute::new(rules::OPERATION_POLICY_NAME, "default")], true),
            (vec![Attribute::new(rules::OPERATION_POLICY_NAME, "public")], false),
            (vec![mask(4)], true),
            (vec![mask(6)], false),
            (vec![date(50)], true),
            (vec![date(49)], false),
            (vec![date(60), date(50)], true),
            (vec![date(51), date(60)], false),
            (vec![Attribute::new("x-absent", "a")], false),
        ] {
            let filter = AttributeList(filter);
            assert_eq!(matches(&filter, &object), expected, "{filter:?}");
        }
    }
}
