//! One row for each operation, with the fields that its request may have.

use super::{Context, attributes, cipher, create, query, rekey, retrieve, signature, state};
use crate::error::{Failure, Reason, Result};
use crate::message::DISCOVER_VERSIONS;
use crate::ttlv::{Structure, Tag};
use crate::version::Version;

pub(crate) const CREATE: u32 = 0x01;
pub(crate) const REVOKE: u32 = 0x13;

pub(super) struct Operation {
    pub(super) number: u32,
    name: &'static str,
    pub(super) since: Version,
    pub(super) perform: fn(&mut Context<'_>, &Structure) -> Result<Structure>,
    /// Groups of fields. `None` if `perform` gives every field a meaning.
    fields: Option<&'static [&'static [Tag]]>,
}

const TARGET: &[Tag] = &[Tag::UNIQUE_IDENTIFIER];
const NEW_OBJECT: &[Tag] =
    &[Tag::TEMPLATE_ATTRIBUTE, Tag::ATTRIBUTES, Tag::PROTECTION_STORAGE_MASKS];
const KIND: &[Tag] = &[Tag::OBJECT_TYPE];
const PAIR: &[Tag] = &[
    Tag::COMMON_TEMPLATE_ATTRIBUTE,
    Tag::PRIVATE_KEY_TEMPLATE_ATTRIBUTE,
    Tag::PUBLIC_KEY_TEMPLATE_ATTRIBUTE,
    Tag::COMMON_ATTRIBUTES,
    Tag::PRIVATE_KEY_ATTRIBUTES,
    Tag::PUBLIC_KEY_ATTRIBUTES,
    Tag::COMMON_PROTECTION_STORAGE_MASKS,
    Tag::PRIVATE_PROTECTION_STORAGE_MASKS,
    Tag::PUBLIC_PROTECTION_STORAGE_MASKS,
];
const CONTENT: &[Tag] = &[
    Tag::SYMMETRIC_KEY,
    Tag::PRIVATE_KEY,
    Tag::PUBLIC_KEY,
    Tag::SECRET_DATA,
    Tag::CERTIFICATE,
    Tag::OPAQUE_OBJECT,
    Tag::TEMPLATE,
];
const OFFSET: &[Tag] = &[Tag::OFFSET];
const DERIVATION: &[Tag] = &[Tag::DERIVATION_METHOD, Tag::DERIVATION_PARAMETERS];
const INTENDED_USE: &[Tag] =
    &[Tag::USAGE_LIMITS_COUNT, Tag::CRYPTOGRAPHIC_USAGE_MASK, Tag::LEASE_TIME];
const FORM: &[Tag] = &[
    Tag::KEY_FORMAT_TYPE,
    Tag::KEY_WRAP_TYPE,
    Tag::KEY_COMPRESSION_TYPE,
    Tag::KEY_WRAPPING_SPECIFICATION,
];
const NAMES: &[Tag] = &[Tag::ATTRIBUTE_NAME, Tag::ATTRIBUTE_REFERENCE];
const NEW: &[Tag] = &[Tag::ATTRIBUTE, Tag::NEW_ATTRIBUTE];
const CURRENT: &[Tag] = &[Tag::CURRENT_ATTRIBUTE];
const INDEX: &[Tag] = &[Tag::ATTRIBUTE_INDEX];
const REVOCATION: &[Tag] = &[Tag::REVOCATION_REASON, Tag::COMPROMISE_OCCURRENCE_DATE];
const FUNCTIONS: &[Tag] = &[Tag::QUERY_FUNCTION];
const VERSIONS: &[Tag] = &[Tag::PROTOCOL_VERSION];
const KEY_USE: &[Tag] = &[
    Tag::UNIQUE_IDENTIFIER,
    Tag::CRYPTOGRAPHIC_PARAMETERS,
    Tag::DATA,
    Tag::CORRELATION_VALUE,
    Tag::INIT_INDICATOR,
    Tag::FINAL_INDICATOR,
];
const CIPHER: &[Tag] = &[Tag::IV_COUNTER_NONCE, Tag::AUTHENTICATED_ENCRYPTION_ADDITIONAL_DATA];
const CIPHER_TAG: &[Tag] = &[Tag::AUTHENTICATED_ENCRYPTION_TAG];
const DIGEST: &[Tag] = &[Tag::DIGESTED_DATA];
const SIGNATURE: &[Tag] = &[Tag::SIGNATURE_DATA];
const MAC: &[Tag] = &[Tag::MAC_DATA];

macro_rules! operations {
    ($($number:expr, $name:literal, $since:ident, $perform:path, $fields:expr;)*) => {
        pub(super) const OPERATIONS: &[Operation] = &[$(Operation {
            number: $number,
            name: $name,
            since: Version::$since,
            perform: $perform,
            fields: $fields,
        },)*];
    };
}

operations! {
    CREATE, "Create", V1_0, create::create, Some(&[KIND, NEW_OBJECT]);
    0x02, "CreateKeyPair", V1_0, create::create_key_pair, Some(&[PAIR]);
    0x03, "Register", V1_0, create::register, Some(&[KIND, NEW_OBJECT, CONTENT]);
    0x04, "ReKey", V1_0, rekey::rekey, Some(&[TARGET, NEW_OBJECT, OFFSET]);
    0x05, "DeriveKey", V1_0, create::derive_key, Some(&[KIND, TARGET, NEW_OBJECT, DERIVATION]);
    0x08, "Locate", V1_0, retrieve::locate, None;
    0x09, "Check", V1_0, state::check, Some(&[TARGET, INTENDED_USE]);
    0x0a, "Get", V1_0, retrieve::get, Some(&[TARGET, FORM]);
    0x0b, "GetAttributes", V1_0, attributes::get, Some(&[TARGET, NAMES]);
    0x0c, "GetAttributeList", V1_0, attributes::list, Some(&[TARGET]);
    0x0d, "AddAttribute", V1_0, attributes::add, Some(&[TARGET, NEW]);
    0x0e, "ModifyAttribute", V1_0, attributes::modify, Some(&[TARGET, NEW, CURRENT]);
    0x0f, "DeleteAttribute", V1_0, attributes::delete, Some(&[TARGET, NAMES, INDEX, CURRENT]);
    0x10, "ObtainLease", V1_0, state::obtain_lease, Some(&[TARGET]);
    0x12, "Activate", V1_0, state::activate, Some(&[TARGET]);
    REVOKE, "Revoke", V1_0, state::revoke, Some(&[TARGET, REVOCATION]);
    0x14, "Destroy", V1_0, state::destroy, Some(&[TARGET]);
    0x18, "Query", V1_0, query::query, Some(&[FUNCTIONS]);
    DISCOVER_VERSIONS, "DiscoverVersions", V1_1, query::discover_versions, Some(&[VERSIONS]);
    0x1f, "Encrypt", V1_2, cipher::encrypt, Some(&[KEY_USE, CIPHER]);
    0x20, "Decrypt", V1_2, cipher::decrypt, Some(&[KEY_USE, CIPHER, CIPHER_TAG]);
    0x21, "Sign", V1_2, signature::sign, Some(&[KEY_USE, DIGEST]);
    0x22, "SignatureVerify", V1_2, signature::verify, Some(&[KEY_USE, DIGEST, SIGNATURE]);
    0x23, "MAC", V1_2, signature::mac, Some(&[KEY_USE]);
    0x24, "MACVerify", V1_2, signature::verify_mac, Some(&[KEY_USE, MAC]);
    0x31, "SetAttribute", V2_0, attributes::set, Some(&[TARGET, NEW]);
}

pub(super) fn find(number: u32) -> Result<&'static Operation> {
    OPERATIONS.iter().find(|operation| operation.number == number).ok_or_else(|| {
        let message = format!("operation {number:#04x} is not supported");
        Failure::new(Reason::OperationNotSupported, message)
    })
}

pub(crate) fn name(number: u32) -> Option<&'static str> {
    find(number).ok().map(|operation| operation.name)
}

impl Operation {
    /// Refuses a field that the operation would not read, because it might narrow or protect the request.
    pub(super) fn check(&self, payload: &Structure) -> Result<()> {
        let is_known =
            |tag| self.fields.is_none_or(|groups| groups.iter().any(|it| it.contains(&tag)));
        match payload.0.iter().find(|item| !is_known(item.tag)) {
            Some(item) => {
                Err(Failure::unsupported(&format!("the field {} in {}", item.tag, self.name)))
            }
            None => Ok(()),
        }
    }
}
