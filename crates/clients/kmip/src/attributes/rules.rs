//! The table of attributes: their form, and who may set them (KMIP 1.4 §3).

use crate::error::{Failure, Result, quoted};
use crate::ttlv::{Structure, Tag, Type, Value};
use crate::version::Version;

/// When a client may set an attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Server,
    /// When the object is created or registered.
    Creation,
    /// While the lifecycle permits it. The attribute cannot be deleted.
    Lifecycle,
    /// At any time.
    Single,
    /// At any time, with several instances.
    Multiple,
}

#[derive(Clone, Copy)]
enum Form {
    Any,
    Scalar(Type),
    /// A structure with at least these fields.
    Fields(&'static [(Tag, Type)]),
}

#[derive(Clone, Copy)]
pub(crate) struct Rule {
    /// `None` for a custom attribute.
    pub(crate) tag: Option<Tag>,
    pub(crate) since: Version,
    pub(crate) access: Access,
    form: Form,
}

macro_rules! attributes {
    ($($constant:ident = $name:literal, $tag:literal, $since:ident, $access:ident, $form:expr;)*) => {
        $(pub(crate) const $constant: &str = $name;)*

        /// Returns `None` for an attribute that this server does not support.
        pub(crate) fn rule(name: &str) -> Option<Rule> {
            match name {
                $($constant => Some(Rule {
                    tag: Some(Tag($tag)),
                    since: Version::$since,
                    access: Access::$access,
                    form: $form,
                }),)*
                _ => vendor_parts(name).map(|(vendor, _)| Rule {
                    tag: None,
                    since: if vendor == CLIENT_VENDOR { Version::V1_0 } else { Version::V2_0 },
                    access: Access::Multiple,
                    form: Form::Any,
                }),
            }
        }

        /// The attribute that KMIP 2 encodes with this tag.
        pub(crate) const fn name_of(tag: Tag) -> Option<&'static str> {
            match tag.0 {
                $($tag => Some($constant),)*
                _ => None,
            }
        }
    };
}

/// The vendor under which KMIP 2 shows the custom attributes of KMIP 1.
const CLIENT_VENDOR: &str = "x";
/// The vendor that is reserved for the server's own attributes.
const SERVER_VENDOR: &str = "y";
/// The only operation policy, which also applies to objects that name none.
pub(crate) const DEFAULT_POLICY: &str = "default";

fn is_vendor(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.".contains(&it))
}

/// The name under which a vendor's attribute is stored.
pub(crate) fn vendor_name(vendor: &str, name: &str) -> Result<String> {
    match vendor {
        CLIENT_VENDOR => Ok(format!("x-{name}")),
        _ if is_vendor(vendor) => Ok(format!("{vendor}:{name}")),
        _ => {
            Err(Failure::invalid_field("a Vendor Identification has only letters, digits, _ and ."))
        }
    }
}

/// The reverse of [`vendor_name`].
pub(crate) fn vendor_parts(name: &str) -> Option<(&str, &str)> {
    let is_other = |vendor| is_vendor(vendor) && ![CLIENT_VENDOR, SERVER_VENDOR].contains(&vendor);
    match name.strip_prefix("x-") {
        Some(name) => Some((CLIENT_VENDOR, name)),
        None => name.split_once(':').filter(|(vendor, _)| is_other(vendor)),
    }
}

const BOOLEAN: Form = Form::Scalar(Type::Boolean);
const DATE: Form = Form::Scalar(Type::Date);
const ENUMERATION: Form = Form::Scalar(Type::Enumeration);
const INTEGER: Form = Form::Scalar(Type::Integer);
const TEXT: Form = Form::Scalar(Type::Text);
const STRUCTURE: Form = Form::Fields(&[]);

attributes! {
    UNIQUE_IDENTIFIER = "Unique Identifier", 0x42_0094, V1_0, Server, TEXT;
    OBJECT_TYPE = "Object Type", 0x42_0057, V1_0, Server, ENUMERATION;
    DIGEST = "Digest", 0x42_0034, V1_0, Server, STRUCTURE;
    STATE = "State", 0x42_008d, V1_0, Server, ENUMERATION;
    INITIAL_DATE = "Initial Date", 0x42_0039, V1_0, Server, DATE;
    LAST_CHANGE_DATE = "Last Change Date", 0x42_0048, V1_0, Server, DATE;
    COMPROMISE_DATE = "Compromise Date", 0x42_0020, V1_0, Server, DATE;
    COMPROMISE_OCCURRENCE_DATE = "Compromise Occurrence Date", 0x42_0021, V1_0, Server, DATE;
    REVOCATION_REASON = "Revocation Reason", 0x42_0081, V1_0, Server, STRUCTURE;
    LEASE_TIME = "Lease Time", 0x42_0049, V1_0, Server, Form::Scalar(Type::Interval);
    FRESH = "Fresh", 0x42_00a8, V1_1, Server, BOOLEAN;
    RANDOM_NUMBER_GENERATOR = "Random Number Generator", 0x42_00de, V1_3, Server, STRUCTURE;
    ALWAYS_SENSITIVE = "Always Sensitive", 0x42_0121, V1_4, Server, BOOLEAN;
    NEVER_EXTRACTABLE = "Never Extractable", 0x42_0123, V1_4, Server, BOOLEAN;
    SHORT_IDENTIFIER = "Short Unique Identifier", 0x42_0136, V2_0, Server, Form::Scalar(Type::Bytes);
    PROTECTION_STORAGE = "Protection Storage Mask", 0x42_015e, V2_0, Server, INTEGER;
    X509_IDENTIFIER = "X.509 Certificate Identifier", 0x42_00b5, V1_1, Server, STRUCTURE;
    X509_ISSUER = "X.509 Certificate Issuer", 0x42_00b6, V1_1, Server, STRUCTURE;
    X509_SUBJECT = "X.509 Certificate Subject", 0x42_00b7, V1_1, Server, STRUCTURE;

    ALGORITHM = "Cryptographic Algorithm", 0x42_0028, V1_0, Creation, ENUMERATION;
    LENGTH = "Cryptographic Length", 0x42_002a, V1_0, Creation, INTEGER;
    DOMAIN_PARAMETERS = "Cryptographic Domain Parameters", 0x42_0029, V1_0, Creation, STRUCTURE;
    USAGE_MASK = "Cryptographic Usage Mask", 0x42_002c, V1_0, Creation, INTEGER;
    USAGE_LIMITS = "Usage Limits", 0x42_0095, V1_0, Creation,
        Form::Fields(&[(Tag::USAGE_LIMITS_TOTAL, Type::LongInteger), (Tag::USAGE_LIMITS_UNIT, Type::Enumeration)]);
    KEY_FORMAT_TYPE = "Key Format Type", 0x42_0042, V2_0, Creation, ENUMERATION;
    CERTIFICATE_TYPE = "Certificate Type", 0x42_001d, V1_0, Creation, ENUMERATION;
    CERTIFICATE_LENGTH = "Certificate Length", 0x42_00ad, V1_1, Creation, INTEGER;
    ORIGINAL_CREATION_DATE = "Original Creation Date", 0x42_00bc, V1_2, Creation, DATE;
    SENSITIVE = "Sensitive", 0x42_0120, V1_4, Creation, BOOLEAN;
    EXTRACTABLE = "Extractable", 0x42_0122, V1_4, Creation, BOOLEAN;

    ACTIVATION_DATE = "Activation Date", 0x42_0001, V1_0, Lifecycle, DATE;
    PROCESS_START_DATE = "Process Start Date", 0x42_0067, V1_0, Lifecycle, DATE;
    PROTECT_STOP_DATE = "Protect Stop Date", 0x42_0068, V1_0, Lifecycle, DATE;
    DEACTIVATION_DATE = "Deactivation Date", 0x42_002f, V1_0, Lifecycle, DATE;

    OPERATION_POLICY_NAME = "Operation Policy Name", 0x42_005d, V1_0, Single, TEXT;
    CONTACT_INFORMATION = "Contact Information", 0x42_0022, V1_0, Single, TEXT;
    DESCRIPTION = "Description", 0x42_00fc, V1_4, Single, TEXT;
    COMMENT = "Comment", 0x42_00fd, V1_4, Single, TEXT;

    NAME = "Name", 0x42_0053, V1_0, Multiple,
        Form::Fields(&[(Tag::NAME_VALUE, Type::Text), (Tag::NAME_TYPE, Type::Enumeration)]);
    ALTERNATIVE_NAME = "Alternative Name", 0x42_00bf, V1_2, Multiple,
        Form::Fields(&[(Tag::ALTERNATIVE_NAME_VALUE, Type::Text), (Tag::ALTERNATIVE_NAME_TYPE, Type::Enumeration)]);
    OBJECT_GROUP = "Object Group", 0x42_0056, V1_0, Multiple, TEXT;
    APPLICATION_INFORMATION = "Application Specific Information", 0x42_0004, V1_0, Multiple,
        Form::Fields(&[(Tag::APPLICATION_NAMESPACE, Type::Text), (Tag::APPLICATION_DATA, Type::Text)]);
    PARAMETERS = "Cryptographic Parameters", 0x42_002b, V1_0, Multiple, STRUCTURE;
    LINK = "Link", 0x42_004a, V1_0, Multiple,
        Form::Fields(&[(Tag::LINK_TYPE, Type::Enumeration), (Tag::LINKED_OBJECT_IDENTIFIER, Type::Text)]);
}

/// Returns the access to an attribute that a client wants to set to `value`.
pub(crate) fn check(name: &str, value: &Value) -> Result<Access> {
    let invalid = |problem| Failure::invalid_field(format!("attribute {} {problem}", quoted(name)));
    let rule = rule(name).ok_or_else(|| invalid("is not supported: custom names start with x-"))?;
    let has = |fields: &Structure, (tag, kind): &(Tag, Type)| {
        fields.required::<&Value>(*tag).is_ok_and(|field| field.kind() == *kind)
    };
    let fits = match (rule.form, value) {
        (Form::Any, _) => true,
        (Form::Scalar(kind), _) => value.kind() == kind,
        (Form::Fields(wanted), Value::Structure(fields)) => wanted.iter().all(|it| has(fields, it)),
        (Form::Fields(_), _) => false,
    };
    // Any other policy would promise access rules that nothing enforces.
    if name == OPERATION_POLICY_NAME && *value != Value::from(DEFAULT_POLICY) {
        return Err(Failure::invalid_field("the only operation policy is \"default\""));
    }
    if fits { Ok(rule.access) } else { Err(invalid("has the wrong type, or lacks a field")) }
}
