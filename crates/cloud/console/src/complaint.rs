//! Turns an API's rejection into the words of the form, and finds the field that it concerns.

use casemate_aws_wire::Error;

/// A form's field, with the names that the APIs have for its value.
struct Field {
    name: &'static str,
    /// What a sentence calls the field.
    label: &'static str,
    /// The members of requests that carry the value.
    members: &'static [&'static str],
}

const fn field(name: &'static str, label: &'static str, members: &'static [&'static str]) -> Field {
    Field { name, label, members }
}

/// Where several fields share a member or a label, the first that the request has is meant.
const FIELDS: &[Field] = &[
    field("alias", "alias", &["AliasName"]),
    field("arn", "ARN", &[]),
    field("certificate", "certificate", &["SignedCert"]),
    field("cluster", "cluster", &["CloudHsmClusterId"]),
    field("context", "encryption context", &["EncryptionContext", "EncryptionContextSubset"]),
    field("days", "number of days", &["PendingWindowInDays", "RotationPeriodInDays"]),
    field("description", "description", &["Description"]),
    field("endpoint", "endpoint", &["XksProxyUriEndpoint"]),
    field("expiry", "expiry", &["ValidTo"]),
    field("from", "start time", &[]),
    field("grantee", "grantee", &["GranteePrincipal"]),
    field("key", "key or alias", &["Key"]),
    field("kmsuser_password", "password", &["KeyStorePassword"]),
    field("message", "text", &["Message", "Plaintext"]),
    field("tag_key", "tag name", &["TagKey", "Tag", "Key"]),
    field("tag_value", "tag value", &["TagValue", "Value"]),
    field("name", "name", &["CustomKeyStoreName", "Name", "UserName", "Tag", "Value"]),
    field("output", "Base64 value", &["CiphertextBlob", "Signature", "Mac"]),
    field("path", "path", &["XksProxyUriPath"]),
    field("policy", "policy", &["Policy"]),
    field("proxy_secret", "credential", &["XksProxyAuthenticationCredential"]),
    field("q", "search", &["Query", "Text"]),
    field("store", "key store", &["CustomKeyStoreId"]),
    field("trust_anchor", "CA certificate", &["TrustAnchor", "TrustAnchorCertificate"]),
    field("until", "end time", &[]),
    field("wrapped", "wrapped material", &["EncryptedKeyMaterial"]),
    field("xks_key_id", "external key ID", &["XksKeyId"]),
];

/// The fields whose length the APIs count in bytes.
const BINARY: [&str; 4] = ["context", "message", "output", "wrapped"];

/// The messages that need more than other names: a part of the API's text, the field and our text.
const REWORDED: &[(&str, &str, &str)] = &[
    ("An alias with the name", "alias", "This alias already exists."),
    ("Tags beginning with aws:", "tag_key", "A tag name must not begin with aws:."),
    ("cannot encrypt data larger", "message", ""),
    ("does not refer to a valid principal", "grantee", "The grantee is no known principal."),
    ("This is not the cluster's trust anchor", "trust_anchor", "This is not the cluster's CA."),
    (
        "XksKeyId and the Origin",
        "xks_key_id",
        "A key in an external key store needs an external key ID, and no other key can have one.",
    ),
    (
        "CustomKeyStoreId and the Origin",
        "store",
        "Choose the external key store that has this external key.",
    ),
    (
        "does not match the ImportType",
        "wrapped",
        "This is not the material that you chose to import. New material must differ from all \
         that the key has had.",
    ),
];

/// A rejection as a page shows it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Complaint {
    /// The name of the field at which to show the message.
    pub(crate) field: Option<&'static str>,
    pub(crate) message: String,
}

/// Words the `constraint` of a `ValidationException`, such as "have length less than or equal to 8".
fn violation(field: Option<&Field>, constraint: &str) -> String {
    let is_binary = field.is_some_and(|it| BINARY.contains(&it.name));
    let unit = if is_binary { "bytes" } else { "characters" };
    let (rule, bound) = constraint.split_once(" than or equal to ").unwrap_or((constraint, ""));

    let predicate = match rule {
        "have length less" => format!("is too long. The limit is {bound} {unit}"),
        "have length greater" if bound == "1" => "is missing".into(),
        "have length greater" => format!("is too short. It needs {bound} {unit}"),
        "have value less" => format!("must be at most {bound}"),
        "have value greater" => format!("must be at least {bound}"),
        "not be null" => "is missing".into(),
        _ if rule.starts_with("satisfy regular expression") => {
            "has a character or a form that is not allowed".into()
        }
        _ if rule.starts_with("satisfy enum") => "is not one of the choices".into(),
        _ => format!("must {constraint}"),
    };
    format!("The {} {predicate}.", field.map_or("value", |it| it.label))
}

/// Replaces the members that `message` names with their labels, and returns the first one's field.
fn relabeled(message: &str, fields: &[&Field]) -> Complaint {
    let mut first = None;
    let mut text = String::new();
    for piece in message.split_inclusive([' ', '.', ',']) {
        let word = piece.trim_end_matches([' ', '.', ',']);
        // A single capitalized word, such as "Key", is ordinary language.
        let is_compound = word.chars().skip(1).any(char::is_uppercase);
        match fields.iter().find(|it| is_compound && it.members.contains(&word)) {
            Some(found) => {
                first = first.or(Some(found.name));
                let article = if text.is_empty() { "The" } else { "the" };
                text += &piece.replace(word, &format!("{article} {}", found.label));
            }
            None => text += piece,
        }
    }

    // Of two labels at one place, such as "key store" and "key", the longer is meant.
    let place = |it: &&Field| Some((text.find(it.label)?, usize::MAX - it.label.len(), it.name));
    let mentioned = fields.iter().filter_map(place).min().map(|(.., name)| name);
    Complaint { field: first.or(mentioned), message: text }
}

impl Complaint {
    /// `is_sent` tells whether the request has the field with this name.
    pub(crate) fn new(error: &Error, is_sent: impl Fn(&str) -> bool) -> Self {
        let message = &error.message;
        if crate::response::status_of(error) == 403 || error.status >= 500 {
            return Self { field: None, message: message.clone() };
        }

        let fields = Vec::from_iter(FIELDS.iter().filter(|it| is_sent(it.name)));
        if let Some((head, constraint)) =
            message.rsplit_once("' failed to satisfy constraint: Member must ")
        {
            let member = head.rsplit(['\'', '.']).next().unwrap_or_default();
            let carries = |it: &&Field| it.members.iter().any(|it| it.eq_ignore_ascii_case(member));
            let field = fields.into_iter().find(carries);
            return Self { field: field.map(|it| it.name), message: violation(field, constraint) };
        }

        match REWORDED.iter().find(|(part, ..)| message.contains(part)) {
            Some(&(_, field, "")) => Self { field: Some(field), message: message.clone() },
            Some(&(_, field, text)) => Self { field: Some(field), message: text.into() },
            None => relabeled(message, &fields),
        }
    }
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::{Error, validate};

    use super::{Complaint, FIELDS};

    #[test]
    fn every_violation_of_every_member_is_shown_at_its_field_in_its_words() {
        for (field, member) in FIELDS.iter().flat_map(|it| it.members.iter().map(move |m| (it, m)))
        {
            let path = format!("tags.1.member.{member}");
            let errors = [
                validate::length(member, 9, 1..=8),
                validate::length(&path, 0, 7..=8),
                validate::range(member, 0, 7..=30).map(drop),
                validate::pattern(&path, false, "^[a-z]+$"),
                validate::present(member, None),
            ];

            for error in errors.map(Result::unwrap_err) {
                let Complaint { field: name, message } =
                    Complaint::new(&error, |it| it == field.name);
                assert_eq!(name, Some(field.name));
                assert!(message.starts_with(&format!("The {} ", field.label)), "{message}");
                assert!(!message.contains(['[', '\'']) && !message.contains("Member"), "{message}");
            }
        }
    }

    #[test]
    fn a_member_in_a_sentence_becomes_its_label() {
        let complain = |text: &str| Complaint::new(&Error::validation(text), |_| true);

        let message = "The expiry must be near the external key ID.".into();
        assert_eq!(
            complain("ValidTo must be near XksKeyId."),
            Complaint { field: Some("expiry"), message }
        );
        assert_eq!(
            complain("Line 2 of the encryption context repeats a name.").field,
            Some("context")
        );
        assert_eq!(complain("Key material is pending.").message, "Key material is pending.");
    }
}
