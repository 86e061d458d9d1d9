//! The attributes of one object, and the changes that a client may make to them.

pub(crate) mod filter;
pub(crate) mod rules;

use crate::error::{Failure, Reason, Result, quoted};
use crate::limits::{ATTRIBUTES_BYTES_MAX, ATTRIBUTES_MAX, INDEXED_ATTRIBUTES_MAX};
use crate::message::Version;
use crate::ttlv::{FromValue, Structure, Tag, Value, codec};
use filter::Term;
use rules::Access;

/// One instance of an attribute. Its index does not change when others are deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Attribute {
    pub(crate) name: String,
    pub(crate) index: i32,
    pub(crate) value: Value,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AttributeList(pub(crate) Vec<Attribute>);

impl Attribute {
    pub(crate) fn new(name: &str, value: impl Into<Value>) -> Self {
        Self { name: name.to_owned(), index: 0, value: value.into() }
    }

    pub(crate) fn read(fields: &Structure) -> Result<Self> {
        Ok(Self {
            name: fields.required::<&str>(Tag::ATTRIBUTE_NAME)?.to_owned(),
            index: fields.optional(Tag::ATTRIBUTE_INDEX)?.unwrap_or(0),
            value: fields.required::<&Value>(Tag::ATTRIBUTE_VALUE)?.clone(),
        })
    }

    /// Reads the Attribute fields of a request's structure.
    pub(crate) fn read_all(parent: &Structure) -> Result<Vec<Self>> {
        let all: Vec<&Structure> = parent.all(Tag::ATTRIBUTE)?;
        if all.len() > ATTRIBUTES_MAX {
            return Err(Failure::invalid_field(format!("more than {ATTRIBUTES_MAX} attributes")));
        }
        all.into_iter().map(Self::read).collect()
    }

    pub(crate) fn exists_in(&self, version: Version) -> bool {
        rules::rule(&self.name).is_none_or(|rule| rule.since <= version.0)
    }

    /// Omits the fields that `version` lacks, because older clients fail on them.
    pub(crate) fn to_structure(&self, version: Version) -> Structure {
        let mut value = self.value.clone();
        if let Value::Structure(fields) = &mut value {
            let old_digest = self.name == rules::DIGEST && version == Version::OLDEST;
            fields.0.retain(|it| {
                version.has(it.tag) && !(old_digest && it.tag == Tag::KEY_FORMAT_TYPE)
            });
        }
        Structure::new()
            .with(Tag::ATTRIBUTE_NAME, self.name.as_str())
            .with_each(Tag::ATTRIBUTE_INDEX, Some(self.index).filter(|index| *index != 0))
            .with(Tag::ATTRIBUTE_VALUE, value)
    }
}

impl AttributeList {
    /// Validates the attributes that a client gives to a new object.
    pub(crate) fn from_client(given: impl IntoIterator<Item = Attribute>) -> Result<Self> {
        let mut list = Self::default();
        for Attribute { name, value, .. } in given {
            match rules::check(&name, &value)? {
                Access::Server => return Err(read_only(&name)),
                Access::Multiple => drop(list.append(&name, value)),
                Access::Creation | Access::Lifecycle | Access::Single => {
                    list.agree(&name, value)?;
                }
            }
        }
        // Any other policy would promise access rules that nothing enforces.
        if list.get(rules::OPERATION_POLICY_NAME).is_some_and(|name: &str| name != "default") {
            return Err(Failure::invalid_field("the only operation policy is \"default\""));
        }
        Ok(list)
    }

    pub(crate) fn instances<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a Attribute> {
        self.0.iter().filter(move |attribute| attribute.name == name)
    }

    /// The value of the first instance.
    pub(crate) fn get<'a, T: FromValue<'a>>(&'a self, name: &str) -> Option<T> {
        T::from_value(&self.instances(name).next()?.value)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.instances(name).next().is_some()
    }

    /// Sets an attribute with one instance, on the server's authority.
    pub(crate) fn set(&mut self, name: &str, value: impl Into<Value>) {
        match self.0.iter_mut().find(|attribute| attribute.name == name) {
            Some(attribute) => attribute.value = value.into(),
            None => self.0.push(Attribute::new(name, value)),
        }
    }

    pub(crate) fn set_default(&mut self, name: &str, value: impl Into<Value>) {
        if !self.has(name) {
            self.set(name, value);
        }
    }

    /// Sets an attribute that must not have another value already.
    pub(crate) fn agree(&mut self, name: &str, value: impl Into<Value>) -> Result<()> {
        let value = value.into();
        if self.get(name).is_some_and(|given: &Value| *given != value) {
            let message = format!("{name} contradicts the key or another attribute");
            return Err(Failure::invalid_field(message));
        }
        self.set(name, value);
        Ok(())
    }

    /// Adds an instance with the next index.
    pub(crate) fn append(&mut self, name: &str, value: Value) -> Attribute {
        let index = self.instances(name).map(|it| it.index.saturating_add(1)).max().unwrap_or(0);
        let attribute = Attribute { name: name.to_owned(), index, value };
        self.0.push(attribute.clone());
        attribute
    }

    /// Add Attribute.
    pub(crate) fn add(&mut self, Attribute { name, value, .. }: &Attribute) -> Result<Attribute> {
        if changeable(name, value)? != Access::Multiple && self.has(name) {
            let message = format!("the object already has the attribute {name}: modify it");
            return Err(Failure::new(Reason::IllegalOperation, message));
        }
        Ok(self.append(name, value.clone()))
    }

    /// Modify Attribute.
    pub(crate) fn modify(&mut self, attribute: &Attribute) -> Result<Attribute> {
        let Attribute { name, index, value } = attribute;
        changeable(name, value)?;
        if !self.has(name) {
            let message = format!("the object has no attribute {}: add it", quoted(name));
            return Err(Failure::invalid_field(message));
        }
        let position = self.position(name, *index)?;
        self.0[position].value = value.clone();
        Ok(attribute.clone())
    }

    /// Delete Attribute.
    pub(crate) fn delete(&mut self, name: &str, index: i32) -> Result<Attribute> {
        let position = self.position(name, index)?;
        match rules::rule(name).map(|rule| rule.access) {
            Some(Access::Single | Access::Multiple) => Ok(self.0.remove(position)),
            _ => Err(Failure::denied(format!("attribute {} cannot be deleted", quoted(name)))),
        }
    }

    fn position(&self, name: &str, index: i32) -> Result<usize> {
        self.0.iter().position(|it| it.name == name && it.index == index).ok_or_else(|| {
            let message =
                format!("the object has no attribute {} with index {index}", quoted(name));
            Failure::new(Reason::ItemNotFound, message)
        })
    }

    /// The distinct values by which the index finds the object.
    pub(crate) fn terms(&self) -> Vec<Term> {
        let mut terms: Vec<_> = self.0.iter().filter_map(Term::of).collect();
        terms.sort();
        terms.dedup();
        terms
    }

    /// Applies to a client's changes only, so that a full object can still be revoked and destroyed.
    pub(crate) fn check_limits(&self) -> Result<()> {
        let size = |it: &Attribute| codec::encoded_len(&it.to_structure(Version::NEWEST).into());
        let limit = if self.0.len() > ATTRIBUTES_MAX {
            format!("{ATTRIBUTES_MAX} attributes")
        } else if self.0.iter().map(size).sum::<usize>() > ATTRIBUTES_BYTES_MAX {
            format!("{ATTRIBUTES_BYTES_MAX} bytes of attributes")
        } else if self.terms().len() > INDEXED_ATTRIBUTES_MAX {
            format!("{INDEXED_ATTRIBUTES_MAX} names, groups and application-specific entries")
        } else {
            return Ok(());
        };
        Err(Failure::invalid_field(format!("an object has at most {limit}")))
    }
}

fn changeable(name: &str, value: &Value) -> Result<Access> {
    match rules::check(name, value)? {
        Access::Server | Access::Creation => Err(read_only(name)),
        access => Ok(access),
    }
}

fn read_only(name: &str) -> Failure {
    Failure::denied(format!("attribute {name} is read-only"))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::enumerations::State;

    pub(crate) fn name(text: &str) -> Attribute {
        let fields = Structure::new().with(Tag::NAME_VALUE, text).with(Tag::NAME_TYPE, 1_u32);
        Attribute::new(rules::NAME, fields)
    }

    fn reason<T: std::fmt::Debug>(result: Result<T>) -> Reason {
        result.unwrap_err().reason
    }

    #[test]
    fn a_template_cannot_set_what_the_server_owns_or_does_not_enforce() {
        let refused =
            |attributes: &[Attribute]| reason(AttributeList::from_client(attributes.to_vec()));
        assert_eq!(
            refused(&[Attribute::new(rules::STATE, State::Active)]),
            Reason::PermissionDenied
        );
        for attributes in [
            vec![Attribute::new("Key Value Present", false)],
            vec![Attribute::new("y-server", "x")],
            vec![Attribute::new(rules::OPERATION_POLICY_NAME, "restricted")],
            vec![Attribute::new(rules::NAME, "not a structure")],
            vec![Attribute::new(rules::NAME, Structure::new().with(Tag::NAME_VALUE, "no type"))],
            vec![Attribute::new(rules::SENSITIVE, 1)],
            vec![Attribute::new(rules::LENGTH, 128), Attribute::new(rules::LENGTH, 256)],
        ] {
            assert_eq!(refused(&attributes), Reason::InvalidField, "{attributes:?}");
        }
    }

    #[test]
    fn instances_keep_their_index() {
        let mut list = AttributeList::from_client([name("a"), name("b")]).unwrap();
        assert_eq!(list.delete(rules::NAME, 0).unwrap(), name("a"));
        assert_eq!(list.add(&name("c")).unwrap().index, 2);
        assert_eq!(reason(list.modify(&name("d"))), Reason::ItemNotFound);
        list.modify(&Attribute { index: 1, ..name("d") }).unwrap();
        assert_eq!(
            list.0,
            [Attribute { index: 1, ..name("d") }, Attribute { index: 2, ..name("c") }]
        );
    }

    #[test]
    fn restrictions_cannot_be_changed_later() {
        let given = [Attribute::new(rules::SENSITIVE, true), Attribute::new(rules::COMMENT, "a")];
        let mut list = AttributeList::from_client(given).unwrap();
        let before = list.clone();
        let lifted = Attribute::new(rules::SENSITIVE, false);
        assert_eq!(reason(list.modify(&lifted)), Reason::PermissionDenied);
        assert_eq!(reason(list.add(&lifted)), Reason::PermissionDenied);
        assert_eq!(reason(list.delete(rules::SENSITIVE, 0)), Reason::PermissionDenied);
        assert_eq!(
            reason(list.add(&Attribute::new(rules::COMMENT, "b"))),
            Reason::IllegalOperation
        );
        assert_eq!(list, before);
    }

    #[test]
    fn older_versions_get_only_their_fields() {
        let tags = |attribute: &Attribute, minor| {
            let fields = attribute.to_structure(Version(minor));
            fields.required::<&Structure>(Tag::ATTRIBUTE_VALUE).unwrap().0.len()
        };
        let fields = Structure::new().with(Tag::HASHING_ALGORITHM, 6_u32);
        let digest =
            Attribute::new(rules::DIGEST, fields.clone().with(Tag::KEY_FORMAT_TYPE, 1_u32));
        assert_eq!((tags(&digest, 0), tags(&digest, 1)), (1, 2));
        let parameters = Attribute::new(rules::PARAMETERS, fields.with(Tag::RANDOM_IV, true));
        assert_eq!((tags(&parameters, 1), tags(&parameters, 2)), (1, 2));
        assert!(!Attribute::new(rules::SENSITIVE, true).exists_in(Version(3)));
    }

    #[test]
    fn limits_hold_at_their_edge() {
        let many = |count: usize, make: fn(&str) -> Attribute| {
            AttributeList((0..count).map(|it| make(&it.to_string())).collect())
                .check_limits()
                .is_ok()
        };
        let custom = |text: &str| Attribute::new("x-a", text);
        assert!(many(ATTRIBUTES_MAX, custom) && !many(ATTRIBUTES_MAX + 1, custom));
        assert!(many(INDEXED_ATTRIBUTES_MAX, name) && !many(INDEXED_ATTRIBUTES_MAX + 1, name));
        let long = |bytes| AttributeList(vec![custom(&"a".repeat(bytes))]).check_limits().is_ok();
        assert!(long(ATTRIBUTES_BYTES_MAX - 32) && !long(ATTRIBUTES_BYTES_MAX - 31));
    }
}
