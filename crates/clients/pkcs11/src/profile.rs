//! Selects the `cloudhsm` profile, and gives Ed25519 keys the form that they have in it ([`cloudhsm`]).

use casemate_sdk::{
    AttributeType, Attributes, Buffer, Client, KeyType, Mechanism, Object, Profile, Refusal,
    Result, cloudhsm,
};

use crate::platform::loaded_as_cloudhsm;
use crate::prefetch::Values;

/// `CASEMATE_PROFILE` takes precedence over the file name, and the file name over `casemate.toml`.
pub(crate) fn select(configured: Profile) -> Profile {
    let overridden = matches!(Profile::from_environment(), Ok(Some(_)));
    if !overridden && loaded_as_cloudhsm() { Profile::CloudHsm } else { configured }
}

pub(crate) fn is_cloudhsm(client: &Client) -> bool {
    client.profile() == Profile::CloudHsm
}

/// Whether a template's key type may mean an Ed25519 key as well as a Weierstrass one.
fn is_ambiguous(client: &Client, template: &Attributes) -> bool {
    is_cloudhsm(client)
        && template.number(AttributeType::KeyType) == Some(cloudhsm::ED25519_KEY_TYPES.0.number())
        && template.bytes(AttributeType::EcParams).is_none()
}

/// Converts a search filter. An ambiguous key type is removed from it, and returned as the types that it stands for.
pub(crate) fn filter(client: &Client, given: Attributes) -> (Attributes, Option<[KeyType; 2]>) {
    let filter = if is_cloudhsm(client) { cloudhsm::to_standard_form(given) } else { given };
    if is_ambiguous(client, &filter) {
        (filter.without(AttributeType::KeyType), Some(cloudhsm::ED25519_KEY_TYPES.into()))
    } else {
        (filter, None)
    }
}

/// Reports the attributes that `read` returns as the profile has them.
pub(crate) fn attribute_values(
    client: &Client,
    mut numbers: Vec<u64>,
    read: impl FnOnce(&[u64]) -> Result<Values>,
) -> Result<Values> {
    if !is_cloudhsm(client) {
        return read(&numbers);
    }
    numbers.push(AttributeType::KeyType.number());
    let mut values = read(&numbers)?;
    let ed25519 = cloudhsm::ED25519_KEY_TYPES.1.number().to_be_bytes();
    if values.pop().is_some_and(|key_type| key_type.is_ok_and(|it| *it == ed25519)) {
        for (number, value) in numbers.into_iter().zip(&mut values) {
            if let (Some(attribute), Ok(value)) = (AttributeType::from_number(number), value)
                && let Some(reported) = cloudhsm::ed25519_value(attribute, value)
            {
                *value = reported.into();
            }
        }
    }
    Ok(values)
}

/// Unwraps a key. Only the HSM sees its curve, so an ambiguous key type is tried in both meanings.
pub(crate) fn unwrap_key(
    client: &Client,
    key: &Object,
    mechanism: &Mechanism,
    wrapped: Buffer,
    template: Attributes,
) -> Result<Object> {
    if !is_ambiguous(client, &template) {
        return client.unwrap_key(key, mechanism, wrapped, template);
    }
    let edwards = cloudhsm::with_standard_ed25519_type(template.clone());
    match client.unwrap_key(key, mechanism, wrapped.to_vec(), template) {
        Err(error) if error.refusal() == Some(Refusal::WrappedKeyInvalid) => {
            client.unwrap_key(key, mechanism, wrapped, edwards)
        }
        outcome => outcome,
    }
}
