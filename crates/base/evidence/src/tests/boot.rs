//! Event logs. tests/hsm/platform/measure.rs checks the derived values against a TPM, and images against the build.

use casemate_crypto::digest::sha256;

use crate::boot::{BootError, EventLog, Reference};

const SEPARATOR: u32 = 4;
const APPLICATION: u32 = 0x8000_0003;
const ACTION: u32 = 0x8000_0007;

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&u32::try_from(bytes.len()).unwrap().to_le_bytes(), bytes].concat()
}

fn wide(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// The first record of a log with SHA-1 and one other algorithm.
fn header(algorithm: u8) -> Vec<u8> {
    let algorithms = [2, 0, 0, 0, 4, 0, 20, 0, algorithm, 0, 32, 0, 0];
    let contents = [&b"Spec ID Event03\0"[..], &[0; 8], &algorithms].concat();
    [&[0, 0, 0, 0, 3, 0, 0, 0][..], &[0; 20], &sized(&contents)].concat()
}

/// An event whose digest is that of its data.
fn event(pcr: u32, event_type: u32, data: &[u8]) -> Vec<u8> {
    let head = [pcr, event_type, 2].map(u32::to_le_bytes);
    [head.as_flattened(), &[4, 0], &[9; 20], &[0x0b, 0], &sha256(&[data]), &sized(data)].concat()
}

fn load(subtype: u8, node: &[u8]) -> Vec<u8> {
    let length = u8::try_from(node.len() + 4).unwrap();
    [&[0; 32][..], &[4, subtype, length, 0], node, &[0x7f, 0xff, 4, 0]].concat()
}

fn program(path: &str) -> Vec<u8> {
    event(4, APPLICATION, &load(4, &wide(path)))
}

fn firmware() -> Vec<u8> {
    let separators = [0, 2, 4, 7].map(|pcr| event(pcr, SEPARATOR, &[0; 4]));
    [header(0x0b), separators.concat()].concat()
}

fn appliance() -> Vec<u8> {
    [program("\\BOOTX64.EFI"), event(11, 0xd, &wide(".linux")), event(9, 6, b"12345678initrd")]
        .concat()
}

fn reference(parts: &[&[u8]]) -> Result<Reference, BootError> {
    Reference::new(EventLog::read(&parts.concat())?)
}

fn tables(parts: &[&[u8]]) -> String {
    reference(parts).unwrap().tables(None, &[])
}

#[test]
fn a_boot_loaders_events_are_left_out_and_give_no_image() {
    let direct = tables(&[&firmware(), &appliance()]);
    let shim = [program("\\shim.efi"), event(7, 0x8000_00e0, b"SbatLevel")].concat();
    let indirect = reference(&[&firmware(), &shim, &appliance()]).unwrap();
    assert_eq!(indirect.tables(None, &[]), direct[..direct.find("\n[[image]]").unwrap()]);
    assert!(indirect.warnings(&[])[0].contains("no [[image]] table"));
}

#[test]
fn pcr_0_starts_from_the_locality() {
    let locality = event(0, 3, b"StartupLocality\0\x03");
    let firmware = firmware();
    let (header, separators) = firmware.split_at(header(0).len());
    let expected = sha256(&[&[0; 31], &[3], &sha256(&[&[0; 4]])]);
    let found = tables(&[header, &locality, separators, &appliance()]);
    assert!(found.contains(&format!("pcr0 = \"{}\"", hex::encode(expected))), "{found}");
}

#[test]
fn the_firmwares_own_programs_and_weak_settings_are_reported() {
    let early = [program("\\vendor.efi"), event(7, ACTION, b"DMA Protection Disabled")].concat();
    let built_in = event(4, APPLICATION, &load(6, &(0..16).collect::<Vec<u8>>()));
    let firmware = firmware();
    let (header, separators) = firmware.split_at(header(0).len());
    let found = reference(&[header, &early, separators, &built_in, &appliance()]).unwrap();
    let warnings = found.warnings(&[]);
    let expected = ["\\vendor.efi", "DMA", "03020100-0504-0706-0809-0a0b0c0d0e0f", "whatever"];
    assert_eq!(warnings.len(), expected.len());
    assert!(warnings.iter().zip(expected).all(|(it, part)| it.contains(part)), "{warnings:?}");
    let booted = found.events().filter(|(_, by_firmware)| !by_firmware);
    let booted: Vec<_> = booted.map(|(event, _)| event.description()).collect();
    assert_eq!(booted, ["\\BOOTX64.EFI", ".linux", "initrd"]);
}

#[test]
fn padding_changes_nothing_and_a_name_stays_text() {
    let expected = tables(&[&firmware(), &appliance()]);
    for padding in [[0; 100], [0xff; 100]] {
        assert_eq!(tables(&[&firmware(), &appliance(), &padding]), expected);
    }
    let name = "a\" pcr0 = '\\";
    let named = reference(&[&firmware(), &appliance()]).unwrap().tables(Some(name), &[]);
    let named: toml::Table = toml::from_str(&named).unwrap();
    assert_eq!(named["firmware"][0]["name"].as_str(), Some(name));
}

#[test]
fn each_unusable_log_is_refused_with_the_cause() {
    let (firmware, appliance) = (firmware(), appliance());
    let separator = event(4, SEPARATOR, &[0; 4]);
    let cases: [(&[&[u8]], _); 6] = [
        (&[], BootError::NotALog),
        (&[&firmware[1..]], BootError::NotALog),
        (&[&header(0x0c)], BootError::NoSha256),
        (&[&firmware, &appliance[..80]], BootError::Malformed(firmware.len())),
        (&[&firmware], BootError::NoBootProgram),
        (&[&header(0x0b), &separator, &appliance], BootError::NotMeasured(0)),
    ];
    for (parts, expected) in cases {
        assert_eq!(reference(parts).err(), Some(expected));
    }
}
