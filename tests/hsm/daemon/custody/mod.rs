//! Attested custody with real daemons, software TPMs and the customer's commands.

mod report;
pub(crate) mod site;
mod slow;

use casemate_sdk::provider::claims::{Create, Start};
use casemate_sdk::provider::{Claim, Custody, ProviderError, Stage};
use casemate_sdk::{
    AttributeType, Attributes, Client, Curve, KeyPairSpec, MechanismType, Refusal, Signer,
};
use casemate_tests::until;

use self::site::{Site, claim, verify_hsm};

/// Returns the new key's public half.
fn generate(user: &Client) -> Vec<u8> {
    let public = Attributes::new().label("signing").token(true);
    let private = public.clone().with_flag(AttributeType::Sign, true);
    let pair = user.generate_key_pair(KeyPairSpec::Ec(Curve::P256), public, private).unwrap();
    user.public_key_der(&pair.private).unwrap().to_vec()
}

fn expect_signs(user: &Client, public: &[u8]) {
    let key = until("the key", || user.find_private_key("signing").ok());
    let signature = Signer::new(&key, MechanismType::EcdsaSha256).finish(user, b"pebble").unwrap();
    let signature = casemate_sdk::ecdsa_signature_to_der(&signature).unwrap();
    casemate_crypto::verify_spki(public, casemate_crypto::Hash::Sha256, b"pebble", &signature)
        .unwrap();
}

fn refusal<T>(result: Result<T, ProviderError>) -> Option<Refusal> {
    match result.err()? {
        ProviderError::Refused(refusal) => Some(refusal),
        other => panic!("{other}"),
    }
}

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn the_customer_verifies_one_hsm_and_the_next_joins_by_itself() {
    let site = Site::new();
    let [first, second] = [1, 2].map(|number| site.machine(number, 1));
    let custody = site.sign_list(1, &[&first, &second]);
    let create = |activation_open| Start::Create(Create { activation_open, ..Create::default() });
    for unsuitable in [
        claim(create(true), custody.clone()),
        claim(create(false), Custody::default()),
        Claim { custody: None, ..claim(create(false), custody.clone()) },
        Claim { passphrase: b"known".to_vec(), ..claim(create(false), custody.clone()) },
    ] {
        assert_eq!(refusal(first.port().claim(unsuitable)), Some(Refusal::ClaimUnsuitable));
    }
    site.create(&first, custody);
    site.sign_list(2, &[&first]);
    site.expect_failure(&verify_hsm(&first, "list-2.pem"), "created with another accept list");
    site.sign_list(3, &[&second]);
    site.expect_failure(&verify_hsm(&first, "list-3.pem"), "not on the list");
    assert!(site.casemate(&verify_hsm(&first, "list-1.pem")).contains("sign cluster.csr"));
    first.port().initialize(&site.certify(&[&first]), &site.customer.pem()).unwrap();
    site.activate();
    let public = generate(&site.user(&first));

    let health = second.run(first.invitation(), Stage::Member);
    expect_signs(&site.user(&second), &public);
    let status = site.status();
    assert_eq!(status["accept-list"]["number"], 1);
    assert_eq!(health.measurement.len(), 32);
    let measurement: String = health.measurement.iter().map(|it| format!("{it:02x}")).collect();
    for hsm in [&status["hsms"][0], &status["hsms"][1]] {
        assert_eq!([&hsm["protection"], &hsm["measurement"]], ["measured-tpm", &measurement]);
    }
    assert!(site.casemate("cluster status").contains(&measurement));
}
