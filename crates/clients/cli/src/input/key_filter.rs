//! Attributes and key filters, written as the CloudHSM CLI takes them.

use casemate_sdk::{AttributeType, Attributes, KeyType, ValueForm};

use super::names::{self, curve, ml_dsa_set};
use crate::error::{Result, failed, usage};

const HEXADECIMAL: &str = "pairs of hexadecimal digits, such as 0x01ab";

/// Decodes hexadecimal digits, with or without `0x`.
pub(crate) fn hex_bytes(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix("0x").unwrap_or(text)).ok()
}

/// An integer in the form of PKCS#11: big-endian, without leading zeros.
pub(crate) fn big_integer(number: u64) -> Vec<u8> {
    number.to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect()
}

/// Parses a decimal number, or a hexadecimal one after `0x`.
fn integer(text: &str) -> Option<u64> {
    text.strip_prefix("0x")
        .map_or_else(|| text.parse(), |hex| u64::from_str_radix(hex, 16))
        .ok()
}

/// Adds `NAME=VALUE` to `attributes`.
pub(crate) fn with_attribute(attributes: Attributes, text: &str) -> Result<Attributes> {
    let (name, value) = text.split_once('=').ok_or_else(|| {
        usage(format!("{text} is not NAME=VALUE"))
            .with_hint("write attributes as in sign=true extractable=false")
    })?;
    let known = match name {
        "curve" => {
            return Ok(attributes.with_bytes(AttributeType::EcParams, curve(value)?.ec_params()));
        }
        "mldsa-algorithm" => {
            let set = ml_dsa_set(value)? as u64;
            return Ok(attributes
                .key_type(KeyType::MlDsa)
                .with_number(AttributeType::ParameterSet, set));
        }
        _ => names::attribute(name)?,
    };
    let invalid = || usage(format!("{value} is not a valid value for {name}"));
    let separator = if value.contains('=') { ", and separate attributes with spaces" } else { "" };
    let expected = |form: &str| invalid().with_hint(format!("use {form}{separator}"));
    Ok(match known.row().form {
        ValueForm::Flag => {
            attributes.with_flag(known, names::flag(value).map_err(|it| expected(&it))?)
        }
        ValueForm::Number => {
            attributes.with_number(known, names::number(known, value).map_err(|it| expected(&it))?)
        }
        ValueForm::Text => attributes.with_bytes(known, value),
        ValueForm::BigInteger => {
            let bytes = hex_bytes(value).or_else(|| integer(value).map(big_integer));
            attributes.with_bytes(known, bytes.ok_or_else(|| expected(HEXADECIMAL))?)
        }
        ValueForm::Date if value.len() == 8 && value.bytes().all(|it| it.is_ascii_digit()) => {
            attributes.with_bytes(known, value)
        }
        ValueForm::Bytes | ValueForm::Date => {
            attributes.with_bytes(known, hex_bytes(value).ok_or_else(|| expected(HEXADECIMAL))?)
        }
        ValueForm::Template | ValueForm::Mechanisms => {
            return Err(invalid().with_hint("set this attribute through PKCS#11 or the SDK"));
        }
    })
}

/// A key reference as it is printed, which is also a token object's `CKA_UNIQUE_ID`.
pub(crate) fn format_reference(reference: u64) -> String {
    format!("0x{reference:016x}")
}

/// Parses the terms of a filter, all of which must match.
pub(crate) fn parse(terms: &[String]) -> Result<Attributes> {
    let mut filter = Attributes::new();
    for term in terms {
        let parsed = if let Some(attribute) = term.strip_prefix("attr.") {
            with_attribute(Attributes::new(), attribute)?
        } else {
            let text = term.strip_prefix("key-reference=").ok_or_else(|| {
                usage(format!("{term} is not attr.NAME=VALUE or key-reference=0x…"))
                    .with_hint("to select a key by its label, use attr.label=LABEL")
            })?;
            let number =
                integer(text).ok_or_else(|| usage(format!("{text} is not a key reference")))?;
            Attributes::new().with_bytes(AttributeType::UniqueId, format_reference(number))
        };
        for (number, value) in parsed.iter() {
            if filter.iter().any(|earlier| earlier.0 == number && earlier.1 != value) {
                return Err(usage(format!("{term} contradicts an earlier term of the filter")));
            }
            filter.push_encoded(number, value.to_vec());
        }
    }
    Ok(filter)
}

/// Requires that a filter matched a single key.
pub(crate) fn only<T>(mut matches: Vec<T>) -> Result<T> {
    if matches.len() > 1 {
        return Err(failed(format!(
            "Key selection criteria matched {} keys. Refine selection criteria to select a single key.",
            matches.len()
        )).with_hint("add a term such as attr.class=private-key, or use the key-reference that `casemate key list` shows"));
    }
    matches.pop().ok_or_else(|| {
        failed("Key selection criteria matched no key.")
            .with_hint("`casemate key list` shows the keys that this user can see")
    })
}

/// The printed reference of a token object.
pub(crate) fn reference(object: &casemate_sdk::Object) -> String {
    format_reference(object.reference().unwrap_or_default())
}

/// Finds the single token key that matches.
pub(crate) fn select(
    client: &casemate_sdk::Client,
    filter: Attributes,
) -> Result<casemate_sdk::Object> {
    only(client.find(filter)?)
}

#[cfg(test)]
mod tests {
    use casemate_sdk::ATTRIBUTES;

    use super::*;

    fn parsed(terms: &[&str]) -> Result<Vec<u8>> {
        Ok(parse(&Vec::from_iter(terms.iter().map(ToString::to_string)))?.to_bytes())
    }

    #[test]
    fn equivalent_terms_parse_alike() {
        for (one, other) in [
            ("key-reference=255", "key-reference=0xFf"),
            ("attr.curve=secp256r1", "attr.curve=prime256v1"),
            ("attr.public-exponent=65537", "attr.public-exponent=0x010001"),
            ("attr.id=0a", "attr.id=0x0A"),
        ] {
            assert_eq!(parsed(&[one]).unwrap(), parsed(&[other, one]).unwrap());
        }
        assert!(parsed(&["attr.label=a", "attr.label=b"]).unwrap_err().is_usage());
    }

    #[test]
    fn every_value_of_every_attribute_is_parsed_or_a_usage_error() {
        let values = ["", "=", "0x", "0x1", "-1", "true", "é", "\0", "18446744073709551616", "aes"];
        for name in ATTRIBUTES.iter().map(|row| row.name).chain(["curve", "mldsa-algorithm", ""]) {
            for value in values {
                let outcome = parsed(&[&format!("attr.{name}={value}")]);
                assert!(outcome.map_or_else(|error| error.is_usage(), |it| !it.is_empty()));
            }
        }
    }
}
