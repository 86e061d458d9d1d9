//! Who can derive the sealing key.

use std::fs;

use casemate_crypto::{Hash, hmac};
use casemate_platform::Platform;
use casemate_protocol::identity::ClusterId;
use casemate_tests::Tpm;

use crate::platform::{booted, open, tool};

const PCRS: &str = "sha256:0,2,4,7,9,11,12,13";
const ATTRIBUTES: &str = "fixedtpm|fixedparent|sensitivedataorigin|adminwithpolicy|noda|sign";

fn key(tpm: &Tpm) -> Vec<u8> {
    open(tpm).sealing_key("test").expose().to_vec()
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn only_the_same_boot_on_the_same_tpm_derives_the_key() {
    let directory = tempfile::tempdir().unwrap();
    let mut tpm = booted(&directory.path().join("own"), 1);
    let mut keys = vec![key(&tpm)];
    // More power losses than the TPM's dictionary-attack protection tolerates.
    for _ in 0..5 {
        drop(tpm);
        tpm = booted(&directory.path().join("own"), 1);
        assert_eq!(key(&tpm), keys[0]);
    }
    tool(&tpm, "tpm2_clear");
    keys.push(key(&tpm));
    for index in casemate_evidence::tpm::PCRS {
        tpm.extend_pcr(index, [9; 32]);
        keys.push(key(&tpm));
    }
    keys.push(key(&booted(&directory.path().join("other"), 1)));
    let count = keys.len();
    keys.sort();
    keys.dedup();
    assert_eq!(keys.len(), count);
}

/// Derives the key with tpm2-tools, from a template with the policy in the file `policy`.
fn derive_with_tools(tpm: &Tpm, attributes: &str, authorization: &str) -> Result<Vec<u8>, String> {
    fs::write(tpm.socket().with_file_name("label"), "casemate/root-key/v1").unwrap();
    tool(tpm, &format!("tpm2_createprimary -C o -G hmac -a {attributes} -L policy -c key.ctx"));
    let output =
        tpm.run("tpm2_hmac", &["-c", "key.ctx", "-g", "sha256", "-p", authorization, "label"]);
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(hmac::sign(Hash::Sha256, &output.stdout, &[b"casemate/sealing-key/v1\0test"])
        .as_ref()
        .to_vec())
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn other_code_on_the_same_tpm_cannot_derive_the_key() {
    let directory = tempfile::tempdir().unwrap();
    let tpm = booted(directory.path(), 1);
    let (key, by_pcrs) = (key(&tpm), format!("pcr:{PCRS}"));
    tool(&tpm, "tpm2_flushcontext --transient-object");
    tool(&tpm, &format!("tpm2_createpolicy --policy-pcr -l {PCRS} -L policy"));
    assert_eq!(derive_with_tools(&tpm, ATTRIBUTES, &by_pcrs).as_ref(), Ok(&key));

    // Another boot loader runs first, and then makes the image's measurements.
    let tpm = tpm.restart();
    tpm.extend_pcr(4, [9; 32]);
    tpm.boot(1);
    let refused = derive_with_tools(&tpm, ATTRIBUTES, &by_pcrs).unwrap_err();
    assert!(refused.contains("a policy check failed"), "{refused}");
    let refused = derive_with_tools(&tpm, ATTRIBUTES, "").unwrap_err();
    assert!(refused.contains("authValue or authPolicy is not available"), "{refused}");
    assert_ne!(derive_with_tools(&tpm, &format!("{ATTRIBUTES}|userwithauth"), "").unwrap(), key);
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn the_tpm_itself_derives_a_clusters_key_from_its_id() {
    let directory = tempfile::tempdir().unwrap();
    let tpm = booted(directory.path(), 1);
    let key = open(&tpm).cluster_sealing_key(ClusterId::from_bytes(*b"0123456789")).unwrap();
    tool(&tpm, "tpm2_flushcontext --transient-object");
    tool(&tpm, &format!("tpm2_createpolicy --policy-pcr -l {PCRS} -L policy"));
    tool(&tpm, &format!("tpm2_createprimary -C o -G hmac -a {ATTRIBUTES} -L policy -c key.ctx"));
    fs::write(directory.path().join("label"), "casemate/cluster-sealing-key/v10123456789").unwrap();
    assert_eq!(
        tool(&tpm, &format!("tpm2_hmac -c key.ctx -g sha256 -p pcr:{PCRS} label")),
        key.expose()
    );
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn an_unusable_tpm_is_refused_with_the_cause() {
    let directory = tempfile::tempdir().unwrap();
    let cause = |tpm: &Tpm| Platform::open(Some(&tpm.socket())).unwrap_err().to_string();
    let tpm = Tpm::start(directory.path());
    assert!(cause(&tpm).starts_with("PCR 0 is zero"), "{}", cause(&tpm));
    tpm.boot(1);
    for hierarchy in ["endorsement", "owner"] {
        tool(&tpm, &format!("tpm2_changeauth -c {hierarchy} secret"));
        assert!(
            cause(&tpm).contains(&format!("{hierarchy} hierarchy has a password")),
            "{}",
            cause(&tpm)
        );
    }
    tool(&tpm, "tpm2_pcrallocate sha256:none+sha384:all");
    let tpm = tpm.restart();
    assert!(cause(&tpm).contains("SHA-256 PCR bank is off"), "{}", cause(&tpm));

    let file = directory.path().join("file");
    fs::write(&file, "unchanged").unwrap();
    let refused = Platform::open(Some(&file)).unwrap_err().to_string();
    assert!(refused.contains("neither a character device nor a socket"), "{refused}");
    assert_eq!(fs::read(&file).unwrap(), b"unchanged");
}
