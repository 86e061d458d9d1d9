//! The attributes of one object, and the changes that a client may make to them.

pub(crate) mod filter;
pub(crate) mod rules;
pub(crate) mod wire;

use crate::enumerations::LinkType;
use crate::error::{Detail, Failure, Reason, Result, quoted};
use crate::limits::{ATTRIBUTES_BYTES_MAX, ATTRIBUTES_MAX, INDEXED_ATTRIBUTES_MAX};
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

/// How a request selects one instance of an attribute.
#[derive(Clone, Copy)]
pub(crate) enum Instance<'a> {
    Index(i32),
    Value(&'a Value),
    /// There must not be several.
    Only,
    First,
}

impl Attribute {
    pub(crate) fn new(name: &str, value: impl Into<Value>) -> Self {
        Self { name: name.to_owned(), index: 0, value: value.into() }
    }

    pub(crate) fn link(kind: LinkType, identifier: &str) -> Self {
        let fields = Structure::new()
            .with(Tag::LINK_TYPE, kind)
            .with(Tag::LINKED_OBJECT_IDENTIFIER, identifier);
        Self::new(rules::LINK, fields)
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

    pub(crate) fn link(&mut self, kind: LinkType, identifier: &str) {
        self.append(rules::LINK, Attribute::link(kind, identifier).value);
    }

    /// The identifier in the first link of a kind.
    pub(crate) fn linked(&self, kind: LinkType) -> Option<&str> {
        let mut links =
            self.instances(rules::LINK).filter_map(|it| <&Structure>::from_value(&it.value));
        let link = links.find(|it| it.required(Tag::LINK_TYPE) == Ok(kind))?;
        link.required(Tag::LINKED_OBJECT_IDENTIFIER).ok()
    }

    /// Whether Get refuses the object.
    pub(crate) fn is_restricted(&self) -> bool {
        self.get(rules::SENSITIVE) == Some(true) || self.get(rules::EXTRACTABLE) == Some(false)
    }

    /// Add Attribute.
    pub(crate) fn add(&mut self, attribute: &Attribute) -> Result<Attribute> {
        let Attribute { name, value, .. } = attribute;
        if changeable(name, value)? == Access::Multiple || !self.has(name) {
            return Ok(self.append(name, value.clone()));
        }
        // It has only one valid value, so the object has that already.
        if name == rules::OPERATION_POLICY_NAME {
            return Ok(attribute.clone());
        }
        let message = format!("the object already has the attribute {name}: modify it");
        Err(Failure::new(Reason::IllegalOperation, message).detailed(Detail::AttributeSingleValued))
    }

    /// Modify Attribute.
    pub(crate) fn modify(&mut self, new: &Attribute, instance: Instance<'_>) -> Result<Attribute> {
        let Attribute { name, value, .. } = new;
        changeable(name, value)?;
        if !self.has(name) {
            let message = format!("the object has no attribute {}: add it", quoted(name));
            return Err(Failure::invalid_field(message).detailed(Detail::AttributeNotFound));
        }
        let position = self.position(name, instance)?;
        self.0[position].value = value.clone();
        Ok(self.0[position].clone())
    }

    /// Delete Attribute.
    pub(crate) fn delete(&mut self, name: &str, instance: Instance<'_>) -> Result<Attribute> {
        let position = self.position(name, instance)?;
        match rules::rule(name).map(|rule| rule.access) {
            Some(Access::Single | Access::Multiple) => Ok(self.0.remove(position)),
            _ => Err(Failure::denied(format!("attribute {} cannot be deleted", quoted(name)))
                .detailed(Detail::AttributeReadOnly)),
        }
    }

    fn position(&self, name: &str, instance: Instance<'_>) -> Result<usize> {
        if matches!(instance, Instance::Only) && self.instances(name).count() > 1 {
            let message =
                format!("attribute {} has several values: give the current one", quoted(name));
            return Err(Failure::invalid_field(message).detailed(Detail::MultiValuedAttribute));
        }
        let is_selected = |it: &Attribute| match instance {
            Instance::Index(index) => it.index == index,
            Instance::Value(value) => it.value == *value,
            Instance::Only | Instance::First => true,
        };
        self.0.iter().position(|it| it.name == name && is_selected(it)).ok_or_else(|| {
            let message = format!("the object has no such instance of attribute {}", quoted(name));
            let detail = if self.has(name) {
                Detail::AttributeInstanceNotFound
            } else {
                Detail::AttributeNotFound
            };
            Failure::new(Reason::ItemNotFound, message).detailed(detail)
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
        let size = |it: &Attribute| codec::encoded_len(&it.to_stored().into());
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
    Failure::denied(format!("attribute {name} is read-only")).detailed(Detail::AttributeReadOnly)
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
        assert_eq!(list.delete(rules::NAME, Instance::Index(0)).unwrap(), name("a"));
        assert_eq!(list.add(&name("c")).unwrap().index, 2);
        assert_eq!(reason(list.modify(&name("d"), Instance::Index(0))), Reason::ItemNotFound);
        assert_eq!(reason(list.modify(&name("d"), Instance::Only)), Reason::InvalidField);
        list.modify(&name("d"), Instance::Value(&name("b").value)).unwrap();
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
        assert_eq!(reason(list.modify(&lifted, Instance::Only)), Reason::PermissionDenied);
        assert_eq!(reason(list.add(&lifted)), Reason::PermissionDenied);
        assert_eq!(
            reason(list.delete(rules::SENSITIVE, Instance::First)),
            Reason::PermissionDenied
        );
        assert_eq!(
            reason(list.add(&Attribute::new(rules::COMMENT, "b"))),
            Reason::IllegalOperation
        );
        assert_eq!(list, before);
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
