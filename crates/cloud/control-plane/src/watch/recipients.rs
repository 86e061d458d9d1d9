//! Identifies a service cluster's backup recipients by their keys, because whoever sets a recipient
//! also chooses its name.

use std::io;

use casemate_crypto::digest;
use casemate_sdk::admin::backup::Recipient;
use casemate_sdk::provider::{NO_RECIPIENT_SHA256, Source};

use crate::context::Context;
use crate::context::error::{Result, waiting};
use crate::deployment::observation::View;

/// The name of the [`placeholder`]. The name proves nothing.
pub(super) const NOBODY: &str = "nobody";

/// ML-KEM-768's modulus, and the number of coefficients in one of its public keys.
const MODULUS: u16 = 3_329;
const COEFFICIENTS: usize = 768;

/// A backup recipient that an admin has set.
#[derive(Clone, Debug)]
pub(crate) struct FoundRecipient {
    pub(crate) name: String,
    pub(crate) key_sha256: [u8; 32],
}

impl FoundRecipient {
    pub(crate) fn is_placeholder(&self) -> bool {
        self.key_sha256 == NO_RECIPIENT_SHA256
    }
}

/// Returns the recipient that a rotation puts in the place of unknown ones, because a cluster's
/// list of recipients cannot be emptied.
///
/// The public key consists of hash values, so that no private key for it has ever been known. It is
/// the same in every installation, so recognizing it needs no record that a restore could lose or a
/// thief could forge.
pub(crate) fn placeholder() -> Recipient {
    let hash = |part: &[u8], number: u32| {
        digest::sha256(&[b"casemate/no-recipient/v1/", part, &number.to_be_bytes()])
    };

    // FIPS 203 packs two coefficients into three bytes, and demands that each is below the modulus.
    let candidates = (0..u32::MAX).map(|number| {
        let [low, middle, high, ..] = hash(b"coefficients", number);
        [low, middle, high]
    });
    let pairs = candidates.filter(|&[low, middle, high]| {
        u16::from_le_bytes([low, middle]) & 0xfff < MODULUS
            && u16::from_le_bytes([middle, high]) >> 4 < MODULUS
    });

    let mut key = Vec::from_iter(pairs.take(COEFFICIENTS / 2).flatten());
    key.extend(hash(b"matrix", 0));
    key.extend(hash(b"x25519", 0));
    Recipient { name: NOBODY.into(), key }
}

/// Lists the recipients that an admin has set.
///
/// The cluster's status has only their names, and their keys show only in a backup's header. So
/// this takes a backup, unless there is no such recipient.
pub(crate) fn read(context: &Context, view: &View) -> Result<Vec<FoundRecipient>> {
    // Under managed custody, the last recipient is the one that was set through the provider port.
    let names = &view.status.backup_recipients;
    let count = names.len().saturating_sub(view.health.managed.into());
    if count == 0 {
        return Ok(Vec::new());
    }

    // The backup is read to its end, because an abandoned one occupies one of the HSM's streams.
    let mut hsm = view.from.connect(context)?;
    let mut backup = hsm.start_backup(Source::Majority)?;
    let keys = backup.link().recipients();
    io::copy(&mut backup, &mut io::sink())?;
    if keys.len() != names.len() {
        return Err(waiting("the backup recipients have just changed"));
    }

    let recipients = names.iter().cloned().zip(keys).take(count);
    Ok(recipients.map(|(name, key_sha256)| FoundRecipient { name, key_sha256 }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clusters keep this key, so another value would make every one of them report a recipient.
    #[test]
    fn the_placeholder_is_a_valid_key_that_never_changes() {
        let key = placeholder().key;
        assert!(casemate_crypto::hybrid::seal(&key, &[], &[]).is_ok());
        assert_eq!(digest::sha256(&[&key]), NO_RECIPIENT_SHA256);
        assert_eq!(
            hex::encode(NO_RECIPIENT_SHA256),
            "010ed294f5ba0d7b73477b60e71933b24cad2a203444e9e9ba81b7d494d45264"
        );
    }
}
