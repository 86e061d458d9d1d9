//! One line of the file: an entry, a signed head, or where a file begins that has not got the first entries.
//!
//! What is written twice, for people and for the chain, is compared when it is read: a line is right if what was read of it gives the same line.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use casemate_client::audit::Chain;
use casemate_protocol::identity::HsmId;
use casemate_protocol::mechanisms::MECHANISMS;
use casemate_protocol::messages::{AuditEntry, AuditHead, AuditOperation};
use casemate_protocol::{Mechanism, Role};
use serde_json::{Value, json};

use crate::admin::timestamp::rfc3339;

/// One line.
pub(super) enum Line {
    Begins(Chain),
    Entry(AuditEntry),
    Head(AuditHead),
}

impl Line {
    /// Returns the line, without its end.
    pub(super) fn write(&self) -> Value {
        match self {
            Self::Begins(chain) => {
                json!({ "begins": { "behind": chain.number, "sha256": hex::encode(chain.head) } })
            }
            Self::Entry(entry) => write_entry(entry),
            Self::Head(head) => json!({ "head": {
                "number": head.number,
                "sha256": hex::encode(&head.sha256),
                "time_ms": head.time_ms,
                "incarnation": hex::encode(&head.incarnation),
                "certificate": BASE64.encode(&head.certificate),
                "signature": BASE64.encode(&head.signature),
            } }),
        }
    }

    /// Reads a line; none if it is not one.
    pub(super) fn read(text: &str) -> Option<Self> {
        let value: Value = serde_json::from_str(text).ok()?;
        let line = if let Some(head) = value.get("head") {
            Self::Head(AuditHead {
                number: head.get("number")?.as_u64()?,
                sha256: hex::decode(head.get("sha256")?.as_str()?).ok()?,
                time_ms: head.get("time_ms")?.as_u64()?,
                incarnation: hex::decode(head.get("incarnation")?.as_str()?).ok()?,
                certificate: BASE64.decode(head.get("certificate")?.as_str()?).ok()?,
                signature: BASE64.decode(head.get("signature")?.as_str()?).ok()?,
            })
        } else if let Some(begins) = value.get("begins") {
            let head = hex::decode(begins.get("sha256")?.as_str()?).ok()?.try_into().ok()?;
            Self::Begins(Chain { number: begins.get("behind")?.as_u64()?, head })
        } else {
            Self::Entry(read_entry(&value)?)
        };
        (line.write() == value).then_some(line)
    }
}

fn write_entry(entry: &AuditEntry) -> Value {
    let mut line = write_change(entry);
    if entry.is_key_use() {
        line["uses"] = json!(entry.uses);
        line["until"] = json!(rfc3339(entry.until_ms));
        line["until_ms"] = json!(entry.until_ms);
        line["mechanism"] = match (entry.mechanism, Mechanism::from_number(entry.mechanism)) {
            // 0 stands for none. It is also the number of CKM_RSA_PKCS_KEY_PAIR_GEN, which makes keys and uses none.
            (0, _) => json!(""),
            (_, Some(mechanism)) => json!(mechanism.row().name),
            (number, None) => json!(number),
        };
    }
    line
}

fn write_change(entry: &AuditEntry) -> Value {
    let hsm = entry.hsm.as_slice().try_into().map(HsmId::from_bytes);
    let operation = AuditOperation::ALL.iter().find(|(one, _)| one.number() == entry.operation);
    json!({
        "number": entry.number,
        "time": rfc3339(entry.time_ms),
        "time_ms": entry.time_ms,
        "hsm": hsm.map_or_else(|_| String::new(), |hsm| hsm.to_string()),
        "user": entry.user,
        "role": Role::from_number(entry.role).map_or("", Role::name),
        // A newer version may know more of them.
        "operation": operation.map_or_else(|| json!(entry.operation), |(_, name)| json!(name)),
        "target": entry.target,
        "source": entry.source,
        "error_code": entry.error,
    })
}

fn read_entry(value: &Value) -> Option<AuditEntry> {
    let text = |name: &str| value.get(name)?.as_str();
    let number = |name: &str| value.get(name)?.as_u64();
    let role = text("role")?;
    let operation = match value.get("operation")? {
        Value::String(name) => AuditOperation::ALL.iter().find(|(_, one)| one == name)?.0.number(),
        other => u32::try_from(other.as_u64()?).ok()?,
    };
    Some(AuditEntry {
        number: number("number")?,
        time_ms: number("time_ms")?,
        hsm: text("hsm")?.parse::<HsmId>().ok()?.as_bytes().to_vec(),
        user: text("user")?.to_owned(),
        role: Role::ALL.into_iter().find(|one| one.name() == role).map_or(0, Role::number),
        operation,
        target: text("target")?.to_owned(),
        source: text("source")?.to_owned(),
        error: u32::try_from(number("error_code")?).ok()?,
        uses: number("uses").unwrap_or(0),
        until_ms: number("until_ms").unwrap_or(0),
        mechanism: match value.get("mechanism") {
            Some(Value::String(name)) if !name.is_empty() => {
                MECHANISMS.iter().find(|row| row.name == name)?.mechanism.number()
            }
            other => other.and_then(Value::as_u64).unwrap_or(0),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry() -> AuditEntry {
        AuditEntry {
            number: 7,
            time_ms: 1_800_000_000_123,
            hsm: vec![3; 10],
            user: "admin".to_owned(),
            role: Role::Admin.number(),
            operation: AuditOperation::CreateUser.number(),
            target: "crypto-user:app".to_owned(),
            ..AuditEntry::default()
        }
    }

    fn use_of_a_key() -> AuditEntry {
        AuditEntry {
            operation: AuditOperation::Sign.number(),
            uses: 1_234,
            until_ms: 1_800_000_009_000,
            mechanism: Mechanism::Ecdsa.number(),
            source: "10.0.0.7".to_owned(),
            ..entry()
        }
    }

    #[test]
    fn an_entry_reads_back_and_no_field_of_it_can_be_changed_alone() {
        let read = |value: &Value| match Line::read(&value.to_string()) {
            Some(Line::Entry(entry)) => Some(entry),
            _ => None,
        };
        for entry in [entry(), use_of_a_key()] {
            let written = Line::Entry(entry.clone()).write();
            assert!(written.to_string().contains("2027-01-15T08:00:00.123Z"));
            assert_eq!(read(&written), Some(entry.clone()));
            for (name, value) in written.as_object().unwrap() {
                let mut changed = written.clone();
                changed[name] = if value.is_u64() { json!(9_999) } else { json!("admin ") };
                assert_ne!(read(&changed), Some(entry.clone()), "{name}");
            }
            let mut more = written;
            more["note"] = json!("added");
            assert_eq!(read(&more), None);
        }
    }

    #[test]
    fn an_operation_of_a_newer_version_reads_back() {
        for newer in [
            AuditEntry { operation: 999, role: 0, ..entry() },
            AuditEntry { mechanism: 1 << 40, ..use_of_a_key() },
            AuditEntry { mechanism: 0, ..use_of_a_key() },
        ] {
            let text = Line::Entry(newer.clone()).write().to_string();
            assert!(matches!(Line::read(&text), Some(Line::Entry(entry)) if entry == newer));
        }
    }
}
