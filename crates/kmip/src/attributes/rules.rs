//! The table of attributes: their form, and who may set them (KMIP 1.4 §3).

use crate::error::{Failure, Result, quoted};
use crate::ttlv::{Structure, Tag, Type, Value};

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
    /// The minor version that introduced the attribute.
    pub(crate) since: i32,
    pub(crate) access: Access,
    form: Form,
}

macro_rules! attributes {
    ($($constant:ident = $name:literal, $since:literal, $access:ident, $form:expr;)*) => {
        $(pub(crate) const $constant: &str = $name;)*

        /// Returns `None` for an attribute that this server does not support.
        pub(crate) fn rule(name: &str) -> Option<Rule> {
            match name {
                $($constant => Some(Rule { since: $since, access: Access::$access, form: $form }),)*
                _ if name.starts_with("x-") => {
                    Some(Rule { since: 0, access: Access::Multiple, form: Form::Any })
                }
                _ => None,
            }
        }
    };
}

const BOOLEAN: Form = Form::Scalar(Type::Boolean);
const DATE: Form = Form::Scalar(Type::Date);
const ENUMERATION: Form = Form::Scalar(Type::Enumeration);
const INTEGER: Form = Form::Scalar(Type::Integer);
const TEXT: Form = Form::Scalar(Type::Text);
const STRUCTURE: Form = Form::Fields(&[]);

attributes! {
    UNIQUE_IDENTIFIER = "Unique Identifier", 0, Server, TEXT;
    OBJECT_TYPE = "Object Type", 0, Server, ENUMERATION;
    DIGEST = "Digest", 0, Server, STRUCTURE;
    STATE = "State", 0, Server, ENUMERATION;
    INITIAL_DATE = "Initial Date", 0, Server, DATE;
    LAST_CHANGE_DATE = "Last Change Date", 0, Server, DATE;
    COMPROMISE_DATE = "Compromise Date", 0, Server, DATE;
    COMPROMISE_OCCURRENCE_DATE = "Compromise Occurrence Date", 0, Server, DATE;
    REVOCATION_REASON = "Revocation Reason", 0, Server, STRUCTURE;
    LEASE_TIME = "Lease Time", 0, Server, Form::Scalar(Type::Interval);
    FRESH = "Fresh", 1, Server, BOOLEAN;
    RANDOM_NUMBER_GENERATOR = "Random Number Generator", 3, Server, STRUCTURE;
    ALWAYS_SENSITIVE = "Always Sensitive", 4, Server, BOOLEAN;
    NEVER_EXTRACTABLE = "Never Extractable", 4, Server, BOOLEAN;

    ALGORITHM = "Cryptographic Algorithm", 0, Creation, ENUMERATION;
    LENGTH = "Cryptographic Length", 0, Creation, INTEGER;
    DOMAIN_PARAMETERS = "Cryptographic Domain Parameters", 0, Creation, STRUCTURE;
    USAGE_MASK = "Cryptographic Usage Mask", 0, Creation, INTEGER;
    USAGE_LIMITS = "Usage Limits", 0, Creation,
        Form::Fields(&[(Tag::USAGE_LIMITS_TOTAL, Type::LongInteger), (Tag::USAGE_LIMITS_UNIT, Type::Enumeration)]);
    OPERATION_POLICY_NAME = "Operation Policy Name", 0, Creation, TEXT;
    ORIGINAL_CREATION_DATE = "Original Creation Date", 2, Creation, DATE;
    SENSITIVE = "Sensitive", 4, Creation, BOOLEAN;
    EXTRACTABLE = "Extractable", 4, Creation, BOOLEAN;

    ACTIVATION_DATE = "Activation Date", 0, Lifecycle, DATE;
    PROCESS_START_DATE = "Process Start Date", 0, Lifecycle, DATE;
    PROTECT_STOP_DATE = "Protect Stop Date", 0, Lifecycle, DATE;
    DEACTIVATION_DATE = "Deactivation Date", 0, Lifecycle, DATE;

    CONTACT_INFORMATION = "Contact Information", 0, Single, TEXT;
    DESCRIPTION = "Description", 4, Single, TEXT;
    COMMENT = "Comment", 4, Single, TEXT;

    NAME = "Name", 0, Multiple,
        Form::Fields(&[(Tag::NAME_VALUE, Type::Text), (Tag::NAME_TYPE, Type::Enumeration)]);
    ALTERNATIVE_NAME = "Alternative Name", 2, Multiple,
        Form::Fields(&[(Tag::ALTERNATIVE_NAME_VALUE, Type::Text), (Tag::ALTERNATIVE_NAME_TYPE, Type::Enumeration)]);
    OBJECT_GROUP = "Object Group", 0, Multiple, TEXT;
    APPLICATION_INFORMATION = "Application Specific Information", 0, Multiple,
        Form::Fields(&[(Tag::APPLICATION_NAMESPACE, Type::Text), (Tag::APPLICATION_DATA, Type::Text)]);
    PARAMETERS = "Cryptographic Parameters", 0, Multiple, STRUCTURE;
    LINK = "Link", 0, Multiple,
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
    if fits { Ok(rule.access) } else { Err(invalid("has the wrong type, or lacks a field")) }
}
