//! A key's Try tab, which uses the key on a short text and shows the equivalent AWS CLI commands.

use askama::Template;
use casemate_aws_wire::{Blob, Code, Error, Result};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::content::Content;
use super::key_metadata::Key;
use crate::action::{Outcome, unknown_action};
use crate::context::{Context, KMS};
use crate::format::quoted;
use crate::response::not_found;

const MISMATCHES: [Code; 3] = [
    Code::InvalidCiphertextException,
    Code::KMSInvalidSignatureException,
    Code::KMSInvalidMacException,
];

/// The pair of operations for one key usage, such as `Sign` and `Verify`, with the API's names for
/// their algorithm, input and output.
struct Mode {
    usage: &'static str,
    produce: &'static str,
    check: &'static str,
    algorithm: &'static str,
    input: &'static str,
    output: &'static str,
    /// What the page calls the output.
    label: &'static str,
}

static MODES: [Mode; 3] = [
    Mode {
        usage: "ENCRYPT_DECRYPT",
        produce: "Encrypt",
        check: "Decrypt",
        algorithm: "EncryptionAlgorithm",
        input: "Plaintext",
        output: "CiphertextBlob",
        label: "Ciphertext",
    },
    Mode {
        usage: "SIGN_VERIFY",
        produce: "Sign",
        check: "Verify",
        algorithm: "SigningAlgorithm",
        input: "Message",
        output: "Signature",
        label: "Signature",
    },
    Mode {
        usage: "GENERATE_VERIFY_MAC",
        produce: "GenerateMac",
        check: "VerifyMac",
        algorithm: "MacAlgorithm",
        input: "Message",
        output: "Mac",
        label: "MAC",
    },
];

impl Mode {
    fn of(key: &Key) -> Option<&'static Self> {
        MODES.iter().find(|it| it.usage == key.key_usage)
    }

    fn decrypts(&self) -> bool {
        self.check == "Decrypt"
    }
}

pub(super) fn supports(key: &Key) -> bool {
    Mode::of(key).is_some()
}

/// Converts the name of an operation or a member to the AWS CLI's spelling.
fn kebab_case(name: &str) -> String {
    let spell = |it: char| [it.is_uppercase().then_some('-'), Some(it.to_ascii_lowercase())];
    name.chars().flat_map(spell).flatten().skip(1).collect()
}

/// Returns the message that the user typed. It is not trimmed, but the browser's CRLF line ends
/// become LF.
fn message(cx: &Context<'_>) -> String {
    cx.typed("message", "Hello, world").replace("\r\n", "\n")
}

#[derive(Template)]
#[template(path = "key_trial.html")]
struct Page<'a> {
    cx: &'a Context<'a>,
    key: &'a Key,
    mode: &'a Mode,
    message: String,
    reply: &'a Value,
}

impl Page<'_> {
    /// The key's algorithms, with the selected algorithm first and SHA-1 last. Ed25519ph is left
    /// out, because it signs only digests.
    fn algorithms(&self) -> Vec<&str> {
        let mut names = Vec::from_iter(self.key.algorithms.iter().map(String::as_str));
        names.retain(|it| *it != "ED25519_PH_SHA_512");
        names.sort_by_key(|it| (*it != self.cx.form.text("algorithm"), it.ends_with("_SHA_1")));
        names
    }

    fn output(&self) -> &str {
        self.reply[self.mode.output].as_str().unwrap_or_else(|| self.cx.typed("output", ""))
    }

    /// Returns a heading and the decrypted plaintext, which is in Base64 unless it is printable.
    fn plaintext(&self) -> Option<(&'static str, String)> {
        let encoded = &self.reply["Plaintext"];
        let bytes = Blob::deserialize(encoded).ok()?;
        let is_visible =
            |text: &&str| text.chars().all(|it| !it.is_control() || it.is_whitespace());
        Some(match str::from_utf8(&bytes).ok().filter(is_visible) {
            Some(text) => ("Decrypted text", text.into()),
            None => ("Decrypted bytes, in Base64", encoded.as_str()?.into()),
        })
    }

    fn is_verified(&self) -> bool {
        self.reply[format!("{}Valid", self.mode.output)] == true
    }

    fn commands(&self) -> String {
        let (mode, file) = (self.mode, self.mode.label.to_lowercase());

        // The endpoint is explicit, because an older CLI ignores `AWS_ENDPOINT_URL` and would send
        // the text to AWS.
        let endpoint = r#"--endpoint-url "${AWS_ENDPOINT_URL:?}""#.to_owned();
        let mut options =
            vec![endpoint, format!("--region {} --key-id {}", self.cx.region, self.key.key_id)];
        if let Some(name) = self.algorithms().first().filter(|_| !self.key.is_symmetric()) {
            options.push(format!("--{} {name}", kebab_case(mode.algorithm)));
        }
        if let Ok(Some(pairs)) = self.cx.form.encryption_context() {
            options.push(format!("--encryption-context {}", quoted(&json!(pairs).to_string())));
        }

        let command = |operation, files: &str, end: &str| {
            let lines = Vec::from_iter(options.iter().map(String::as_str).chain([files, end]));
            format!("aws kms {} {}", kebab_case(operation), lines.join(" \\\n    "))
        };

        let input = format!("--{} fileb://message.txt", kebab_case(mode.input));
        let output = format!("--{} fileb://{file}.bin", kebab_case(mode.output));
        let decode = |member| format!("--query {member} --output text | base64 -d");

        let produce = command(mode.produce, &input, &decode(mode.output));
        let check =
            command(mode.check, &output, &if mode.decrypts() { decode(mode.input) } else { input });
        format!("printf %s {} >message.txt\n{produce} >{file}.bin\n{check}", quoted(&self.message))
    }
}

pub(super) fn show(cx: &Context<'_>, key: &Key, reply: &Value) -> Result<Content> {
    let mode = Mode::of(key).ok_or_else(not_found)?;
    Content::new("Try", &Page { cx, key, mode, message: message(cx), reply })
}

pub(super) async fn submit(cx: &Context<'_>, id: &str) -> Result<Outcome> {
    let (form, operation) = (cx.form, cx.form.text("action"));
    let mode = MODES.iter().find(|it| [it.produce, it.check].contains(&operation));
    let mode = mode.ok_or_else(unknown_action)?;

    let mut input = json!({
        "KeyId": id,
        mode.algorithm: form.optional("algorithm"),
        "EncryptionContext": form.encryption_context()?,
    });
    if operation == mode.check {
        input[mode.output] = json!(form.binary("output", &mode.label.to_lowercase())?);
    }
    if operation == mode.produce || !mode.decrypts() {
        input[mode.input] = json!(Blob::from(message(cx).into_bytes()));
    }

    cx.call(KMS, operation, input).await.map(Outcome::Reply).map_err(|error| {
        // KMS does not say which input is wrong, so the message names all of them.
        let rest = if mode.decrypts() { "encryption context" } else { "message" };
        let message = format!(
            "The {} does not match this key, algorithm and {rest}.",
            mode.label.to_lowercase()
        );
        if MISMATCHES.contains(&error.code) { Error { message, ..error } } else { error }
    })
}
