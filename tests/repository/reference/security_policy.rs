//! The tables of roles, services and algorithms in the security policy, and that each mechanism has a known answer.

use std::collections::BTreeMap;

use casemate_crypto::self_test::TESTS;
use casemate_protocol::mechanisms::{Approved, Functions, MECHANISMS, MechanismRow};

const PAGE: &str = "docs/operate/fips.md";
const PERMISSIONS: &str = "crates/hsm/hsm/src/permissions.rs";

/// The known answers behind each approved mechanism, by its name without `CKM_` and without a hash.
#[rustfmt::skip]
const KNOWN_ANSWERS: &[(&[&str], &[&str])] = &[
    (&["HMAC", "HMAC_GENERAL"], &["HMAC"]),
    (&["AES_ECB"], &["AES-ECB"]),
    (&["AES_CBC", "AES_CBC_PAD"], &["AES-CBC"]),
    (&["AES_CTR"], &["AES-CTR"]),
    (&["AES_GCM", "CLOUDHSM_AES_GCM"], &["AES-GCM"]),
    (&["CASEMATE_AES_ENVELOPE"], &["AES-GCM", "KBKDF-HMAC"]),
    (&["AES_CMAC", "AES_CMAC_GENERAL"], &["AES-CMAC"]),
    (&["AES_KEY_WRAP", "CLOUDHSM_AES_KEY_WRAP_NO_PAD", "CLOUDHSM_AES_KEY_WRAP_PKCS5_PAD"], &["AES-KW"]),
    (&["AES_KEY_WRAP_PAD", "AES_KEY_WRAP_KWP", "CLOUDHSM_AES_KEY_WRAP_ZERO_PAD"], &["AES-KW", "AES-KWP"]),
    (&["DES3_ECB"], &["TDES-ECB"]),
    (&["DES3_CBC", "DES3_CBC_PAD"], &["TDES-CBC"]),
    (&["AES_KEY_GEN", "GENERIC_SECRET_KEY_GEN", "HKDF_KEY_GEN"], &["CTR_DRBG"]),
    (&["RSA_PKCS_KEY_PAIR_GEN", "RSA_X9_31_KEY_PAIR_GEN"], &["CTR_DRBG", "RSA PKCS#1 v1.5"]),
    (&["EC_KEY_PAIR_GEN"], &["CTR_DRBG", "ECDSA"]),
    (&["EC_EDWARDS_KEY_PAIR_GEN"], &["CTR_DRBG", "Ed25519"]),
    (&["ML_DSA_KEY_PAIR_GEN"], &["CTR_DRBG", "ML-DSA keyGen"]),
    (&["ML_KEM_KEY_PAIR_GEN"], &["CTR_DRBG", "ML-KEM keyGen"]),
    (&["HKDF_DERIVE"], &["HKDF"]),
    (&["PKCS5_PBKD2"], &["PBKDF2"]),
    (&["SP800_108_COUNTER_KDF", "CLOUDHSM_SP800_108_COUNTER_KDF"], &["KBKDF-HMAC", "KBKDF-CMAC"]),
    (&["ECDSA"], &["ECDSA"]),
    (&["ECDH1_DERIVE", "ECDH1_COFACTOR_DERIVE"], &["ECDH", "One-step KDF", "X9.63 KDF"]),
    (&["EDDSA"], &["Ed25519", "Ed25519ph"]),
    (&["ML_DSA", "CASEMATE_ML_DSA_EXTERNAL_MU"], &["ML-DSA keyGen", "ML-DSA sigVer"]),
    (&["ML_KEM"], &["ML-KEM encapsulation", "ML-KEM decapsulation"]),
    (&["RSA_PKCS"], &["RSA PKCS#1 v1.5"]),
    (&["RSA_PKCS_PSS"], &["RSA-PSS"]),
    (&["RSA_PKCS_OAEP"], &["RSA-OAEP"]),
    (&["RSA_AES_KEY_WRAP"], &["RSA-OAEP", "AES-KWP"]),
];

/// Returns the algorithms whose known answers cover a mechanism.
fn known_answers(row: &MechanismRow) -> Option<Vec<&'static str>> {
    let hash = row.hash.map(|hash| format!("{hash:?}").to_uppercase());
    let name = row.name.replace("SHA_1", "SHA1").replace("CKM_", "");
    let name = hash.as_ref().map_or_else(|| name.clone(), |hash| name.replace(hash, ""));
    let (_, own) =
        KNOWN_ANSWERS.iter().find(|(names, _)| names.contains(&name.trim_matches('_')))?;
    let family = hash.map(|hash| match hash.as_str() {
        "SHA1" => "SHA-1",
        sha_3 if sha_3.starts_with("SHA3_") => "SHA-3",
        _ => "SHA-2",
    });
    Some(own.iter().copied().chain(family).collect())
}

/// Digests are computed in the client, outside the module.
fn approved() -> impl Iterator<Item = &'static MechanismRow> {
    MECHANISMS
        .iter()
        .filter(|row| row.approved != Approved::No && row.functions != Functions::DIGEST)
}

#[test]
fn every_approved_mechanism_has_a_known_answer_test() {
    let tested: Vec<_> = TESTS.iter().flat_map(|test| test.algorithms()).collect();
    for row in approved() {
        let needed = known_answers(row).unwrap_or_default();
        assert!(!needed.is_empty(), "{} has no known answer", row.name);
        assert!(needed.iter().all(|it| tested.contains(it)), "{}: {needed:?}", row.name);
    }
    assert_eq!(known_answers(&MechanismRow { name: "CKM_AES_XTS", ..MECHANISMS[0] }), None);
}

fn algorithms() -> Vec<String> {
    let rows = TESTS.iter().map(|test| {
        let uses = |row: &&MechanismRow| {
            let needed = known_answers(row).unwrap_or_default();
            test.algorithms().any(|algorithm| needed.contains(&algorithm))
        };
        let (name, standards, count) = (test.name, test.standards, approved().filter(uses).count());
        let answers = test.algorithms().collect::<Vec<_>>().join(", ");
        format!("| {name} | {standards} | {answers} | {count} |")
    });
    rows.collect()
}

/// The variants of `Asker`, with the first sentence of each one's documentation.
fn roles() -> Vec<(String, String)> {
    let source = crate::reference::source(PERMISSIONS);
    let body = source.split("pub enum Asker {").nth(1).unwrap().split('}').next().unwrap();
    let (mut roles, mut text) = (Vec::new(), String::new());
    for line in body.trim().lines().map(str::trim) {
        match line.strip_prefix("///") {
            Some(words) => text.push_str(words),
            None => {
                let sentence = text.split('.').next().unwrap().trim().to_owned();
                roles.push((format!("`{}`", line.trim_end_matches(',')), sentence));
                text.clear();
            }
        }
    }
    roles
}

/// The rows of the permission table, grouped by the roles that they admit.
fn services() -> Vec<String> {
    let (source, roles) = (crate::reference::source(PERMISSIONS), roles());
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for line in source.lines() {
        let row = line.trim().strip_prefix("Action::").and_then(|row| row.split_once("=> ["));
        let Some((service, cells)) = row else { continue };
        let admitted = roles.iter().zip(cells.split(',')).filter(|(_, cell)| cell.contains("YES"));
        let admitted: Vec<_> = admitted.map(|((name, _), _)| name.as_str()).collect();
        groups
            .entry((admitted.len(), admitted))
            .or_default()
            .push(format!("`{}`", service.trim()));
    }
    let row = |((_, roles), services): ((usize, Vec<&str>), Vec<String>)| {
        format!("| {} | {} |", services.join(", "), roles.join(", "))
    };
    groups.into_iter().map(row).collect()
}

/// Replaces the rows of the table that has this heading.
fn with_rows(page: &str, heading: &str, rows: &[String]) -> String {
    let (before, rest) = page.split_once(heading).expect("the page has the table");
    let (_, after) = rest.split_once("\n\n").unwrap();
    let rule = "| --- ".repeat(heading.matches('|').count() - 1);
    format!("{before}{heading}\n{rule}|\n{}\n\n{after}", rows.join("\n"))
}

#[test]
fn security_policy_page_is_current() {
    let roles: Vec<_> = roles().iter().map(|(name, text)| format!("| {name} | {text} |")).collect();
    let page = [
        (
            "| algorithm | standards | known answers | approved mechanisms that use it |",
            algorithms(),
        ),
        ("| role | description |", roles),
        ("| services | roles |", services()),
    ]
    .iter()
    .fold(crate::reference::source(PAGE), |page, (heading, rows)| with_rows(&page, heading, rows));
    crate::reference::check_file(PAGE, &page);
}

/// `tests/repository/tidy/evidence.rs` checks that the cited tests exist.
#[test]
fn each_requirement_names_a_test_or_is_not_claimed() {
    let page = crate::reference::source(PAGE);
    let tables = page.split("| requirement | status | evidence |\n").skip(1);
    let rows = tables.flat_map(|table| table.lines().skip(1).take_while(|line| !line.is_empty()));
    let rows: Vec<Vec<_>> = rows.map(|row| row.split('|').map(str::trim).collect()).collect();
    assert!(!rows.is_empty());
    for row in rows {
        let is_tested = row[2] == "met" && row[3].contains("::");
        assert!(is_tested || ["host", "not met"].contains(&row[2]), "{}", row[1]);
    }
}
