//! Re-key (KMIP 1.4 §4.4).

use super::Context;
use super::new_object::{Template, generated, inherit};
use crate::attributes::rules::{self, Access};
use crate::attributes::{Attribute, AttributeList};
use crate::enumerations::{LinkType, ObjectType, State};
use crate::error::{Failure, Reason, Result, quoted};
use crate::ttlv::{Date, Structure, Tag, Value};
use crate::{keys, lifecycle};

pub(super) fn rekey(context: &mut Context<'_>, payload: &Structure) -> Result<Structure> {
    let (old_uid, now) = (context.target(payload)?, context.now);
    // After a failure, the rest of the batch must not take the old key for the new one.
    context.placeholder.set(None);
    let offset = match payload.optional(Tag::OFFSET)? {
        None => None,
        Some(&Value::Interval(seconds)) => Some(seconds),
        Some(_) => return Err(Failure::invalid_field("the Offset must be an interval")),
    };
    let given = Template::SINGLE.read(context, payload)?;
    let uid = context.store.replace(&old_uid, now, |uid, old| {
        let mut attributes = inherit(given.clone(), &inheritance(&old.attributes, offset, now)?);
        attributes.push(Attribute::link(LinkType::Replaced, old_uid.as_str()));
        keys::generate_symmetric(
            context.client,
            uid,
            generated(now, ObjectType::SymmetricKey, attributes)?,
        )
    })?;
    Ok(context.created(uid))
}

/// The attributes that a replacement takes from the old key.
fn inheritance(old: &AttributeList, offset: Option<u32>, now: Date) -> Result<Vec<Attribute>> {
    if old.get(rules::OBJECT_TYPE) != Some(ObjectType::SymmetricKey) {
        return Err(Failure::new(Reason::IllegalOperation, "Re-key replaces only symmetric keys"));
    }
    // A client that repeats its request would otherwise get a second key, without the name.
    if let Some(replacement) = old.linked(LinkType::Replacement) {
        let message = format!("the key was already replaced by {}", quoted(replacement));
        return Err(Failure::new(Reason::IllegalOperation, message));
    }
    let was_revoked =
        old.has(rules::REVOCATION_REASON) && lifecycle::state(old) == State::Deactivated;
    let activation = offset.map(|seconds| Date(now.0.saturating_add(seconds.into())));
    let shift = activation
        .zip(old.get::<Date>(rules::ACTIVATION_DATE))
        .map_or(0, |(new, old)| new.0.saturating_sub(old.0));
    let mut inherited = AttributeList::default();
    for Attribute { name, value, .. } in &old.0 {
        let value = match (name.as_str(), rules::rule(name).map(|rule| rule.access), value) {
            (rules::LINK | rules::ORIGINAL_CREATION_DATE, ..)
            | (_, None | Some(Access::Server), _) => continue,
            // Revoke set this date, and the replacement would begin deactivated.
            (rules::DEACTIVATION_DATE, ..) if was_revoked => continue,
            (rules::USAGE_LIMITS, _, Value::Structure(limits)) => {
                let rest = limits.0.iter().filter(|it| it.tag != Tag::USAGE_LIMITS_COUNT);
                Structure(rest.cloned().collect()).into()
            }
            (_, Some(Access::Lifecycle), Value::Date(date)) => {
                Date(date.0.saturating_add(shift)).into()
            }
            _ => value.clone(),
        };
        inherited.append(name, value);
    }
    if let Some(date) = activation {
        inherited.set(rules::ACTIVATION_DATE, date);
    }
    Ok(inherited.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::enumerations::{RevocationCode, UsageUnit};
    use crate::lifecycle::Revocation;

    fn old(given: Vec<Attribute>) -> AttributeList {
        generated(Date(10), ObjectType::SymmetricKey, given).unwrap()
    }

    fn replacement(old: &AttributeList, offset: Option<u32>) -> AttributeList {
        let now = Date(100);
        generated(now, ObjectType::SymmetricKey, inheritance(old, offset, now).unwrap()).unwrap()
    }

    #[test]
    fn an_offset_moves_all_dates_alike() {
        let dates = [rules::ACTIVATION_DATE, rules::PROTECT_STOP_DATE, rules::DEACTIVATION_DATE];
        let old = old(dates
            .iter()
            .zip([5, 20, 30])
            .map(|(name, it)| Attribute::new(name, Date(it)))
            .collect());
        for (offset, expected, state) in [
            (None, [5, 20, 30], State::Deactivated),
            (Some(0), [100, 115, 125], State::Active),
            (Some(1), [101, 116, 126], State::PreActive),
        ] {
            let new = replacement(&old, offset);
            assert_eq!(dates.map(|name| new.get::<Date>(name).unwrap().0), expected);
            assert_eq!(lifecycle::state(&new), state);
        }
    }

    #[test]
    fn restrictions_are_inherited_but_not_use_or_revocation() {
        let limits = Structure::new()
            .with(Tag::USAGE_LIMITS_TOTAL, 1_i64)
            .with(Tag::USAGE_LIMITS_UNIT, UsageUnit::Object);
        let mut old = old(vec![
            Attribute::new(rules::ACTIVATION_DATE, Date(5)),
            Attribute::new(rules::SENSITIVE, true),
            Attribute::new(rules::USAGE_LIMITS, limits),
        ]);
        lifecycle::consume(&mut old, 1).unwrap();
        let why = Revocation { code: RevocationCode::Superseded, message: None, occurred: None };
        lifecycle::revoke(&mut old, &why, Date(50)).unwrap();
        let mut new = replacement(&old, None);
        assert!(new.is_restricted() && lifecycle::state(&new) == State::Active);
        assert!(
            lifecycle::consume(&mut new, 1).is_ok() && lifecycle::consume(&mut new, 1).is_err()
        );
    }
}
