//! Seeded random call sequences never reveal a protected key. Readable keys are the control.

use std::collections::BTreeMap;
use std::thread;

use casemate_pkcs11_loader::{Module, ck};

use crate::attacks::as_application;
use crate::attacks::attacker::{Attacker, Rng};
use crate::attacks::known_keys::{generate_trusted_key, import_known_key};

const SEEDS: u64 = 8;
const STEPS: usize = 6000;

#[test]
#[ignore = "a system test, which `make test` prepares and runs"]
fn no_sequence_of_calls_leaks_a_key() {
    as_application(|module| {
        let (mut succeeded, mut revealed) = (BTreeMap::new(), BTreeMap::new());
        thread::scope(|scope| {
            let runs: Vec<_> =
                (1..=SEEDS).map(|seed| scope.spawn(move || run(module, seed))).collect();
            for run in runs {
                let (calls, reveals) = run.join().unwrap();
                calls
                    .into_iter()
                    .for_each(|(name, count)| *succeeded.entry(name).or_insert(0) += count);
                reveals
                    .into_iter()
                    .for_each(|(name, count)| *revealed.entry(name).or_insert(0) += count);
            }
        });
        println!("{SEEDS} seeds of {STEPS} steps; succeeded: {succeeded:?}");
        println!("calls that revealed a readable key: {revealed:?}");
        assert!(succeeded.contains_key("C_WrapKey of a wrap-with-trusted key"));
        // Control: each route must reveal a readable key, or the search could not detect a leak through it.
        for route in [
            "C_GetAttributeValue",
            "C_WrapKey, then C_Decrypt",
            "C_WrapKey, then C_UnwrapKey",
            "C_DeriveKey, then C_GetAttributeValue",
        ] {
            assert!(revealed.contains_key(route), "{route} never revealed a readable key");
        }
    });
}

type Counts = BTreeMap<&'static str, usize>;

fn run(module: Module, seed: u64) -> (Counts, Counts) {
    let mut session = module.open().unwrap();
    let mut rng = Rng(seed.wrapping_mul(0x5eed));
    let mut value = || {
        let mut value: [u8; 32] = std::array::from_fn(|_| u8::try_from(rng.below(256)).unwrap());
        // Below the order of P-256.
        value[0] = 1;
        value
    };
    let unextractable = [(ck::CKA_SENSITIVE, true), (ck::CKA_EXTRACTABLE, false)];
    let not_sensitive = [(ck::CKA_SENSITIVE, false), (ck::CKA_EXTRACTABLE, false)];
    let wrap_with_trusted =
        [(ck::CKA_SENSITIVE, true), (ck::CKA_EXTRACTABLE, true), (ck::CKA_WRAP_WITH_TRUSTED, true)];
    let readable_flags = [(ck::CKA_SENSITIVE, false), (ck::CKA_EXTRACTABLE, true)];
    let secrets = [
        import_known_key(
            &mut session,
            "the unextractable AES key",
            ck::CKK_AES,
            value(),
            &unextractable,
        ),
        import_known_key(
            &mut session,
            "the unextractable generic secret",
            ck::CKK_GENERIC_SECRET,
            value(),
            &unextractable,
        ),
        import_known_key(
            &mut session,
            "the unextractable private key",
            ck::CKK_EC,
            value(),
            &unextractable,
        ),
        import_known_key(
            &mut session,
            "the unextractable, non-sensitive key",
            ck::CKK_AES,
            value(),
            &not_sensitive,
        ),
        import_known_key(
            &mut session,
            "the wrap-with-trusted key",
            ck::CKK_AES,
            value(),
            &wrap_with_trusted,
        ),
    ];
    let readable = [
        import_known_key(&mut session, "an AES key", ck::CKK_AES, value(), &readable_flags),
        import_known_key(
            &mut session,
            "a secret",
            ck::CKK_GENERIC_SECRET,
            value(),
            &readable_flags,
        ),
    ];
    let trusted = generate_trusted_key(&mut session);
    let mut attacker = Attacker::new(&mut session, seed, (&secrets, &readable), trusted);
    (0..STEPS).for_each(|_| attacker.step());
    (attacker.succeeded, attacker.revealed)
}
