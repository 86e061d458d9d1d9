//! Generates the security policy's table of approved services.

use casemate_crypto::rsa::MODULUS_BITS_MAX;
use casemate_protocol::Mechanism;
use casemate_protocol::mechanisms::Functions;

use super::rules::{
    COUNTER_BITS_MAX, Keys, MAC_BYTES_MIN, MODULUS_BITS_MIN, Parameters, ROUNDS_MIN,
    SALT_BYTES_MIN, SECRET_BYTES_MIN, TAG_BITS_MIN,
};
use super::table::{SERVICES, Service};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/operate/fips.md");
const HEADING: &str =
    "| mechanisms | functions | key | parameters and input |\n| --- | --- | --- | --- |\n";

fn function(function: &Functions) -> &'static str {
    match *function {
        Functions::ENCRYPT => "encrypt",
        Functions::DECRYPT => "decrypt",
        Functions::SIGN => "sign",
        Functions::VERIFY => "verify",
        Functions::GENERATE | Functions::GENERATE_KEY_PAIR => "generate",
        Functions::WRAP => "wrap",
        Functions::UNWRAP => "unwrap",
        Functions::DERIVE => "derive",
        Functions::ENCAPSULATE => "encapsulate",
        Functions::DECAPSULATE => "decapsulate",
        other => panic!("{other:?} is no service of the module"),
    }
}

fn keys(keys: Keys) -> String {
    match keys {
        Keys::None => format!("a new secret of {SECRET_BYTES_MIN} bytes or more"),
        Keys::Aes => "AES-128, -192 or -256".into(),
        Keys::TripleDes => "two or three different DES keys, with no equal neighbors".into(),
        Keys::Secret => format!("{SECRET_BYTES_MIN} bytes or more"),
        Keys::SecretOfAnyLength => "any length".into(),
        Keys::Rsa => {
            format!("an even number of bits from {MODULUS_BITS_MIN} to {MODULUS_BITS_MAX}")
        }
        Keys::NistCurve => "P-224, P-256, P-384 or P-521".into(),
        Keys::NistCurveOrSecp256k1 => "P-224, P-256, P-384, P-521 or secp256k1".into(),
        Keys::Ed25519 => "Ed25519".into(),
        Keys::MlDsa => "ML-DSA-44, -65 or -87".into(),
        Keys::MlKem => "ML-KEM-512, -768 or -1024".into(),
    }
}

fn parameters(parameters: Parameters) -> String {
    let hashes = |with_sha_1| if with_sha_1 { "SHA-1, SHA-2 or SHA-3" } else { "SHA-2 or SHA-3" };
    let (any, signing) = (hashes(true), hashes(false));
    match parameters {
        Parameters::None => "none".into(),
        Parameters::Mode => "any IV or counter".into(),
        Parameters::GcmGeneratedIv => {
            format!("an IV that the HSM generates; a tag of {TAG_BITS_MIN} bits or more")
        }
        Parameters::GcmAnyIv => format!("any IV; a tag of {TAG_BITS_MIN} bits or more"),
        Parameters::Envelope => "any; a data key is random data of any length".into(),
        Parameters::KeyWrapIv => "the default IV of KW or KWP".into(),
        Parameters::MacLength => format!("a MAC of {MAC_BYTES_MIN} bytes or more"),
        Parameters::Oaep => format!("OAEP with {any}"),
        Parameters::PssSigning => format!("{signing}; a salt no longer than the digest"),
        Parameters::PssVerifying => format!("{any}; a salt no longer than the digest"),
        Parameters::DigestInfo { with_sha_1 } => format!("a DigestInfo of {}", hashes(with_sha_1)),
        Parameters::Digest { with_sha_1 } => {
            format!("input as long as a digest of {}", hashes(with_sha_1))
        }
        Parameters::Eddsa => "Ed25519 without a context, or Ed25519ph".into(),
        Parameters::MlDsa => "any context".into(),
        Parameters::Ecdh => format!(
            "the one-step or X9.63 KDF with {any}; or no KDF, for the whole secret as a generic secret or HKDF key"
        ),
        Parameters::Hkdf => format!("{any}; either step or both"),
        Parameters::CounterKdf => {
            format!("HMAC or AES-CMAC; a counter of up to {COUNTER_BITS_MAX} bits")
        }
        Parameters::Pbkdf2 => format!(
            "{any}; at least {ROUNDS_MIN} iterations, {SALT_BYTES_MIN} bytes of salt and {SECRET_BYTES_MIN} bytes of password"
        ),
    }
}

fn line(service: &Service) -> String {
    let name = |it: &Mechanism| format!("`{}`", it.row().name.trim_start_matches("CKM_"));
    let mechanisms: Vec<_> = service.mechanisms.iter().map(name).collect();
    let functions: Vec<_> = service.functions.iter().map(function).collect();
    let (keys, parameters) = (keys(service.keys), parameters(service.parameters));
    format!("| {} | {} | {keys} | {parameters} |\n", mechanisms.join(", "), functions.join(", "))
}

#[test]
fn the_generated_table_of_the_policy_is_current() {
    let page = std::fs::read_to_string(PAGE).unwrap();
    let (before, rest) = page.split_once(HEADING).unwrap();
    let (_, after) = rest.split_once("\n\n").unwrap();
    let rows: String = SERVICES.iter().map(line).collect();
    let current = format!("{before}{HEADING}{rows}\n{after}");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(PAGE, current).unwrap();
    } else {
        assert!(page == current, "{PAGE} is outdated: run this test with UPDATE=1");
    }
}
