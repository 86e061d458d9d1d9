//! A key's Import tab. The user wraps the key material on their own machine, so the console never
//! sees it in plaintext.

use askama::Template;
use casemate_aws_wire::{Blob, Code, Error, Result, Timestamp};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::content::Content;
use super::key_metadata::Key;
use crate::action::{Action, Outcome, unknown_action};
use crate::context::{Context, KMS};
use crate::format;

struct Parameters<'a> {
    token: &'a str,
    /// The public wrapping key, in Base64.
    public_key: &'a str,
    pem: String,
}

#[derive(Template)]
#[template(path = "key_import.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    parameters: Option<Parameters<'a>>,
}

/// Returns the import parameters that KMS has just issued. After a rejected import they come from
/// the submitted form instead, so that the user can try again.
fn parameters<'a>(cx: &Context<'a>, reply: &'a Value) -> Option<Parameters<'a>> {
    let token = reply["ImportToken"].as_str().or_else(|| cx.form.optional("token"))?;
    let public_key = reply["PublicKey"].as_str().or_else(|| cx.form.optional("public_key"))?;
    let pem = format::public_key_pem(&Blob::deserialize(json!(public_key)).ok()?);
    Some(Parameters { token, public_key, pem })
}

pub(super) fn show(cx: &Context<'_>, key: &Key, reply: &Value) -> Result<Content> {
    Content::new("Import", &Page { cx, key, parameters: parameters(cx, reply) })
}

pub(super) async fn submit(cx: &Context<'_>, id: &str) -> Result<Outcome> {
    action(cx, id)?.perform(cx).await.map_err(|error| match error.code {
        Code::InvalidCiphertextException => {
            let message = "The material cannot be unwrapped with this wrapping key, or does not fit the key's spec.";
            Error { message: message.into(), ..error }
        }
        _ => error,
    })
}

fn action(cx: &Context<'_>, id: &str) -> Result<Action> {
    let form = cx.form;
    Ok(match form.text("action") {
        "begin" => {
            let algorithm = form.text("algorithm");
            let input = json!({ "KeyId": id, "WrappingAlgorithm": algorithm, "WrappingKeySpec": "RSA_4096" });
            Action::new(KMS, "GetParametersForImport", input).stay()
        }
        "import" => {
            let date = |day| {
                Timestamp::parse(day)
                    .ok_or_else(|| Error::validation("Write the date as YYYY-MM-DD."))
            };
            let expiry = form.optional("expiry").map(date).transpose()?;

            let input = json!({
                "KeyId": id,
                "ImportToken": form.text("token"),
                "EncryptedKeyMaterial": form.binary("wrapped", "wrapped material")?,
                "ImportType": form.optional("import_type"),
                "ExpirationModel": expiry.is_none().then_some("KEY_MATERIAL_DOES_NOT_EXPIRE"),
                "ValidTo": expiry,
            });
            Action::new(KMS, "ImportKeyMaterial", input)
        }
        "delete" => {
            let consequence = "The key stops working now, and its current material is destroyed \
                               without a waiting period. Only an import of your own copy brings it back.";
            let action = Action::new(KMS, "DeleteImportedKeyMaterial", json!({ "KeyId": id }));
            action.confirm("Delete key material", id, consequence).by_typing().stopping_key()
        }
        _ => return Err(unknown_action()),
    })
}
