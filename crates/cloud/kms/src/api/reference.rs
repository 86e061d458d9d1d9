//! Generates `docs/reference/kms.md`. Run the test with `UPDATE=1` to write it.

use casemate_iam::Effect;

use super::{OPERATIONS, Operation};
use crate::model::grant::Grantable;
use crate::request::Reach;

/// Each entry lists operations, separated by spaces, and one way in which they differ from AWS.
const DIFFERENCES: &[(&str, &str)] = &[
    (
        "ConnectCustomKeyStore",
        "A missing `kmsuser` gives `INVALID_CREDENTIALS`. Other logins of `kmsuser` are ended instead of causing `USER_LOGGED_IN`.",
    ),
    ("ConnectCustomKeyStore", "An external key store is `CONNECTED` or `FAILED` on return."),
    (
        "CreateCustomKeyStore UpdateCustomKeyStore",
        "The operator must permit the endpoint of an [external key store](../use/kms/external-key-stores.md). No `VPC_ENDPOINT_SERVICE`.",
    ),
    (
        "CreateGrant",
        "A service principal is an access key that is [registered](../use/kms/README.md#services) in the key's account. `SourceArn` has no wildcards.",
    ),
    (
        "CreateKey GenerateDataKeyPair GenerateDataKeyPairWithoutPlaintext GetParametersForImport",
        "No SM2.",
    ),
    ("CreateKey", "ML-KEM material cannot be imported."),
    (
        "Decrypt DeriveSharedSecret GenerateDataKey GenerateDataKeyPair GenerateRandom",
        "No `Recipient`.",
    ),
    ("Decrypt", "The ciphertext format is Casemate's own."),
    (
        "DisconnectCustomKeyStore ReplicateKey RotateKeyOnDemand UpdatePrimaryRegion",
        "Complete on return, with no transitional state.",
    ),
    ("Encapsulate Encrypt Verify", "Public-key operations run in the front end."),
    (
        "GenerateDataKeyPairWithoutPlaintext ReEncrypt",
        "The plaintext passes through the front end's memory.",
    ),
    ("GetKeyLastUsage", "Updated at most once an hour per key and front end."),
    ("GetParametersForImport", "A key's 10 newest import tokens are valid."),
    ("GetParametersForImport", "No `RSAES_PKCS1_V1_5`, which AWS refuses too."),
    ("ListAliases", "Lists eight predefined `alias/aws/` names, and others after their first use."),
    ("Decrypt Encrypt ReEncrypt Sign Verify", "No SM2."),
    ("ReplicateKey", "The installation must serve the region."),
    ("ListKeys ListKeyPolicies", "No sharing through AWS RAM."),
];

#[test]
fn the_page_lists_every_operation() {
    let mut page = String::from(
        "# KMS operations\n\nEvery operation of the [KMS API](../use/kms/README.md), with its differences from AWS. \
         Unsupported features return `UnsupportedOperationException`.\n\
         An operation that writes commits its [event](events.md) in the same transaction.\n\n\
         | operation | writes | `readOnly` | cross-account | in a grant | differences |\n\
         | --- | --- | --- | --- | --- | --- |\n",
    );

    for operation in OPERATIONS {
        let applies = |names: &str| names.split(' ').any(|name| name == operation.name);
        let notes: Vec<_> = DIFFERENCES.iter().filter(|it| applies(it.0)).map(|it| it.1).collect();
        let Operation { name, effect, reach, grantable, .. } = *operation;
        let [writes, cross_account, in_grant] =
            [effect != Effect::Read, reach != Reach::Own, grantable != Grantable::Never]
                .map(|it| if it { "yes" } else { "no" });
        let read_only = effect.is_read_only();
        let notes = notes.join(" ");
        page += &format!(
            "| `{name}` | {writes} | `{read_only}` | {cross_account} | {in_grant} | {notes} |\n"
        );
    }

    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/kms.md");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), page, "run this test with UPDATE=1");
}
