//! Signs a file of any size with a stored P-256 key, which the first run generates.
//!
//! Usage: `sign FILE`. Writes `FILE.sig` and `FILE.pub`, both in DER.

use std::fs::{self, File};
use std::io::Read as _;

use casemate_sdk::{
    AttributeType, Attributes, Client, Credentials, Curve, Error, KeyPairSpec, MechanismType,
    Refusal, Signer, ecdsa_signature_to_der,
};

const LABEL: &str = "example-signing";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let path = std::env::args().nth(1).ok_or("usage: sign FILE")?;
    let mut file = File::open(&path)?;
    let client = Client::connect()?;
    client.login(&Credentials::from_env()?)?;

    let key = match client.find_private_key(LABEL) {
        Err(Error::Refused(Refusal::ObjectNotFound)) => {
            let public = Attributes::new().label(LABEL).token(true);
            let private = public.clone().with_flag(AttributeType::Sign, true);
            client.generate_key_pair(KeyPairSpec::Ec(Curve::P256), public, private)?.private
        }
        found => found?,
    };

    let mut signer = Signer::new(&key, MechanismType::EcdsaSha256);
    let mut chunk = vec![0; 64 << 10];
    while let length @ 1.. = file.read(&mut chunk)? {
        signer.update(&client, &chunk[..length])?;
    }
    let signature = signer.finish(&client, &[])?;

    fs::write(format!("{path}.sig"), ecdsa_signature_to_der(&signature)?)?;
    fs::write(format!("{path}.pub"), client.public_key_der(&key)?)?;
    Ok(client.logout()?)
}
