//! What each derivation discloses about its base key.

use casemate_protocol::Mechanism;
use casemate_protocol::mechanisms::{Functions, MECHANISMS};

/// What the value of a derived key discloses.
#[derive(Clone, Copy)]
enum Disclosure {
    /// Nothing, because the function is one-way.
    Nothing,
    /// The base key.
    Key,
    /// Data that is encrypted under the base key.
    Keystream,
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the assertion below finds an omission")]
const fn disclosure(mechanism: Mechanism) -> Option<Disclosure> {
    match mechanism {
        Mechanism::Ecdh1Derive
        | Mechanism::Ecdh1CofactorDerive
        | Mechanism::HkdfDerive
        | Mechanism::Sp800108CounterKdf
        | Mechanism::CloudHsmCounterKdf
        | Mechanism::MlKem => Some(Disclosure::Nothing),
        Mechanism::ConcatenateBaseAndKey
        | Mechanism::ConcatenateBaseAndData
        | Mechanism::ConcatenateDataAndBase
        | Mechanism::XorBaseAndData => Some(Disclosure::Key),
        Mechanism::AesEcbEncryptData | Mechanism::AesCbcEncryptData => Some(Disclosure::Keystream),
        _ => None,
    }
}

const _: () = {
    let mut rows = MECHANISMS;
    while let [row, rest @ ..] = rows {
        let derives = row.functions.contains(Functions::DERIVE)
            || row.functions.contains(Functions::ENCAPSULATE)
            || row.functions.contains(Functions::DECAPSULATE);
        assert!(
            derives == disclosure(row.mechanism).is_some(),
            "`disclosure` must list exactly the mechanisms that derive a key"
        );
        rows = rest;
    }
};

/// Whether the derived key reveals the base key, or its keystream.
pub(crate) const fn reveals_base_key(mechanism: Mechanism) -> bool {
    match disclosure(mechanism) {
        Some(Disclosure::Key | Disclosure::Keystream) => true,
        Some(Disclosure::Nothing) | None => false,
    }
}

/// Whether `C_Encrypt` with the base key yields the derived key's value.
pub(super) const fn encrypts_data(mechanism: Mechanism) -> bool {
    matches!(disclosure(mechanism), Some(Disclosure::Keystream))
}
