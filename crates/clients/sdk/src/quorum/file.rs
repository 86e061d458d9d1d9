//! Token files, in the two JSON forms of the CloudHSM CLI.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use casemate_protocol::Role;
use casemate_protocol::messages::ApproverSignature;
use casemate_protocol::quorum::{SIGNATURES_MAX, Service};
use serde_json::{Value, json};

use super::Token;
use crate::admin::AdminError;

const VERSION: &str = "2.0";

impl Token {
    /// Reads a token file.
    ///
    /// # Errors
    /// If it is unreadable or malformed, or its fields contradict the signed bytes.
    pub fn read(path: &Path) -> Result<Self, AdminError> {
        let text = casemate_keyfile::read_text(path)?;
        Self::from_json(&text).map_err(|cause| AdminError::invalid_file(path, cause))
    }

    /// Writes a token file, which holds no secret.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn write(&self, path: &Path) -> Result<(), AdminError> {
        std::fs::write(path, format!("{:#}\n", self.to_json())).map_err(AdminError::io(path))
    }

    fn to_json(&self) -> Value {
        let (data, token) =
            (STANDARD.encode(&self.approval.statement), STANDARD.encode(self.digest()));
        let signatures = self.approval.signatures.iter();
        if !self.is_approval() {
            let signed: String =
                signatures.take(1).map(|it| STANDARD.encode(&it.signature)).collect();
            let entry = json!({ "approval_data": data, "unsigned": token, "signed": signed });
            return json!({ "version": VERSION, "tokens": [entry] });
        }
        let entry = |it: &ApproverSignature| {
            let role = Role::from_number(it.role).map(Role::name);
            json!({ "username": it.user, "role": role, "signature": STANDARD.encode(&it.signature) })
        };
        let service = match self.statement().service {
            Service::User => "user-management",
            other => other.name(),
        };
        let mut file = json!({
            "version": VERSION,
            "service": service,
            "approval_data": data,
            "token": token,
            "signatures": signatures.map(entry).collect::<Vec<_>>(),
        });
        if self.statement().service.is_per_key() {
            file["key_reference"] = format!("0x{:016x}", self.statement().key).into();
        }
        file
    }

    fn from_json(text: &str) -> Result<Self, String> {
        let file: Value =
            serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))?;
        let listed = file.get("tokens").map(|tokens| &tokens[0]);
        let (entry, digest) = listed.map_or((&file, "token"), |entry| (entry, "unsigned"));
        let token = Self::unsigned(base64(entry, "approval_data")?);
        let mut token =
            token.ok_or("`approval_data` was edited, or is not from a Casemate cluster")?;
        // An approver who signs with other tools relies on these fields.
        let expected = token.to_json();
        let mut labels = ["service", "key_reference"].into_iter();
        let edited = labels.find(|name| file.get(name).is_some_and(|it| *it != expected[name]));
        let edited = if base64(entry, digest)? == token.digest() { edited } else { Some(digest) };
        if let Some(name) = edited {
            return Err(format!("`{name}` does not match `approval_data`: the file was edited"));
        }
        if listed.is_some() {
            let signed = base64(entry, "signed")?;
            if !signed.is_empty() {
                token.add_signature("", signed);
            }
            return Ok(token);
        }
        let signatures = file["signatures"].as_array().ok_or("`signatures` is not a list")?;
        if signatures.len() > SIGNATURES_MAX {
            return Err(format!("more than {SIGNATURES_MAX} signatures"));
        }
        token.approval.signatures = signatures.iter().map(signature).collect::<Result<_, _>>()?;
        Ok(token)
    }
}

fn text<'a>(object: &'a Value, name: &str) -> Result<&'a str, String> {
    object[name].as_str().ok_or_else(|| format!("`{name}` is missing, or not a string"))
}

/// Ignores the line breaks that `openssl base64` inserts.
fn base64(object: &Value, name: &str) -> Result<Vec<u8>, String> {
    let joined: String = text(object, name)?.split_ascii_whitespace().collect();
    STANDARD.decode(joined).map_err(|error| format!("`{name}` is not Base64: {error}"))
}

fn signature(entry: &Value) -> Result<ApproverSignature, String> {
    let role = text(entry, "role")?;
    let role = [Role::Admin, Role::CryptoUser].into_iter().find(|known| known.name() == role);
    Ok(ApproverSignature {
        user: text(entry, "username")?.to_ascii_lowercase(),
        role: role.ok_or("`role` is neither admin nor crypto-user")?.number(),
        signature: base64(entry, "signature")?,
    })
}

#[cfg(test)]
mod tests {
    use casemate_protocol::identity::{ClusterId, UserName};
    use casemate_protocol::quorum::Statement;

    use super::*;

    fn token(service: Service) -> Token {
        let user = (UserName::new("alice").unwrap(), Role::Admin);
        let mut statement =
            Statement::new(ClusterId::from_bytes([1; 10]), [2; 16], service, user, 3);
        statement.key = u64::from(service.is_per_key());
        let mut token = Token::unsigned(statement.encode()).unwrap();
        token.add_signature("bob", vec![7; 64]);
        token
    }

    #[test]
    fn files_read_back_in_ordinary_encodings() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token.json");
        for token in (1..).map_while(Service::from_number).map(token) {
            token.write(&path).unwrap();
            let windows = format!(
                "\u{feff}{}",
                std::fs::read_to_string(&path).unwrap().replace('\n', "\r\n")
            );
            assert_eq!(Token::read(&path).unwrap(), token);
            for bytes in
                [windows.encode_utf16().flat_map(u16::to_le_bytes).collect(), windows.into_bytes()]
            {
                std::fs::write(&path, bytes).unwrap();
                assert_eq!(Token::read(&path).unwrap(), token);
            }
        }
    }

    #[test]
    fn an_edited_field_is_named() {
        let other = token(Service::KeyManagement).to_json();
        for (name, value, named) in [
            ("token", other["token"].clone(), "`token` does not match"),
            ("approval_data", other["approval_data"].clone(), "`token` does not match"),
            ("service", json!("user-management"), "`service` does not match"),
            ("key_reference", json!("0x0000000000000002"), "`key_reference` does not match"),
            ("signatures", json!([{ "username": "bob" }]), "`role` is missing"),
            ("signatures", json!(vec![0; 33]), "more than 32"),
        ] {
            let mut file = token(Service::KeyUsage).to_json();
            file[name] = value;
            let cause = Token::from_json(&file.to_string()).unwrap_err();
            assert!(cause.contains(named), "{cause}");
        }
    }

    #[test]
    fn no_edit_changes_the_statement_unnoticed() {
        for original in [Service::KeyUsage, Service::Login].map(token) {
            let text = original.to_json().to_string();
            for position in 0..text.len() {
                for replacement in ["", "A", "\"", "[", "{", "0", "null"] {
                    let edited = [&text[..position], replacement, &text[position + 1..]].concat();
                    if let Ok(token) = Token::from_json(&edited) {
                        assert_eq!(token.statement(), original.statement());
                    }
                }
            }
        }
    }
}
