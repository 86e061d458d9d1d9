//! PKCS#11 URIs (RFC 7512), and the cluster that each selects.

use std::fmt;
use std::path::PathBuf;

use casemate_crypto::Secret;
use casemate_device_key::{KeyUri, Token, UriError};
use casemate_sdk::ObjectClass;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};

use crate::error::{Error, Result};

/// Where a PIN is.
pub(crate) enum PinSource {
    Value(Secret),
    File(PathBuf),
}

/// A URI that names one key. It displays without its PIN.
pub(crate) struct Uri {
    /// The attributes that have no field here.
    pub(crate) key: KeyUri,
    pub(crate) class: ObjectClass,
    pub(crate) pin: Option<PinSource>,
    serial: Option<String>,
}

impl Uri {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        let (scheme, attributes) = text.trim().split_once(':').ok_or(UriError::Scheme)?;
        let (path, query) = attributes.split_once('?').unwrap_or((attributes, ""));
        let (mut class, mut pin, mut serial) = (ObjectClass::PrivateKey, None, None);
        let mut others = Vec::new();

        // libp11's documentation has the PIN in the path, and the RFC has it in the query.
        for attribute in path.split(';').chain(query.split(['&', ';'])) {
            let (name, value) = attribute.split_once('=').unwrap_or_default();
            let decoded = || percent_decode_str(value).decode_utf8_lossy().into_owned();
            match (name, value) {
                ("type", "private") => class = ObjectClass::PrivateKey,
                ("type", "public") => class = ObjectClass::PublicKey,
                ("type", _) => return Err(Error::unsupported("an object that is no key pair")),
                ("serial", _) => serial = Some(decoded()).filter(|it| !it.is_empty()),
                ("pin-value", _) => {
                    // A growing buffer would leave copies of the PIN.
                    let mut bytes = Vec::with_capacity(value.len());
                    bytes.extend(percent_decode_str(value));
                    pin = Some(PinSource::Value(Secret::from_vec(bytes)));
                }
                ("pin-source", _) => {
                    pin = Some(PinSource::File(decoded().trim_start_matches("file:").into()));
                }
                ("module-name" | "module-path", _) => {}
                _ => others.push(attribute),
            }
        }

        Ok(Self { key: format!("{scheme}:{}", others.join(";")).parse()?, class, pin, serial })
    }

    /// The URI of a private key, as `casemate key generate-file` writes it.
    pub(crate) fn write(token: &Token, label: &[u8], id: &[u8]) -> String {
        let attribute = |(name, value): (&str, &[u8])| {
            (!value.is_empty())
                .then(|| format!("{name}={}", percent_encode(value, NON_ALPHANUMERIC)))
        };
        let attributes = [
            ("token", token.token.as_bytes()),
            ("serial", token.serial.as_bytes()),
            ("type", b"private"),
            ("object", label),
            ("id", id),
        ];
        format!("pkcs11:{}", Vec::from_iter(attributes.into_iter().filter_map(attribute)).join(";"))
    }

    /// Chooses one token, so that a password goes to only one cluster.
    ///
    /// The serial number is the cluster's id, so it counts for more than the label, which each client configures. A
    /// client that accepts any cluster under its CA has no serial number, and goes by the label.
    pub(crate) fn choose(&self, tokens: &[Token]) -> Option<usize> {
        let rank = |token: &Token| {
            let is_selected = self.key.selects(token);
            match &self.serial {
                Some(serial) if *serial == token.serial => Some(u8::from(!is_selected)),
                Some(_) if !token.serial.is_empty() => None,
                _ => is_selected.then_some(2),
            }
        };
        let ranked = tokens.iter().enumerate().filter_map(|(at, token)| Some((rank(token)?, at)));
        ranked.min().map(|(_, at)| at)
    }
}

impl fmt::Display for Uri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key.as_str().trim_end_matches(';'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(label: &str, serial: &str) -> Token {
        Token { token: label.into(), serial: serial.into(), ..Token::default() }
    }

    #[test]
    fn a_pin_is_read_from_the_path_or_the_query_and_is_never_shown() {
        for text in ["pkcs11:object=a;pin-value=app:b%3B", "pkcs11:object=a?pin-value=app:b%3B"] {
            let uri = Uri::parse(text).unwrap();
            assert_eq!(uri.to_string(), "pkcs11:object=a");
            assert!(matches!(uri.pin, Some(PinSource::Value(it)) if it.expose() == b"app:b;"));
        }

        let uri = Uri::parse("pkcs11:id=%01?module-name=x&pin-source=file:/run/pin").unwrap();
        assert!(matches!(uri.pin, Some(PinSource::File(it)) if it == *"/run/pin"));
    }

    #[test]
    fn a_uri_must_name_a_key_pair() {
        for text in
            ["www", "file:object=a", "pkcs11:", "pkcs11:object=a;type=cert", "pkcs11:id=1;x=y"]
        {
            assert!(Uri::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_written_uri_names_its_key_and_token() {
        let tokens = [token("first", "1"), token("a; b", "2")];
        let uri = Uri::parse(&Uri::write(&tokens[1], "ü=?%".as_bytes(), &[0, 255])).unwrap();

        assert_eq!(uri.choose(&tokens), Some(1));
        assert_eq!(uri.key.label.as_deref(), Some("ü=?%".as_bytes()));
        assert_eq!(uri.key.id, Some(vec![0, 255]));
    }

    #[test]
    fn the_serial_number_decides_where_both_sides_know_it() {
        let tokens = [token("a", "1"), token("b", "2"), token("c", "2"), token("any", "")];
        for (attributes, expected) in [
            ("", Some(0)),
            ("token=b", Some(1)),
            ("token=c;serial=2", Some(2)),
            ("token=a;serial=2", Some(1)),
            ("token=a;serial=3", None),
            ("token=any;serial=3", Some(3)),
            ("token=d", None),
        ] {
            let uri = Uri::parse(&format!("pkcs11:object=www;{attributes}")).unwrap();
            assert_eq!(uri.choose(&tokens), expected, "{attributes}");
        }
    }
}
