//! Provider and key properties, by the values of the `NCRYPT_*_PROPERTY` constants.

use casemate_sdk::{Attributes, Curve, limits};

use crate::algorithm::{CURVES, curve_name, usage};
use crate::blob::{self, Format};
use crate::error::{Nte, Result, ensure};
use crate::flags::{MACHINE_KEY, PERSIST, PERSIST_ONLY};
use crate::key::{DEFAULT_RSA_BITS, Key, State};
use crate::provider::Provider;
use crate::store::{self, ALLOW_EXPORT, ALLOW_PLAINTEXT_EXPORT, Description};
use crate::text;

/// `NCRYPT_IMPL_HARDWARE_FLAG`: keys are kept outside this computer.
const IMPL_HARDWARE: u32 = 1;
const RSA_BITS_MAX: u64 = 4_096;
const RSA_BITS_STEP: u64 = 1_024;
const TRANSIENT_MAX: usize = 64;
/// Hints for dialogs, which this provider never shows.
const DIALOG_HINTS: [&str; 2] = ["HWND Handle", "Use Context"];

fn dword(number: impl TryInto<u32>) -> Vec<u8> {
    blob::dword(number).to_vec()
}

fn parse_dword(value: &[u8]) -> Result<u32> {
    Ok(u32::from_le_bytes(value.try_into().map_err(|_length| Nte::InvalidParameter)?))
}

pub(crate) fn of_provider(provider: &Provider, name: &str) -> Result<Vec<u8>> {
    let version = |part: &str| part.parse::<u16>().unwrap_or_default().to_le_bytes();
    Ok(match name {
        "Name" => text::to_bytes(&provider.name),
        "Impl Type" => dword(IMPL_HARDWARE),
        "Version" => {
            [env!("CARGO_PKG_VERSION_MINOR"), env!("CARGO_PKG_VERSION_MAJOR")].map(version).concat()
        }
        "Max Name Length" => dword(limits::LABEL_BYTES_MAX),
        // The HSM's users control access. Accepting an ACL would promise a check that never happens.
        "Security Descr Support" | "Enabled Use Count" => dword(0),
        _ => return Err(Nte::NotSupported.into()),
    })
}

pub(crate) fn set_on_provider(name: &str) -> Result {
    ensure(DIALOG_HINTS.contains(&name), Nte::NotSupported)
}

fn bits(key: &Key) -> u64 {
    match &key.state {
        State::Finalized { public, .. } => public.bits(),
        State::Draft(draft) if key.is_rsa() => {
            draft.imported.as_ref().map_or(draft.rsa_bits, |it| it.public.bits())
        }
        State::Draft(_) => key.description.algorithm.curve.map_or(0, Curve::bits),
    }
}

/// An absent property is `NTE_NOT_FOUND`, the only error that .NET tolerates.
pub(crate) fn of_key(key: &Key, name: &str, flags: u32) -> Result<Vec<u8>> {
    let custom = || key.transient.get(name).cloned().ok_or(Nte::NotFound);
    if flags & PERSIST_ONLY != 0 {
        return Ok(custom()?);
    }
    let Description { algorithm, usage, export_policy, .. } = key.description;
    Ok(match name {
        "Name" | "Unique Name" => {
            text::to_bytes(key.description.name.as_ref().ok_or(Nte::NotFound)?)
        }
        "Algorithm Name" => text::to_bytes(&algorithm.name()),
        "Algorithm Group" => text::to_bytes(algorithm.group.name()),
        "ECCCurveName" => text::to_bytes(&curve_name(algorithm.curve.ok_or(Nte::NotFound)?)),
        "Length" | "PublicKeyLength" => dword(bits(key)),
        // Minimum, maximum, increment, default.
        "Lengths" if key.is_rsa() => {
            [DEFAULT_RSA_BITS, RSA_BITS_MAX, RSA_BITS_STEP, DEFAULT_RSA_BITS].map(dword).concat()
        }
        "Lengths" => [bits(key), bits(key), 0, bits(key)].map(dword).concat(),
        "Block Length" if key.is_rsa() => dword(bits(key).div_ceil(8)),
        "SignatureLength" => dword(key.public()?.output_len()),
        "Export Policy" => dword(export_policy),
        "Key Usage" => dword(usage),
        "Key Type" => dword(if key.machine { MACHINE_KEY } else { 0 }),
        "SmartCardKeyCertificate" => {
            let (name, object) = key.persisted().ok_or(Nte::NotFound)?;
            store::certificate(&*key.provider.client()?, name, object)?.to_vec()
        }
        "Impl Type" | "Security Descr" | "Security Descr Support" => {
            of_provider(&key.provider, name)?
        }
        _ => custom()?,
    })
}

pub(crate) fn set_on_key(key: &mut Key, name: &str, value: &[u8], flags: u32) -> Result {
    if flags & PERSIST_ONLY != 0 {
        return set_custom(key, name, value, flags);
    }
    if let Ok(format) = Format::parse(name) {
        return key.set_material(blob::decode(format, value)?);
    }
    match name {
        "Length" => set_bits(key, parse_dword(value)?.into()),
        "ECCCurveName" => {
            let name = text::from_bytes(value).ok_or(Nte::InvalidParameter)?;
            let curve = CURVES.into_iter().find(|&it| curve_name(it).eq_ignore_ascii_case(&name));
            set_bits(key, curve.ok_or(Nte::NotSupported)?.bits())
        }
        "Export Policy" => {
            let export_policy = parse_dword(value)?;
            ensure(
                export_policy & !(ALLOW_EXPORT | ALLOW_PLAINTEXT_EXPORT) == 0,
                Nte::NotSupported,
            )?;
            let changed = Description { export_policy, ..key.description.clone() };
            update(key, changed.with_export_policy(Attributes::new()), changed)
        }
        "Key Usage" => {
            let wanted = parse_dword(value)?;
            let usage = wanted & key.description.algorithm.group.usages();
            ensure(usage != 0 && wanted & !usage::ALL == 0, Nte::NotSupported)?;
            let changed = Description { usage, ..key.description.clone() };
            update(key, changed.with_usage(Attributes::new()), changed)
        }
        "SmartCardKeyCertificate" => {
            let (name, object) = key.persisted().ok_or(Nte::BadKeyState)?;
            store::set_certificate(&*key.provider.client()?, name, object, value)
        }
        // The second field asks for a consent dialog.
        "UI Policy" => {
            ensure(parse_dword(value.get(4..8).unwrap_or_default())? == 0, Nte::NotSupported)
        }
        "Security Descr" | "SmartCardPin" | "SmartCardSecurePin" | "ECCParameters" => {
            Err(Nte::NotSupported.into())
        }
        _ => {
            let read_only = !key.transient.contains_key(name) && of_key(key, name, 0).is_ok();
            ensure(!read_only, Nte::NotSupported)?;
            set_custom(key, name, value, flags)
        }
    }
}

fn set_custom(key: &mut Key, name: &str, value: &[u8], flags: u32) -> Result {
    // .NET marks ephemeral keys with a "persisted" property, which need only last as long as they do.
    let persist = flags & (PERSIST | PERSIST_ONLY) != 0 && key.description.name.is_some();
    let fits = key.transient.contains_key(name) || key.transient.len() < TRANSIENT_MAX;
    ensure(fits && (!persist || DIALOG_HINTS.contains(&name)), Nte::NotSupported)?;
    key.transient.insert(name.to_owned(), value.to_vec());
    Ok(())
}

fn set_bits(key: &mut Key, wanted: u64) -> Result {
    if wanted == bits(key) {
        return Ok(());
    }
    let is_rsa = key.is_rsa();
    let State::Draft(draft) = &mut key.state else { return Err(Nte::BadKeyState.into()) };
    let curve = &mut key.description.algorithm.curve;
    ensure(draft.imported.is_none() && curve.is_none(), Nte::NotSupported)?;
    if is_rsa {
        let in_range = (DEFAULT_RSA_BITS..=RSA_BITS_MAX).contains(&wanted);
        ensure(in_range && wanted.is_multiple_of(RSA_BITS_STEP), Nte::NotSupported)?;
        draft.rsa_bits = wanted;
    } else {
        *curve = Some(CURVES.into_iter().find(|it| it.bits() == wanted).ok_or(Nte::NotSupported)?);
    }
    Ok(())
}

fn update(key: &mut Key, attributes: Attributes, changed: Description) -> Result {
    if let State::Finalized { private: Some(object), .. } = &mut key.state {
        key.provider.client()?.set_attributes(object, attributes)?;
    }
    key.description = changed;
    Ok(())
}
