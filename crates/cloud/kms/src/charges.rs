//! Tests that the caches' memory estimates ("charges") for keys and grants match what the allocator
//! counts.

use std::sync::Arc;

use casemate_aws_wire::{AccountId, Region, UnixMillis};
use casemate_database::View as _;
use casemate_iam::policy::{Policy, PolicyKind};
use serde_json::{Value, json};

use crate::model::default_policy;
use crate::model::grant_index::Grants;
use crate::model::key::Key;
use crate::state::LoadedKey;

/// Builds a value, and checks that its charge is between one and three times the allocated memory.
fn assert_charged<T>(what: &str, build: impl Fn() -> T, charge: impl FnOnce(&T) -> usize) {
    const BLOCK_HEADER_BYTES: i64 = 8;
    // A first build initializes the statics, which must not be counted.
    drop(build());

    let mut value = None;
    let counted = allocation_counter::measure(|| value = Some(build()));
    let taken = counted.bytes_current + BLOCK_HEADER_BYTES * counted.count_current;
    let taken = usize::try_from(taken).unwrap();
    let charged = charge(&value.unwrap());
    assert!((taken..=3 * taken).contains(&charged), "{what}: {taken} taken, {charged} charged");
}

fn pairs(count: usize) -> Value {
    (0..count).map(|it| (format!("{it:03}"), "v")).collect()
}

#[test]
fn a_key_is_charged_what_it_takes() {
    for count in [0, 1, 2, 5, 12, 50] {
        let mut key = json!(Key::new(
            &AccountId::new("111122223333"),
            &Region::new("r"),
            default_policy(&AccountId::new("111122223333")).to_string()
        ));
        let names = || (0..count).map(|it| it.to_string());
        let object = json!({ "location": { "Service": "s" }, "id": "kms-1", "reference": 1 });
        let import =
            json!({ "wrapping_key": object, "algorithm": "RSAES_OAEP_SHA_256", "valid_to": 0 });
        (key["tags"], key["principal_ids"], key["aliases"]) =
            (pairs(count), pairs(count), names().collect());
        key["regions"] = json!({ "primary": "r", "replicas": names().collect::<Value>() });
        key["materials"] =
            json!(vec![json!({ "id": "m", "object": object, "public_key": "AAAA" }); count]);
        key["imports"] = json!(vec![import; count]);

        let stored = key.to_string();
        let load = || {
            let record: Key = serde_json::from_str(&stored).unwrap();
            record.materials.iter().flat_map(|it| &it.object).for_each(|it| drop(it.at(1)));
            let policy = Arc::new(Policy::parse(&record.policy, PolicyKind::Resource).unwrap());
            Arc::new(LoadedKey::new(record, policy, false, UnixMillis::EPOCH))
        };
        assert_charged(&format!("{count} of each"), load, |it| it.charge().total());
    }
}

#[test]
fn grants_are_charged_what_they_take() {
    let operations =
        ["CreateGrant", "Decrypt", "DescribeKey", "Encrypt", "GenerateDataKey", "RetireGrant"];
    for (count, per_grantee) in
        [(1, 1), (2, 2), (17, 17), (300, 1), (300, 2), (300, 17), (300, 300)]
    {
        for (operations, context) in
            [(&operations[..1], 0), (&operations[..], 0), (&operations[..], 8)]
        {
            let grant = |number: usize| {
                let constraints = json!({ "EncryptionContextSubset": pairs(context) });
                let terms = json!({
                    "Name": "", "IssuingAccount": "1", "Operations": operations,
                    "GranteePrincipal": (number / per_grantee).to_string(), "Constraints": constraints,
                });
                let id = format!("{number:064}");
                json!({ "id": id, "region": "r", "key_id": "k", "key_arn": "a", "created": 0, "terms": terms })
            };

            let stored = Vec::from_iter((0..count).map(|it| grant(it).to_string()));
            let index = || {
                let mut grants = Grants::default();
                stored.iter().for_each(|it| grants.insert(serde_json::from_str(it).unwrap()));
                grants
            };
            let what = format!("{count}, {per_grantee} each, {operations:?}, {context} pairs");
            assert_charged(&what, index, Grants::footprint);
        }
    }
}
