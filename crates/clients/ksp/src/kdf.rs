//! The key derivation functions of `NCryptDeriveKey`.

use casemate_crypto::{Hash, digest, hmac};
use casemate_sdk::Buffer;

use crate::error::{Nte, Result};
use crate::text;

// The `KDF_*` buffer types.
const HASH_ALGORITHM: u32 = 0;
const SECRET_PREPEND: u32 = 1;
const SECRET_APPEND: u32 = 2;
const HMAC_KEY: u32 = 3;

pub(crate) fn derive(
    kdf: &str,
    secret: &[u8],
    parameters: &[(u32, &[u8])],
    secret_is_hmac_key: bool,
) -> Result<Buffer> {
    let all = |kind| parameters.iter().filter(move |it| it.0 == kind).map(|it| it.1);
    let name = all(HASH_ALGORITHM).next().map(|it| text::from_bytes(it).unwrap_or_default());
    let hash = match name.as_deref() {
        None | Some("SHA1") => Hash::Sha1,
        Some("SHA256") => Hash::Sha256,
        Some("SHA384") => Hash::Sha384,
        Some("SHA512") => Hash::Sha512,
        Some(_) => return Err(Nte::NotSupported.into()),
    };
    let input: Vec<&[u8]> = all(SECRET_PREPEND).chain([secret]).chain(all(SECRET_APPEND)).collect();
    match kdf {
        // BCRYPT_KDF_RAW_SECRET is little-endian.
        "TRUNCATE" => Ok(secret.iter().rev().copied().collect::<Vec<u8>>().into()),
        "HASH" => {
            let mut hasher = digest::Hasher::new(hash);
            input.iter().for_each(|part| hasher.update(part));
            Ok(Buffer::from(&hasher.finish()))
        }
        "HMAC" => {
            let key =
                if secret_is_hmac_key { secret } else { all(HMAC_KEY).next().unwrap_or_default() };
            Ok(Buffer::from(&hmac::sign(hash, key, &input)))
        }
        _ => Err(Nte::NotSupported.into()),
    }
}
