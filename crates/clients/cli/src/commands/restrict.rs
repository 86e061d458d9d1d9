//! `casemate user restrict`.

use casemate_sdk::Role;
use casemate_sdk::admin::{Admin, ExposedKey, UserReview};
use casemate_usage::spelled;
use clap::Args;
use serde_json::{Value, json};

use super::quorum::Approval;
use super::user::log_in;
use crate::context::Context;
use crate::error::{Result, failed, usage};
use crate::input::credentials::RoleName;
use crate::output::Output;
use crate::revocation::Wait;

/// The crypto user as which KMS logs in.
const KMS_USER: &str = "kmsuser";

#[derive(Debug, Args)]
pub(crate) struct Restrict {
    /// User name
    #[arg(long)]
    username: String,
    /// The user's role; only a crypto user can be restricted
    #[arg(long, value_parser = spelled::<RoleName>(), default_value = "crypto-user")]
    role: RoleName,
    /// Only list the user's extractable, imported and shared keys
    #[arg(long)]
    dry_run: bool,
    /// Restrict a user other than kmsuser although it owns keys, which applications then cannot use
    #[arg(long)]
    force: bool,
    /// Log in as this admin and prompt for their password, instead of using CASEMATE_PIN
    #[arg(long, value_name = "NAME")]
    admin: Option<String>,
    #[command(flatten)]
    approval: Approval,
    #[command(flatten)]
    wait: Wait,
}

impl Restrict {
    pub(super) fn run(self, context: &Context) -> Result {
        if Role::from(self.role) != Role::CryptoUser {
            return Err(usage("only a crypto user can be restricted"));
        }
        let admin =
            self.admin.as_ref().map_or_else(|| context.admin(), |it| log_in(context, it))?;
        let name = self.username.to_ascii_lowercase();
        let before = admin.review_user(&name)?;
        if self.dry_run {
            let (text, data) = describe(&name, &before);
            context.output.result(&text, data);
            return Ok(());
        }
        if before.objects > 0 && !before.restricted && name != KMS_USER && !self.force {
            return Err(failed(format!(
                "{name} owns {} objects, which applications could never use again; to restrict the user anyway, pass --force",
                before.objects
            )));
        }
        self.approval.run(admin.quorum(), || Ok(admin.restrict_user(&name)?))?;
        let unconfirmed = admin.take_unconfirmed();
        let result = describe(&name, &admin.review_user(&name)?);
        self.wait.report(context, unconfirmed, "what the restriction forbids", result)
    }
}

/// Warns of the exposed keys of restricted users. Under attested custody, raising the feature level restricts `kmsuser`.
pub(super) fn warn_of_exposed_keys(admin: &Admin, output: &Output) -> Result {
    for user in admin.users()?.into_iter().filter(|user| user.restricted) {
        let review = admin.review_user(&user.name)?;
        if !review.exposed_keys.is_empty() {
            output.warning(&describe(&user.name, &review).0);
        }
    }
    Ok(())
}

fn describe(name: &str, review: &UserReview) -> (String, Value) {
    let state =
        if review.restricted { "is restricted to what KMS needs" } else { "is not restricted" };
    let mut lines = vec![format!("{name} {state}")];
    lines.push(if review.exposed_keys.is_empty() {
        "It has no extractable, imported or shared key".to_owned()
    } else {
        "Whoever has had its password may know or have used these keys:".to_owned()
    });
    let (keys, keys_data): (Vec<_>, Vec<_>) = review.exposed_keys.iter().map(describe_key).unzip();
    lines.extend(keys);
    lines.extend((review.omitted > 0).then(|| format!("and {} more", review.omitted)));
    let data = json!({
        "username": name, "role": Role::CryptoUser.name(), "restricted": review.restricted,
        "exposed-keys": keys_data, "omitted": review.omitted,
    });
    (lines.join("\n"), data)
}

fn describe_key(key: &ExposedKey) -> (String, Value) {
    let ExposedKey { reference, label, owner, extractable, imported, shared_with, .. } = key;
    let reference = format!("0x{reference:016x}");
    let causes = [
        extractable.then(|| "extractable".to_owned()),
        imported.then(|| "imported".to_owned()),
        (!shared_with.is_empty()).then(|| format!("shared with {}", shared_with.join(", "))),
    ];
    let causes = causes.into_iter().flatten().collect::<Vec<_>>().join("; ");
    let data = json!({
        "key-reference": reference, "label": label, "owner": owner, "extractable": extractable,
        "imported": imported, "shared-with": shared_with,
    });
    (format!("{reference} {label:?} of {owner}: {causes}"), data)
}
