//! Each rule of the SEV-SNP verifier, on reports that are validly signed under a generated root.

use crate::snp::{find_chip_certificate, report};
use crate::testing::{FIRMWARE, SimulatedGuest, list, list_text};
use crate::{AcceptList, Challenge, ChallengeSecret, Evidence, Kind, Offer, Refusal};

const SECRET: ChallengeSecret = ChallengeSecret::from_bytes([1; 32]);
const BINDING: [u8; 32] = [2; 32];

fn answer(guest: &SimulatedGuest) -> Evidence {
    guest.attest(&Challenge::new(&SECRET, &Offer::Snp).unwrap(), &BINDING)
}

fn cause(list: &AcceptList, evidence: &Evidence) -> &'static str {
    list.verify(evidence, &SECRET, &BINDING)
        .map_or_else(|refusal| refusal.name(), |_| "accepted")
}

#[test]
fn a_listed_guest_is_accepted_once_for_its_binding() {
    let guest = SimulatedGuest::new([3; 48]);
    let list = list(1, &[&SimulatedGuest::new([4; 48]), &guest]);
    let evidence = Evidence::decode(&answer(&guest).encode()).unwrap();
    let verified = list.verify(&evidence, &SECRET, &BINDING).unwrap();
    assert_eq!((verified.kind, verified.image.as_str()), (Kind::Snp, "image 03030303"));
    let later = ChallengeSecret::from_bytes([9; 32]);
    assert_eq!(list.verify(&evidence, &later, &BINDING), Err(Refusal::Replayed));
    assert_eq!(list.verify(&evidence, &SECRET, &[9; 32]), Err(Refusal::OtherBinding));
    assert_eq!(cause(&list, &answer(&SimulatedGuest::new([3; 48]))), "untrusted-chip");
}

#[test]
fn each_unacceptable_field_is_refused_by_name() {
    let guest = SimulatedGuest::new([3; 48]);
    let list = list(1, &[&guest]);
    let Evidence::Snp(good) = answer(&guest) else { panic!("another kind") };
    let cases: [(usize, &[u8], &str); 19] = [
        (report::VERSION, &[5], "accepted"),
        (report::CURRENT_TCB, &[11], "accepted"),
        (report::VERSION, &[6], "unsupported"),
        (report::VERSION, &[2], "no-alias-check"),
        (report::POLICY, &report::POLICY_DEBUG.to_le_bytes(), "debug-enabled"),
        (report::POLICY, &report::POLICY_MIGRATION_AGENT.to_le_bytes(), "migration-allowed"),
        (report::VMPL, &[1], "privilege-level"),
        (report::SIGNATURE_ALGORITHM, &[2], "unsupported"),
        (report::PLATFORM_INFO, &[0x1f], "no-alias-check"),
        (report::KEY_INFO, &[4], "not-chip-key"),
        (report::KEY_INFO, &[2], "not-chip-key"),
        (report::MEASUREMENT, &[4], "unlisted-image"),
        (report::CPU_FAMILY, &[0x1b], "unsupported"),
        (report::CHIP_ID, &[0; 64], "other-certificate"),
        (report::REPORTED_TCB, &[11], "other-certificate"),
        (report::CURRENT_TCB, &[9], "old-firmware"),
        (report::COMMITTED_TCB + 6, &[22], "old-firmware"),
        (report::LAUNCH_TCB + 7, &[199], "old-firmware"),
        // As one number, this version is higher than the minimum.
        (report::COMMITTED_TCB + 6, &[22, 255], "old-firmware"),
    ];
    for (offset, value, expected) in cases {
        let mut evidence = good.clone();
        evidence.report = guest.sign(evidence.report, &[(offset, value)]);
        assert_eq!(cause(&list, &Evidence::Snp(evidence)), expected, "{offset:#x}: {value:?}");
    }
}

#[test]
fn a_sealing_key_from_old_firmware_is_refused_after_an_update() {
    let guest = SimulatedGuest::new([3; 48]);
    let Evidence::Snp(good) = answer(&guest) else { panic!("another kind") };
    let verify = |sealing_tcb| {
        let evidence = Box::new(crate::snp::SnpEvidence { sealing_tcb, ..(*good).clone() });
        list(1, &[&guest]).verify(&Evidence::Snp(evidence), &SECRET, &BINDING).unwrap_err()
    };
    let found = crate::snp::Firmware { boot_loader: 9, ..FIRMWARE };
    let old = Refusal::OldFirmware { which: "sealing", found, minimum: FIRMWARE };
    assert_eq!(verify(good.sealing_tcb - 1), old);
    assert_eq!(verify(good.sealing_tcb + 1), Refusal::OtherBinding);
}

#[test]
fn a_list_can_name_its_chips() {
    let guest = SimulatedGuest::new([3; 48]);
    let with_chip = |chip: [u8; 64]| {
        let text = format!("{}chips = \"{}\"", list_text(1, &[&guest]), hex::encode(chip));
        AcceptList::from_toml(&text, &mut |name| Err(name.to_owned())).unwrap()
    };
    assert_eq!(cause(&with_chip(guest.report(&[0; 64]).0.chip()), &answer(&guest)), "accepted");
    assert_eq!(cause(&with_chip([1; 64]), &answer(&guest)), "unlisted-host");
}

#[test]
fn the_chips_certificate_is_found_in_a_table() {
    let entry = |guid: &str, offset: u32, length: u32| {
        let guid = hex::decode(guid.replace('-', "")).unwrap();
        [&guid[..], &offset.to_le_bytes(), &length.to_le_bytes()].concat()
    };
    let ask = entry("4ab7b379-bbac-4fe4-a02f-05aef327c782", 72, 3);
    let vcek = |offset, length| entry("63da758d-e664-4564-adc5-f4b93be8accd", offset, length);
    let table = |entries: [&[u8]; 3]| [&entries.concat()[..], b"askvcek"].concat();
    let end = [0; 24];
    assert_eq!(find_chip_certificate(&table([&ask, &vcek(75, 4), &end])), Some(&b"vcek"[..]));
    assert_eq!(find_chip_certificate(&table([&ask, &end, &vcek(75, 4)])), None);
    assert_eq!(find_chip_certificate(&table([&ask, &vcek(75, 5), &end])), None);
    assert_eq!(find_chip_certificate(&table([&ask, &vcek(u32::MAX, u32::MAX), &end])), None);
}
