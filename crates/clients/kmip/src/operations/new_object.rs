//! The attributes with which an object begins.

use super::Context;
use crate::attributes::rules::{self, Access};
use crate::attributes::{Attribute, AttributeList};
use crate::enumerations::{Algorithm, ObjectType, SOFTWARE_STORAGE, usage};
use crate::error::{Detail, Failure, Reason, Result, quoted};
use crate::keys::{export, template_object};
use crate::lifecycle;
use crate::limits::TEMPLATES_MAX;
use crate::ttlv::{Date, Item, Structure, Tag};

const RNG_ALGORITHM_DRBG: u32 = 3;

/// The fields of a request that describe one new object.
#[derive(Clone, Copy)]
pub(super) struct Template {
    version_1: Tag,
    version_2: Tag,
    storage: Tag,
}

impl Template {
    pub(super) const SINGLE: Self = Self {
        version_1: Tag::TEMPLATE_ATTRIBUTE,
        version_2: Tag::ATTRIBUTES,
        storage: Tag::PROTECTION_STORAGE_MASKS,
    };
    pub(super) const COMMON: Self = Self {
        version_1: Tag::COMMON_TEMPLATE_ATTRIBUTE,
        version_2: Tag::COMMON_ATTRIBUTES,
        storage: Tag::COMMON_PROTECTION_STORAGE_MASKS,
    };
    pub(super) const PRIVATE: Self = Self {
        version_1: Tag::PRIVATE_KEY_TEMPLATE_ATTRIBUTE,
        version_2: Tag::PRIVATE_KEY_ATTRIBUTES,
        storage: Tag::PRIVATE_PROTECTION_STORAGE_MASKS,
    };
    pub(super) const PUBLIC: Self = Self {
        version_1: Tag::PUBLIC_KEY_TEMPLATE_ATTRIBUTE,
        version_2: Tag::PUBLIC_KEY_ATTRIBUTES,
        storage: Tag::PUBLIC_PROTECTION_STORAGE_MASKS,
    };

    /// A request's own attributes replace those of the templates that it names, and a later
    /// template's those of an earlier one.
    pub(super) fn read(self, context: &Context<'_>, payload: &Structure) -> Result<Vec<Attribute>> {
        if let Some(masks) = payload.optional::<&Structure>(self.storage)? {
            let masks = masks
                .only(&[Tag::PROTECTION_STORAGE_MASK])?
                .all::<i32>(Tag::PROTECTION_STORAGE_MASK)?;
            if !masks.is_empty() && masks.iter().all(|mask| mask & SOFTWARE_STORAGE == 0) {
                let failure =
                    Failure::invalid_field("Casemate is software: permit the storage Software");
                return Err(failure.detailed(Detail::ProtectionStorageUnavailable));
            }
        }
        let first = payload.optional::<&Structure>(self.version_1)?;
        let (names, own): (Vec<_>, Vec<_>) =
            first.iter().flat_map(|list| &list.0).partition(|it| it.tag == Tag::NAME);
        if names.len() > TEMPLATES_MAX {
            return Err(Failure::invalid_field(format!("more than {TEMPLATES_MAX} templates")));
        }
        let second = payload.optional::<&Structure>(self.version_2)?;
        let own = Attribute::read_all(own.into_iter().chain(second.iter().flat_map(|it| &it.0)))?;
        names
            .into_iter()
            .rev()
            .try_fold(own, |own, name| Ok(inherit(own, &named(context, name)?)))
    }
}

/// The attributes of the Template object with this Name.
fn named(context: &Context<'_>, name: &Item) -> Result<Vec<Attribute>> {
    // Without a value, the filter would match any template.
    let text = name.read::<&Structure>()?.required::<&str>(Tag::NAME_VALUE)?;
    let kind = Attribute::new(rules::OBJECT_TYPE, ObjectType::Template);
    let filter = AttributeList(vec![Attribute::from_item(name)?, kind]);
    let found = context.store.locate(&filter, 2, context.now)?;
    let [uid] = found.uids.as_slice() else {
        let message = format!("{} does not name exactly one Template object", quoted(text));
        return Err(Failure::new(Reason::ItemNotFound, message));
    };
    let template = context.store.load(uid, context.now)?;
    template_object::attributes(&export::material(context.client, &template, template.format)?)
}

/// An object's own attribute replaces an inherited one, unless the attribute can have several instances.
pub(super) fn inherit(mut own: Vec<Attribute>, common: &[Attribute]) -> Vec<Attribute> {
    let is_replaced = |it: &Attribute| {
        let is_multiple = rules::rule(&it.name).is_some_and(|rule| rule.access == Access::Multiple);
        own.iter().any(|own| own.name == it.name && (!is_multiple || own.value == it.value))
    };
    let mut inherited = common.iter().filter(|it| !is_replaced(it)).cloned().collect();
    own.append(&mut inherited);
    own
}

/// The attributes of a registered object, whose key has been outside the HSM.
pub(super) fn initial(
    now: Date,
    kind: ObjectType,
    mut given: Vec<Attribute>,
) -> Result<AttributeList> {
    let kind_attribute = Attribute::new(rules::OBJECT_TYPE, kind);
    given.retain(|attribute| *attribute != kind_attribute);
    let mut attributes = AttributeList::from_client(given)?;
    attributes.0.insert(0, kind_attribute);
    let mask = match attributes.get(rules::ALGORITHM).and_then(Algorithm::hmac_hash) {
        _ if kind != ObjectType::SymmetricKey => 0,
        Some(_) => usage::MAC_GENERATE | usage::MAC_VERIFY,
        None => usage::ENCRYPT | usage::DECRYPT,
    };
    attributes.set_default(rules::USAGE_MASK, mask);
    attributes.set_default(rules::SENSITIVE, false);
    attributes.set_default(rules::EXTRACTABLE, true);
    attributes.set(rules::FRESH, false);
    attributes.set(rules::ALWAYS_SENSITIVE, false);
    attributes.set(rules::NEVER_EXTRACTABLE, false);
    lifecycle::begin(&mut attributes, now)?;
    attributes.check_limits()?;
    Ok(attributes)
}

pub(super) fn generated(
    now: Date,
    kind: ObjectType,
    given: Vec<Attribute>,
) -> Result<AttributeList> {
    let mut attributes = initial(now, kind, given)?;
    attributes.set(rules::ALWAYS_SENSITIVE, attributes.get(rules::SENSITIVE) == Some(true));
    attributes.set(rules::NEVER_EXTRACTABLE, attributes.get(rules::EXTRACTABLE) == Some(false));
    attributes.set(rules::FRESH, true);
    attributes.set_default(rules::ORIGINAL_CREATION_DATE, now);
    let generator = Structure::new().with(Tag::RNG_ALGORITHM, RNG_ALGORITHM_DRBG);
    attributes.set(rules::RANDOM_NUMBER_GENERATOR, generator);
    Ok(attributes)
}
