//! FIPS mode, for every function of every mechanism, with values on both sides of each boundary.

mod switches;
mod user;
mod values;

use casemate_protocol::mechanisms::{Functions, MECHANISMS, MechanismRow};
use casemate_protocol::messages::{Ecdh, Parameter};
use casemate_protocol::{Curve, Error, KeyType, Mechanism};

use self::user::{Mode, Probe, User};
use self::values::{Key, Verdict};

/// A probe's verdict, and the error that names its cause.
type Expected = (Verdict, fn(u64) -> Error);

/// Each request works outside FIPS mode, so a refusal has no other cause than the mode.
fn check(user: &mut User, probe: &Probe, (verdict, error): Expected, what: &str) {
    let (request, refusal) = (user.request(probe), error(probe.row.mechanism.number()));
    for (mode, allows_up_to) in [
        (Mode::NonFips, Verdict::Refused),
        (Mode::DenyList, Verdict::Tolerated),
        (Mode::AllowList, Verdict::Approved),
    ] {
        assert_eq!(
            user.ask(mode, request.clone()).err(),
            (verdict > allows_up_to).then_some(refusal),
            "{} {:x?}, {what}, {mode:?}",
            probe.row.name,
            probe.function
        );
    }
}

/// Varies the key, the parameter, the input and the result of one approved request, one at a time.
fn probes(
    user: &mut User,
    row: &'static MechanismRow,
    function: Functions,
) -> Vec<(Probe, Expected, String)> {
    let mut key_types = if row.key_types.is_empty() { &[KeyType::Aes] } else { row.key_types };
    if function == Functions::GENERATE {
        key_types = &key_types[..1];
    }
    let keys: Vec<_> = key_types.iter().flat_map(|it| values::keys(*it, function)).collect();
    let parameters = values::parameters(row, function, &user.other_key());
    let inputs = |parameter: &Option<_>| values::inputs(row, function, parameter.as_ref());
    let lengths = values::lengths(row, function);
    let (key, parameter) = (keys[0].0.clone(), parameters[0].0.clone());
    let (input, result) = (inputs(&parameter).remove(0).0, (None, lengths[0].0));
    let usual = Probe { row, function, key, parameter, input, result };
    if !row.approved.allows(function) {
        return vec![(usual, (Verdict::Refused, Error::MechanismNotApproved), "as usual".into())];
    }
    let mut probes: Vec<(Probe, Expected, String)> = Vec::new();
    for (key, verdict) in keys.into_iter().filter(|_| function != Functions::GENERATE) {
        let what = format!("{key:?}");
        probes.push((Probe { key, ..usual.clone() }, (verdict, Error::KeyNotApproved), what));
    }
    for (number, (parameter, verdict)) in parameters.into_iter().enumerate().skip(1) {
        let probe = Probe { input: inputs(&parameter).remove(0).0, parameter, ..usual.clone() };
        probes.push((probe, (verdict, Error::ParameterNotApproved), format!("parameter {number}")));
    }
    for (input, verdict) in inputs(&usual.parameter).into_iter().skip(1) {
        let what = format!("{input:x?}");
        let probe = Probe { input, ..usual.clone() };
        probes.push((probe, (verdict, Error::MechanismNotApproved), what));
    }
    for (length, verdict) in lengths.into_iter().filter(|(length, _)| length.is_some()) {
        let probe = Probe { result: (None, length), ..usual.clone() };
        probes.push((probe, (verdict, Error::KeyNotApproved), format!("{length:?} bytes")));
    }
    probes
}

fn check_all(is_chosen: fn(&MechanismRow) -> bool) -> [usize; 3] {
    let (mut user, mut counts) = (User::new(), [0; 3]);
    for row in MECHANISMS.iter().filter(|row| is_chosen(row)) {
        let functions = (0..64).map(|bit| Functions(1 << bit));
        for function in functions.filter(|it| row.functions.contains(*it)) {
            for (probe, expected, what) in probes(&mut user, row, function) {
                check(&mut user, &probe, expected, &what);
                counts[expected.0 as usize] += 1;
            }
        }
    }
    counts
}

fn generates_rsa(row: &MechanismRow) -> bool {
    row.functions == Functions::GENERATE_KEY_PAIR && row.key_types == [KeyType::Rsa]
}

#[test]
fn exactly_the_approved_services_succeed() {
    let counts = check_all(|row| row.functions != Functions::DIGEST && !generates_rsa(row));
    println!("approved, tolerated and refused: {counts:?}");
    assert!(counts.iter().all(|count| *count > 50), "{counts:?}");
}

#[test]
fn rsa_keys_are_generated() {
    assert_eq!(check_all(generates_rsa), [2, 0, 0]);
}

#[test]
fn a_raw_shared_secret_is_only_the_input_of_a_kdf() {
    let mut user = User::new();
    for (key_type, length, verdict) in [
        (KeyType::GenericSecret, None, Verdict::Approved),
        (KeyType::Hkdf, Some(32), Verdict::Approved),
        (KeyType::GenericSecret, Some(31), Verdict::Tolerated),
        (KeyType::Aes, Some(32), Verdict::Refused),
        (KeyType::HmacSha256, Some(32), Verdict::Refused),
    ] {
        let probe = Probe {
            row: Mechanism::Ecdh1Derive.row(),
            function: Functions::DERIVE,
            key: Key::Curve(Curve::P256),
            parameter: Some(Parameter::Ecdh(Ecdh { kdf: 1, ..Ecdh::default() })),
            input: Vec::new(),
            result: (Some(key_type), length),
        };
        let what = format!("{key_type:?} {length:?}");
        check(&mut user, &probe, (verdict, Error::ParameterNotApproved), &what);
    }
}
