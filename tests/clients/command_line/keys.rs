//! `casemate key …`.

use crate::shell::Shell;

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn keys_are_generated_listed_and_deleted() {
    let shell = Shell::start();
    let aes = shell.json("key generate-symmetric aes --label aes --key-length-bytes 32");
    let attributes = &aes["key"]["attributes"];
    assert_eq!(attributes["class"], "secret-key");
    assert_eq!(attributes["key-type"], "aes");
    assert_eq!(attributes["sensitive"], true);
    assert_eq!(attributes["extractable"], false);
    assert_eq!(attributes["key-length-bytes"], 32);
    let reference = aes["key"]["key-reference"].as_str().unwrap();
    assert_eq!(reference.len(), "0x0000000000000000".len());
    shell.run("key generate-symmetric generic-secret --label s --key-length-bytes 64").done();
    let found = shell.json(&format!("key list --filter key-reference={reference}"));
    assert_eq!(found["matched_keys"][0]["attributes"], serde_json::json!({ "label": "aes" }));
    assert_eq!(found["total_key_count"], 1);
    let wrong = shell.run("key generate-symmetric aes --label x --key-length-bytes 17");
    wrong.refused("out of range");
    let exportable = "key generate-symmetric aes --label out --key-length-bytes 16 --attributes extractable=true";
    let out = shell.json(exportable);
    assert_eq!(out["key"]["attributes"]["extractable"], true);
    let set =
        |change: &str| shell.run(&format!("key set-attribute --filter attr.label=aes {change}"));
    assert_eq!(set("--name wrap --value true").done(), "Attribute set successfully\n");
    let found = shell.json("key list --verbose --filter attr.label=aes");
    assert_eq!(found["matched_keys"][0]["attributes"]["wrap"], true);
    set("--name trusted --value true").refused("cannot be set here");
    set("--name color --value red").exited(2, "unknown attribute color");
    shell.run("key delete --filter attr.label=aes").done();
    shell.run("key delete --filter attr.label=aes").refused("matched no key");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn key_pairs_of_every_type_are_generated() {
    let shell = Shell::start();
    let pair = |kind: &str, label: &str| {
        let line = format!(
            "key generate-asymmetric-pair {kind} --public-label {label} --private-label {label}"
        );
        shell.json(&line)
    };
    for curve in
        ["prime256v1", "secp224r1", "secp384r1", "secp521r1", "secp256k1", "ed25519", "x25519"]
    {
        let generated = pair(&format!("ec --curve {curve}"), curve);
        assert_eq!(generated["public_key"]["attributes"]["curve"], curve);
        assert_eq!(generated["private_key"]["attributes"]["class"], "private-key");
    }
    let generated = pair("ec --curve secp256r1", "aws");
    assert_eq!(generated["public_key"]["attributes"]["curve"], "prime256v1");
    let generated = pair("rsa --modulus-size-bits 2048", "rsa");
    assert_eq!(generated["public_key"]["attributes"]["public-exponent"], "0x010001");
    pair("ml-dsa --mldsa-algorithm ML-DSA-44", "ml");
    let ambiguous = shell.run("key delete --filter attr.label=rsa");
    ambiguous.refused("Key selection criteria matched 2 keys. Refine selection criteria");
    let line = "key generate-asymmetric-pair ec --curve nist --public-label x --private-label x";
    shell.run(line).exited(2, "unknown curve nist");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn key_list_is_paginated() {
    let shell = Shell::start();
    for number in 0..5 {
        let line =
            format!("key generate-symmetric aes --label page-{number} --key-length-bytes 16");
        shell.run(&line).done();
    }
    let first = shell.json("key list --max-items 3");
    assert_eq!(first["returned_key_count"], 3);
    assert_eq!(first["total_key_count"], 5);
    let token = first["next_token"].as_str().unwrap();
    let text = shell.run("key list --max-items 3").done();
    assert!(text.contains(&format!("next page: --starting-token {token}")), "{text}");
    let second = shell.json(&format!("key list --max-items 3 --starting-token {token}"));
    assert_eq!(second["returned_key_count"], 2);
    assert!(second.get("next_token").is_none());
    let verbose = shell.json("key list --verbose --filter attr.label=page-0 attr.class=secret-key");
    let owner = &verbose["matched_keys"][0]["key-info"]["key-owners"][0]["username"];
    assert_eq!(owner, "app");
    assert_eq!(shell.run("key list --filter attr.label=nowhere").done(), "no keys\n");
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn public_keys_are_imported() {
    let shell = Shell::start();
    shell.openssl("ecparam -name prime256v1 -genkey -noout -out ec.pem");
    shell.openssl("ec -in ec.pem -pubout -out ec.pub");
    shell.openssl("genrsa -out rsa.pem 2048");
    shell.openssl("rsa -in rsa.pem -pubout -out rsa.pub");
    let ec = shell.json("key import pem --path ec.pub --label ec --key-type-class ec-public");
    assert_eq!(ec["key"]["attributes"]["curve"], "prime256v1");
    assert_eq!(ec["message"], "Successfully imported key");
    let rsa = "key import pem --path rsa.pub --label rsa --key-type-class";
    shell.run(&format!("{rsa} ec-public")).refused("rsa.pub: contains no EC public key");
    shell.run(&format!("{rsa} rsa-public")).done();
    shell
        .run("key import pem --path rsa.pem --label no")
        .refused("expected a public key, but found a private key");
    shell.run("key import pem --path nowhere --label no").refused("nowhere: No such file");
    shell.openssl("req -x509 -newkey ed25519 -nodes -keyout ed.key -subj /CN=x -out ed.crt");
    let certified = shell.json("key import pem --path ed.crt --label ed");
    assert_eq!(certified["key"]["attributes"]["curve"], "ed25519");
    // A signature by OpenSSL verifies with the imported key.
    shell.write("message", b"a message");
    shell.openssl("dgst -sha256 -sign rsa.pem -out signature message");
    let verify = "crypto verify rsa-pkcs --key-filter attr.label=rsa --data-path message --signature-path signature";
    shell.run(verify).done();
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn brainpool_keys_are_generated_attested_and_imported() {
    let shell = Shell::start();
    shell.write("message", b"a message");
    for (curve, bytes) in
        [("brainpoolP256r1", 32), ("brainpoolP384r1", 48), ("brainpoolP512r1", 64)]
    {
        let labels = "--public-label new.pub --private-label new";
        let pair = shell.json(&format!("key generate-asymmetric-pair ec --curve {curve} {labels}"));
        assert_eq!(pair["private_key"]["attributes"]["curve"], curve);
        let [new, public] =
            ["new", "new.pub"].map(|it| format!("attr.label={it} attr.curve={curve}"));
        shell
            .run(&format!("key generate-file --encoding pem --path {curve}.pub --filter {public}"))
            .done();
        let text = shell.openssl(&format!("pkey -pubin -in {curve}.pub -noout -text"));
        assert!(String::from_utf8(text).unwrap().contains(curve));
        shell.run(&format!("key attest --path {curve}.json --filter {new}")).done();
        let facts = shell.run(&format!("key verify-attestation --path {curve}.json")).done();
        assert!(facts.contains(curve), "{facts}");

        shell.openssl(&format!("ecparam -name {curve} -genkey -noout -out key.pem"));
        shell.openssl("ec -in key.pem -pubout -out key.pub");
        shell.run(&format!("key import private-key --path key.pem --label {curve}")).done();
        shell.run(&format!("key import pem --path key.pub --label {curve}.pub")).done();
        let crypto = |verb: &str, label: &str, option: &str| {
            let key = format!("--key-filter attr.label={curve}{label}");
            shell
                .run(&format!("crypto {verb} ecdsa {key} --data-path message {option} signature"))
                .done()
        };
        crypto("sign", "", "--output-path");
        crypto("verify", ".pub", "--signature-path");
        let signature = std::fs::read(shell.file("signature")).unwrap();
        assert_eq!(signature.len(), 2 * bytes);
        shell.write("der", &casemate_sdk::ecdsa_signature_to_der(&signature).unwrap());
        shell.openssl("dgst -sha256 -verify key.pub -signature der message");
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn filters_and_attributes_are_checked() {
    let shell = Shell::start();
    let aes = "key generate-symmetric aes --label x --key-length-bytes 16 --attributes";
    shell.run(&format!("{aes} colour=red")).exited(2, "unknown attribute colour");
    shell
        .run(&format!("{aes} extractable=maybe"))
        .exited(2, "maybe is not a valid value for extractable");
    shell.run(&format!("{aes} extractable")).exited(2, "is not NAME=VALUE");
    shell.run("key list --filter label=x").exited(2, "is not attr.NAME=VALUE");
    shell.run("key list --filter key-reference=zz").exited(2, "zz is not a key reference");
    shell.run("key delete").exited(2, "--filter");
}
