//! Library, slot, token and mechanism information (PKCS#11 3.2 §5.4 and §5.5).

use casemate_sdk::{Credentials, Functions, KeyType, MECHANISMS, MechanismType, cloudhsm};
use cryptoki_sys as ck;

use crate::code::Result;
use crate::mechanism;
use crate::profile::is_cloudhsm;
use crate::sessions::SESSIONS_MAX;
use crate::token::Token;
use crate::ulong::{narrow, widen};

/// The version of Casemate.
const VERSION: ck::CK_VERSION = ck::CK_VERSION {
    major: number(env!("CARGO_PKG_VERSION_MAJOR")),
    minor: number(env!("CARGO_PKG_VERSION_MINOR")),
};

const fn number(digits: &str) -> u8 {
    match u8::from_str_radix(digits, 10) {
        Ok(number) => number,
        Err(_) => u8::MAX,
    }
}

/// Pads with blanks, never a NUL (PKCS#11 3.2 §3.1).
fn padded<const N: usize>(text: &str) -> [u8; N] {
    let mut bytes = text.bytes().chain(std::iter::repeat(b' '));
    std::array::from_fn(|_| bytes.next().unwrap_or(b' '))
}

const MANUFACTURER: &str = "Casemate";

/// `C_GetInfo`
pub(crate) fn info(interface: ck::CK_VERSION) -> ck::CK_INFO {
    ck::CK_INFO {
        cryptokiVersion: interface,
        manufacturerID: padded(MANUFACTURER),
        flags: 0,
        libraryDescription: padded("Casemate PKCS#11 module"),
        libraryVersion: VERSION,
    }
}

/// `C_GetSlotInfo`
pub(crate) fn slot_info() -> ck::CK_SLOT_INFO {
    ck::CK_SLOT_INFO {
        slotDescription: padded("Casemate cluster"),
        manufacturerID: padded(MANUFACTURER),
        flags: ck::CKF_TOKEN_PRESENT,
        hardwareVersion: VERSION,
        firmwareVersion: VERSION,
    }
}

/// `C_GetTokenInfo`, without contacting an HSM.
pub(crate) fn token_info(token: &Token) -> ck::CK_TOKEN_INFO {
    let (sessions, writing) = token.sessions.count();
    ck::CK_TOKEN_INFO {
        label: padded(&token.label),
        manufacturerID: padded(MANUFACTURER),
        model: padded("Casemate HSM"),
        serialNumber: padded(&token.serial),
        flags: ck::CKF_RNG
            | ck::CKF_LOGIN_REQUIRED
            | ck::CKF_USER_PIN_INITIALIZED
            | ck::CKF_TOKEN_INITIALIZED,
        ulMaxSessionCount: narrow(SESSIONS_MAX),
        ulSessionCount: narrow(sessions),
        ulMaxRwSessionCount: narrow(SESSIONS_MAX),
        ulRwSessionCount: narrow(writing),
        ulMaxPinLen: narrow(Credentials::PIN_LEN_MAX),
        ulMinPinLen: narrow(Credentials::PIN_LEN_MIN),
        ulTotalPublicMemory: ck::CK_UNAVAILABLE_INFORMATION,
        ulFreePublicMemory: ck::CK_UNAVAILABLE_INFORMATION,
        ulTotalPrivateMemory: ck::CK_UNAVAILABLE_INFORMATION,
        ulFreePrivateMemory: ck::CK_UNAVAILABLE_INFORMATION,
        hardwareVersion: VERSION,
        firmwareVersion: VERSION,
        utcTime: padded(""),
    }
}

/// The numbers of all mechanisms, in the order of the table. The `cloudhsm` profile adds AWS's aliases.
pub(crate) fn mechanisms(token: &Token) -> Vec<ck::CK_MECHANISM_TYPE> {
    let aliases = cloudhsm::MECHANISM_ALIASES.iter().filter(|_| is_cloudhsm(&token.client));
    let numbers = MECHANISMS.iter().map(|row| row.mechanism.number());
    numbers.chain(aliases.map(|alias| alias.number)).map(narrow).collect()
}

/// `C_GetMechanismInfo`
pub(crate) fn mechanism_info(
    token: &Token,
    number: ck::CK_MECHANISM_TYPE,
) -> Result<ck::CK_MECHANISM_INFO> {
    let row = mechanism::look_up(number)?;
    let on_curve = |key_type: &KeyType| {
        matches!(key_type, KeyType::Ec | KeyType::EcEdwards | KeyType::EcMontgomery)
    };
    let mut flags = narrow(row.functions.0);
    if row.key_types.iter().any(on_curve) {
        flags |= ck::CKF_EC_F_P | ck::CKF_EC_OID | ck::CKF_EC_UNCOMPRESS;
    }
    if row.mechanism == MechanismType::AesGcm {
        flags |= ck::CKF_MESSAGE_ENCRYPT | ck::CKF_MESSAGE_DECRYPT;
    }
    let alias = cloudhsm::mechanism_alias(widen(number));
    let (mut least, mut most) =
        alias.map_or((row.key_size_min, row.key_size_max), |it| it.key_sizes);
    if row.functions.contains(Functions::DIGEST) {
        (least, most) = (0, 0);
    } else if is_cloudhsm(&token.client) {
        flags |= ck::CKF_HW;
    }
    Ok(ck::CK_MECHANISM_INFO { ulMinKeySize: narrow(least), ulMaxKeySize: narrow(most), flags })
}
