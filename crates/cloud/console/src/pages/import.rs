//! A key's Import tab. The user wraps the key material on their own machine, so the console never
//! sees it in plaintext.
//!
//! The tab lists the key's materials. With the query parameter `material`, which is a material's id
//! or `new`, it shows the form that imports this material.

use askama::Template;
use casemate_aws_wire::{Blob, Code, Error, Result, Timestamp};
use serde::Deserialize;
use serde_json::{Value, json};

use super::aliases;
use super::content::Content;
use super::key_metadata::Key;
use super::materials::{Material, Materials, short_id};
use crate::action::{Action, Outcome, Stake, unknown_action};
use crate::context::{Context, KMS};
use crate::format::Time;

/// The value of the query parameter `material` for material that the key has never had.
const NEW: &str = "new";

/// A wrapping key that KMS has issued.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Parameters {
    import_token: String,
    public_key: Blob,
    parameters_valid_to: Time,
}

#[derive(Template)]
#[template(path = "key_materials.html")]
struct List<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    materials: &'a [Material],
}

impl List<'_> {
    /// The names of the materials without which the key does not work.
    fn lacking(&self) -> Vec<String> {
        let lacking = self.materials.iter().filter(|it| it.is_needed() && it.is_missing());
        lacking.map(Material::name).collect()
    }

    fn takes_new_material(&self) -> bool {
        let key = self.key;
        let has_pending = self.materials.iter().any(|it| !it.is_needed());
        key.is_symmetric() && key.is_primary() && !key.is_deleting() && !has_pending
    }
}

#[derive(Template)]
#[template(path = "key_import.html")]
struct Form<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    /// The material that is imported again.
    material: Option<&'a Material>,
    /// Why the key's materials could not be listed.
    unlisted: Option<&'a Error>,
    parameters: Option<Parameters>,
    /// The expiry that the material has now.
    valid_to: Option<Time>,
}

impl Form<'_> {
    fn expiry(&self) -> String {
        self.cx.typed("expiry", &self.valid_to.map(|it| it.day()).unwrap_or_default()).into()
    }
}

const fn algorithm(is_pair: bool) -> &'static str {
    if is_pair { "RSA_AES_KEY_WRAP_SHA_256" } else { "RSAES_OAEP_SHA_256" }
}

fn wrapping(id: &str, algorithm: &str) -> Value {
    json!({ "KeyId": id, "WrappingAlgorithm": algorithm, "WrappingKeySpec": "RSA_4096" })
}

pub(super) async fn show(cx: &Context<'_>, key: &Key) -> Result<Content> {
    let listed = Materials::read(cx, &key.key_id, None).await;
    let materials = listed.as_ref().map(|it| it.rotations.as_slice()).unwrap_or_default();
    let wanted = cx.query.text("material");
    let material = materials.iter().find(|it| it.key_material_id == wanted);
    if !materials.is_empty() && (key.is_deleting() || material.is_none() && wanted != NEW) {
        return Content::new("Import", &List { cx, key, materials });
    }

    // The wrapping key comes only from KMS. One from a link or a form could be somebody else's.
    let input = wrapping(&key.key_id, algorithm(key.is_pair()));
    let open: Value = cx.call(KMS, "GetOpenImport", input).await?;
    let parameters = Parameters::deserialize(open).ok().filter(|_| !key.is_deleting());

    let unlisted = listed.as_ref().err();
    let valid_to = material.map_or_else(|| unlisted.and(key.valid_to), |it| it.valid_to);
    Content::new("Import", &Form { cx, key, material, unlisted, parameters, valid_to })
}

pub(super) async fn submit(cx: &Context<'_>, id: &str) -> Result<Outcome> {
    let action = match cx.form.text("action") {
        "begin" => {
            Action::new(KMS, "GetParametersForImport", wrapping(id, cx.form.text("algorithm")))
        }
        "import" => import(cx, id)?,
        "delete" => deletion(cx, id).await?,
        _ => return Err(unknown_action()),
    };

    action.perform(cx).await.map_err(|error| match error.code {
        Code::InvalidCiphertextException => {
            let message = "The wrapped material cannot be unwrapped with this wrapping key, or does not fit the key's spec.";
            Error { message: message.into(), ..error }
        }
        _ => error,
    })
}

/// Returns the expiry for the form's `day`. The form shows only the day of the `present` expiry, so
/// that expiry is kept with its time of day unless the user has chosen another day.
fn expiry(day: Option<&str>, present: &str) -> Result<Option<Timestamp>> {
    let parse = |day: &str| {
        let is_unchanged = present.split_once('T').is_some_and(|(shown, _)| shown == day);
        Timestamp::parse(if is_unchanged { present } else { day })
            .ok_or_else(|| Error::validation("Write the expiry as YYYY-MM-DD."))
    };
    day.map(parse).transpose()
}

fn import(cx: &Context<'_>, id: &str) -> Result<Action> {
    let form = cx.form;
    let wanted = cx.query.optional("material");
    let expiry = expiry(form.optional("expiry"), form.text("valid_to"))?;

    let input = json!({
        "KeyId": id,
        "ImportToken": form.text("token"),
        "EncryptedKeyMaterial": form.binary("wrapped", "wrapped material")?,
        "ImportType": (wanted == Some(NEW)).then_some("NEW_KEY_MATERIAL"),
        "KeyMaterialId": wanted.filter(|it| *it != NEW),
        "ExpirationModel": expiry.is_none().then_some("KEY_MATERIAL_DOES_NOT_EXPIRE"),
        "ValidTo": expiry,
    });
    Ok(Action::new(KMS, "ImportKeyMaterial", input).open(&format!("keys/{id}/import")))
}

async fn deletion(cx: &Context<'_>, id: &str) -> Result<Action> {
    let wanted = cx.form.text("material");
    let materials = Materials::read(cx, id, None).await?.rotations;
    let material = materials.iter().find(|it| it.key_material_id == wanted && !it.is_missing());
    let material = material
        .ok_or_else(|| Error::validation("This material is already deleted or expired."))?;

    let subject = format!("{} of the key {}", short_id(wanted), aliases::key_name(cx, id).await);
    let input = json!({ "KeyId": id, "KeyMaterialId": wanted });
    let action = Action::new(KMS, "DeleteImportedKeyMaterial", input);
    let ask =
        |consequence| action.confirm("Delete key material", &subject, consequence).by_typing();

    Ok(if material.is_needed() {
        ask("The key stops working now, and this material is destroyed without a waiting period. \
             Only an import of your own copy brings it back, and that import enables the key.")
        .risking(Stake::Key(id.into()))
    } else {
        ask(
            "This material has encrypted nothing yet. It is destroyed, and the key is not affected.",
        )
    })
}

#[cfg(test)]
mod tests {
    use casemate_aws_wire::Timestamp;

    use super::expiry;

    #[test]
    fn an_expiry_keeps_its_time_of_day_until_its_day_is_changed() {
        let present = "2030-01-31T12:30:00";
        let chosen = [Some("2030-01-31"), Some("2030-02-01"), None];

        let expected = [Timestamp::parse(present), Timestamp::parse("2030-02-01"), None];
        assert_eq!(chosen.map(|day| expiry(day, present).unwrap()), expected);
    }
}
