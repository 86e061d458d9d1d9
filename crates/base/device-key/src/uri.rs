//! PKCS#11 URIs (RFC 7512) that name one key.

use std::collections::BTreeMap;
use std::str::FromStr;

const SCHEME: &str = "pkcs11:";

/// Why a text does not name a key. No message quotes a value, because that could be a PIN.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UriError {
    /// It has another scheme.
    #[error("a PKCS#11 URI starts with `pkcs11:`, as in `pkcs11:token=LABEL;object=LABEL`")]
    Scheme,
    /// A part has no `=`, or no name.
    #[error("each attribute of a PKCS#11 URI has the form `name=value`; write `;` as `%3B`")]
    Syntax,
    /// An attribute that the RFC does not define in its place.
    #[error("the PKCS#11 URI has the unknown attribute `{0}`")]
    Unknown(String),
    /// An attribute occurs twice.
    #[error("the PKCS#11 URI repeats the attribute `{0}`")]
    Repeated(String),
    /// A value is malformed.
    #[error("the PKCS#11 URI's attribute `{name}` must be {expected}")]
    Value {
        /// The attribute.
        name: String,
        /// What it may hold.
        expected: &'static str,
    },
    /// It has `pin-value` or `pin-source`.
    #[error("the PKCS#11 URI must not carry the PIN: give a PIN file instead")]
    Pin,
    /// It has `module-name` or `module-path`.
    #[error("the PKCS#11 URI must not name the library: give the module separately")]
    Module,
    /// It would match every key of a token.
    #[error("the PKCS#11 URI must name the key by `object` or `id`")]
    NoKey,
}

/// The classes of objects that can decrypt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyClass {
    /// `type=secret-key`.
    Secret,
    /// `type=private`.
    Private,
}

/// A token, with its slot and library, as the library describes it.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "each field is the attribute of RFC 7512 with that name")]
pub struct Token {
    pub token: String,
    pub manufacturer: String,
    pub model: String,
    pub serial: String,
    pub slot_id: String,
    pub slot_description: String,
    pub slot_manufacturer: String,
    pub library_manufacturer: String,
    pub library_description: String,
    pub library_version: String,
}

impl Token {
    fn attribute(&self, name: &str) -> Option<&str> {
        Some(match name {
            "token" => &self.token,
            "manufacturer" => &self.manufacturer,
            "model" => &self.model,
            "serial" => &self.serial,
            "slot-id" => &self.slot_id,
            "slot-description" => &self.slot_description,
            "slot-manufacturer" => &self.slot_manufacturer,
            "library-manufacturer" => &self.library_manufacturer,
            "library-description" => &self.library_description,
            "library-version" => &self.library_version,
            _ => return None,
        })
    }

    /// Describes the token by what stays the same in another slot or under a newer library.
    #[must_use]
    pub fn identity(&self) -> String {
        let text = |field: &str| String::from_utf8_lossy(unpadded(field.as_bytes())).into_owned();
        format!("{:?} (serial {:?})", text(&self.token), text(&self.serial))
    }
}

/// Libraries pad with blanks or, against the standard, with zeros, which tools copy into URIs.
fn unpadded(mut field: &[u8]) -> &[u8] {
    while let [rest @ .., b' ' | 0] = field {
        field = rest;
    }
    field
}

/// A URI that names a secret or private key by its label, its id or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyUri {
    text: String,
    token: BTreeMap<String, Vec<u8>>,
    /// `CKA_LABEL`.
    pub label: Option<Vec<u8>>,
    /// `CKA_ID`.
    pub id: Option<Vec<u8>>,
    /// `CKA_CLASS`.
    pub class: Option<KeyClass>,
}

impl KeyUri {
    /// Returns the URI as it was written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether every attribute of the token, its slot and its library matches.
    #[must_use]
    pub fn selects(&self, token: &Token) -> bool {
        self.token.iter().all(|(name, wanted)| {
            token.attribute(name).is_some_and(|it| unpadded(it.as_bytes()) == unpadded(wanted))
        })
    }
}

impl FromStr for KeyUri {
    type Err = UriError;

    fn from_str(text: &str) -> Result<Self, UriError> {
        let text = text.trim();
        let (scheme, rest) = text.split_at_checked(SCHEME.len()).ok_or(UriError::Scheme)?;
        if !scheme.eq_ignore_ascii_case(SCHEME) {
            return Err(UriError::Scheme);
        }
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        if let Some(attribute) = query.split('&').find(|part| !part.is_empty()) {
            return Err(UriError::Unknown(split(attribute)?.0));
        }
        let mut attributes = BTreeMap::new();
        for attribute in path.split(';').filter(|part| !part.is_empty()) {
            let (name, value) = split(attribute)?;
            let value = normalize(&name, value)?;
            if attributes.insert(name.clone(), value).is_some() {
                return Err(UriError::Repeated(name));
            }
        }
        let class = match attributes.remove("type").as_deref() {
            None => None,
            Some(b"secret-key") => Some(KeyClass::Secret),
            Some(b"private") => Some(KeyClass::Private),
            Some(_) => return Err(invalid("type", "`secret-key` or `private`")),
        };
        let (label, id) = (attributes.remove("object"), attributes.remove("id"));
        if let Some(name) = attributes.keys().find(|it| Token::default().attribute(it).is_none()) {
            return Err(UriError::Unknown(name.clone()));
        }
        if label.is_none() && id.is_none() {
            return Err(UriError::NoKey);
        }
        Ok(Self { text: text.to_owned(), token: attributes, label, id, class })
    }
}

fn invalid(name: &str, expected: &'static str) -> UriError {
    UriError::Value { name: name.to_owned(), expected }
}

/// Returns an attribute's name in lower case, and its value as written.
fn split(attribute: &str) -> Result<(String, &str), UriError> {
    let (name, value) = attribute.split_once('=').ok_or(UriError::Syntax)?;
    let name = name.trim().to_ascii_lowercase();
    if name.is_empty() || !name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    {
        return Err(UriError::Syntax);
    }
    match name.as_str() {
        "pin-value" | "pin-source" => Err(UriError::Pin),
        "module-name" | "module-path" => Err(UriError::Module),
        _ => Ok((name, value)),
    }
}

/// Decodes a value, and writes numbers as [`Token`] has them.
fn normalize(name: &str, value: &str) -> Result<Vec<u8>, UriError> {
    match name {
        "slot-id" => {
            let id = value.parse::<u64>().map_err(|_error| invalid(name, "a decimal number"))?;
            Ok(id.to_string().into_bytes())
        }
        "library-version" => {
            let (major, minor) = value.split_once('.').unwrap_or((value, "0"));
            let version = major.parse::<u8>().ok().zip(minor.parse::<u8>().ok());
            let (major, minor) = version.ok_or_else(|| invalid(name, "MAJOR or MAJOR.MINOR"))?;
            Ok(format!("{major}.{minor}").into_bytes())
        }
        _ => percent_decode(value).ok_or_else(|| invalid(name, "percent-encoded: `%` is `%25`")),
    }
}

fn percent_decode(value: &str) -> Option<Vec<u8>> {
    let mut parts = value.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.as_bytes().split_at_checked(2)?;
        bytes.extend(hex::decode(digits).ok()?);
        bytes.extend(rest);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<KeyUri, UriError> {
        text.parse()
    }

    #[test]
    fn a_key_is_named_by_label_id_and_class() {
        let uri = parse(" PKCS11:object=cl%C3%a9 1%3B;id=%00%FFa;type=private;\n").unwrap();
        assert_eq!(uri.label.as_deref(), Some("clé 1;".as_bytes()));
        assert_eq!((uri.id, uri.class), (Some(vec![0, 0xff, b'a']), Some(KeyClass::Private)));
    }

    #[test]
    fn every_attribute_of_a_token_must_match() {
        let token = Token {
            token: "root".into(),
            model: "SW   TPM\0\0".into(),
            slot_id: "7".into(),
            library_version: "2.0".into(),
            ..Token::default()
        };
        let selects = |part: &str| parse(&format!("pkcs11:id=1;{part}")).unwrap().selects(&token);
        for part in ["", "token=root;slot-id=07", "model=SW%20%20%20TPM%00", "library-version=2"] {
            assert!(selects(part), "{part}");
        }
        for part in ["token=roo", "token=", "token=root;slot-id=8", "library-version=2.1"] {
            assert!(!selects(part), "{part}");
        }
    }

    #[test]
    fn nothing_in_a_uri_is_ignored_and_no_error_quotes_a_pin() {
        for (text, cause) in [
            ("sealing", "starts with `pkcs11:`"),
            ("pkcs11:token=a", "by `object` or `id`"),
            ("pkcs11:object=a;4711", "`name=value`"),
            ("pkcs11:object=a;label=4711", "unknown attribute `label`"),
            ("pkcs11:object=a?token=4711", "unknown attribute `token`"),
            ("pkcs11:object=a;Object=a", "repeats the attribute `object`"),
            ("pkcs11:object=100%", "`object` must be percent-encoded"),
            ("pkcs11:id=%4g", "`id` must be percent-encoded"),
            ("pkcs11:id=1;type=public", "`secret-key` or `private`"),
            ("pkcs11:id=1;slot-id=0x1", "a decimal number"),
            ("pkcs11:id=1?pin-value=4711", "must not carry the PIN"),
            ("pkcs11:id=1;pin-value=4711", "must not carry the PIN"),
            ("pkcs11:id=1?module-path=/a.so", "must not name the library"),
        ] {
            let message = parse(text).unwrap_err().to_string();
            assert!(message.contains(cause) && !message.contains("4711"), "{text}: {message}");
        }
    }
}
