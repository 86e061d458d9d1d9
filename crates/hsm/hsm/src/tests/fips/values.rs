//! Values on both sides of each boundary of FIPS mode. Their verdicts follow NIST's documents, not the allow-list.

use casemate_protocol::mechanisms::{Functions, MechanismRow, ParameterForm};
use casemate_protocol::messages::{
    CbcData, Counter, CounterKdf, CounterKdfField, Ecdh, Eddsa, Envelope, Gcm, Hkdf, MlDsa, Oaep,
    ObjectReference, Parameter, Pbkdf2, Pss, RsaAes,
};
use casemate_protocol::{Curve, Hash, KeyType, Mechanism};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Approved,
    /// Not approved, but a cluster without the allow-list keeps allowing it.
    Tolerated,
    Refused,
}

use Verdict::{Approved, Refused, Tolerated};

impl Verdict {
    pub(super) const fn unless(self, approved: bool) -> Self {
        if approved { Approved } else { self }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Key {
    Secret(KeyType, Vec<u8>),
    Rsa(u64),
    /// An imported public key with so many bits.
    RsaPublic(usize),
    Curve(Curve),
    ParameterSet(KeyType, u64),
}

/// The first key is approved, if any of its type is.
pub(super) fn keys(key_type: KeyType, function: Functions) -> Vec<(Key, Verdict)> {
    let secret = |bytes| Key::Secret(key_type, vec![7; bytes]);
    let des = |parts: [u8; 3]| Key::Secret(key_type, parts.map(|part| [part; 8]).concat());
    let curve = |curve, verdict| (Key::Curve(curve), verdict);
    match key_type {
        KeyType::Aes => [16, 24, 32].map(|bytes| (secret(bytes), Approved)).into(),
        KeyType::Des3 => vec![
            (des([2, 4, 8]), Approved),
            (des([2, 4, 2]), Approved),
            (des([2, 2, 2]), Tolerated),
            (des([2, 2, 8]), Tolerated),
            (des([2, 8, 8]), Tolerated),
            // The first two differ only in their parity bits.
            (des([2, 3, 8]), Tolerated),
        ],
        KeyType::Rsa if function == Functions::ENCRYPT => vec![
            (Key::Rsa(2048), Approved),
            (Key::RsaPublic(2049), Tolerated),
            (Key::RsaPublic(2050), Approved),
            (Key::RsaPublic(4096), Approved),
        ],
        KeyType::Rsa => vec![(Key::Rsa(2048), Approved)],
        KeyType::Ec => vec![
            curve(Curve::P256, Approved),
            curve(Curve::P224, Approved),
            curve(Curve::P384, Approved),
            curve(Curve::P521, Approved),
            curve(Curve::Secp256k1, Tolerated.unless(function != Functions::DERIVE)),
        ],
        KeyType::EcEdwards => vec![curve(Curve::Ed25519, Approved)],
        KeyType::EcMontgomery => vec![curve(Curve::X25519, Refused)],
        KeyType::MlDsa | KeyType::MlKem => {
            [1, 2, 3].map(|set| (Key::ParameterSet(key_type, set), Approved)).into()
        }
        _ => {
            let short = Refused.unless(function == Functions::VERIFY);
            vec![(secret(32), Approved), (secret(14), Approved), (secret(13), short)]
        }
    }
}

const HASHES: [Hash; 9] = [
    Hash::Sha256,
    Hash::Sha1,
    Hash::Sha224,
    Hash::Sha384,
    Hash::Sha512,
    Hash::Sha3_224,
    Hash::Sha3_256,
    Hash::Sha3_384,
    Hash::Sha3_512,
];

type Parameters = Vec<(Parameter, Verdict)>;

fn approved(parameters: impl IntoIterator<Item = Parameter>) -> Parameters {
    parameters.into_iter().map(|parameter| (parameter, Approved)).collect()
}

/// The first parameter is approved. `other` is a secret key. ECDH's public key is left empty.
pub(super) fn parameters(
    row: &MechanismRow,
    function: Functions,
    other: &ObjectReference,
) -> Vec<(Option<Parameter>, Verdict)> {
    let oaep = |hash: Hash| Oaep { hash: hash.number(), mgf: hash.number(), label: vec![1] };
    let eddsa = |prehashed, context| Parameter::Eddsa(Eddsa { prehashed, context });
    let given = match row.parameter {
        ParameterForm::None => return vec![(None, Approved)],
        ParameterForm::Iv => return ivs(row.mechanism),
        ParameterForm::Gcm => gcm(row.mechanism, function),
        ParameterForm::Pss => pss(row.hash, function),
        ParameterForm::Pbkdf2 => pbkdf2(),
        ParameterForm::CounterKdf => counter_kdf(),
        ParameterForm::MacLength => [(16, Approved), (4, Approved), (3, Refused), (1, Refused)]
            .map(|(bytes, verdict)| (Parameter::MacLength(bytes), verdict))
            .into(),
        ParameterForm::Eddsa => vec![
            (eddsa(false, vec![]), Approved),
            (eddsa(true, vec![]), Approved),
            (eddsa(true, vec![1; 255]), Approved),
            (eddsa(false, vec![1]), Refused),
        ],
        ParameterForm::Counter => {
            approved([32, 128].map(|bits| Parameter::Counter(Counter { bits, block: vec![1; 16] })))
        }
        ParameterForm::Oaep => approved(HASHES.map(|hash| Parameter::Oaep(oaep(hash)))),
        ParameterForm::RsaAes => {
            approved([(256, Hash::Sha256), (128, Hash::Sha1)].map(|(aes_bits, hash)| {
                Parameter::RsaAes(RsaAes { aes_bits, oaep: Some(oaep(hash)) })
            }))
        }
        ParameterForm::Ecdh => approved(
            [2].into_iter()
                .chain(5..=8)
                .chain(10..=22)
                .map(|kdf| Parameter::Ecdh(Ecdh { kdf, ..Ecdh::default() })),
        ),
        ParameterForm::MlDsa => approved(
            [0, 255].map(|bytes| Parameter::MlDsa(MlDsa { hedge: 0, context: vec![1; bytes] })),
        ),
        ParameterForm::Hkdf => {
            approved([(true, true), (true, false), (false, true)].map(|(extract, expand)| {
                let hash = Hash::Sha256.number();
                Parameter::Hkdf(Hkdf { extract, expand, hash, ..Hkdf::default() })
            }))
        }
        ParameterForm::Envelope => approved([Parameter::Envelope(Envelope::default())]),
        ParameterForm::Data => approved([Parameter::Data(vec![1; 32])]),
        ParameterForm::Key => approved([Parameter::Key(other.clone())]),
        ParameterForm::CbcData => {
            approved([Parameter::CbcData(CbcData { iv: vec![1; 16], data: vec![2; 32] })])
        }
    };
    given.into_iter().map(|(parameter, verdict)| (Some(parameter), verdict)).collect()
}

fn ivs(mechanism: Mechanism) -> Vec<(Option<Parameter>, Verdict)> {
    let iv = |bytes: &[u8], verdict| (Some(Parameter::Iv(bytes.to_vec())), verdict);
    match mechanism {
        Mechanism::AesCbc | Mechanism::AesCbcPad => vec![iv(&[1; 16], Approved)],
        Mechanism::Des3Cbc | Mechanism::Des3CbcPad => vec![iv(&[1; 8], Approved)],
        Mechanism::AesKeyWrap => vec![
            (None, Approved),
            iv(&[0xa6; 8], Approved),
            iv(&[1; 8], Tolerated),
            iv(&[0xa6, 0x59, 0x59, 0xa6, 0, 0, 0, 32], Tolerated),
        ],
        Mechanism::AesKeyWrapPad | Mechanism::AesKeyWrapKwp => {
            vec![(None, Approved), iv(&[0xa6, 0x59, 0x59, 0xa6], Approved)]
        }
        Mechanism::CloudHsmAesKeyWrapZeroPad => vec![(None, Approved)],
        _ => vec![(None, Approved), iv(&[0xa6; 8], Approved)],
    }
}

fn gcm(mechanism: Mechanism, function: Functions) -> Parameters {
    let gcm = |iv, tag_bits| Parameter::Gcm(Gcm { iv: vec![1; iv], aad: vec![2], tag_bits });
    let tags = [(128, Approved), (96, Approved), (64, Tolerated), (32, Tolerated)];
    let mut parameters = Vec::from(tags.map(|(bits, verdict)| (gcm(0, bits), verdict)));
    if mechanism == Mechanism::AesGcm {
        let verdict = Refused.unless(matches!(function, Functions::DECRYPT | Functions::UNWRAP));
        parameters.extend([1, 12, 16].map(|iv| (gcm(iv, 128), verdict)));
    }
    parameters
}

fn pss(fixed: Option<Hash>, function: Functions) -> Parameters {
    let verifies = function == Functions::VERIFY;
    let mut parameters = Vec::new();
    for hash in HASHES.into_iter().filter(|hash| fixed.is_none_or(|fixed| fixed == *hash)) {
        let pss = |mgf: Hash, salt: usize, verdict: Verdict| {
            let pss = Pss { hash: hash.number(), mgf: mgf.number(), salt_bytes: salt as u64 };
            let by_hash = Refused.unless(verifies || ![hash, mgf].contains(&Hash::Sha1));
            (Parameter::Pss(pss), verdict.max(by_hash))
        };
        let (bytes, long) = (hash.output_bytes(), if verifies { Tolerated } else { Refused });
        parameters.extend([pss(hash, bytes, Approved), pss(hash, bytes + 1, long)]);
        parameters.push(pss(Hash::Sha1, 0, Approved));
    }
    parameters
}

fn pbkdf2() -> Parameters {
    let pbkdf2 = |(iterations, salt, password, verdict)| {
        let (hash, salt, password) = (Hash::Sha256.number(), vec![1; salt], vec![2; password]);
        (Parameter::Pbkdf2(Pbkdf2 { hash, salt, iterations, password }), verdict)
    };
    [
        (1_000, 16, 14, Approved),
        (999, 16, 14, Refused),
        (1_000, 15, 14, Refused),
        (1_000, 16, 13, Refused),
    ]
    .map(pbkdf2)
    .into()
}

fn counter_kdf() -> Parameters {
    let kdf = |(prf, width_bits, verdict): (Mechanism, _, _)| {
        let fields = vec![CounterKdfField { kind: 1, width_bits, ..CounterKdfField::default() }];
        (Parameter::CounterKdf(CounterKdf { prf: prf.number(), fields }), verdict)
    };
    [
        (Mechanism::Sha256Hmac, 32, Approved),
        (Mechanism::AesCmac, 8, Approved),
        (Mechanism::Sha256Hmac, 40, Tolerated),
    ]
    .map(kdf)
    .into()
}

/// The input of a signature or an encryption. The first is approved.
pub(super) fn inputs(
    row: &MechanismRow,
    function: Functions,
    parameter: Option<&Parameter>,
) -> Vec<(Vec<u8>, Verdict)> {
    let verifies = function == Functions::VERIFY;
    let (sha_1, md5) = (Refused.unless(verifies), if verifies { Tolerated } else { Refused });
    let sized = |(bytes, verdict)| (vec![7; bytes], verdict);
    let bytes = match (row.mechanism, parameter) {
        (Mechanism::Ecdsa, _) => {
            let approved = [32, 28, 48, 64].map(|bytes| (bytes, Approved));
            let others = [(20, sha_1), (16, md5), (1, Tolerated), (31, Tolerated), (65, Tolerated)];
            return approved.into_iter().chain(others).map(sized).collect();
        }
        (Mechanism::RsaPkcs, _) if verifies || function == Functions::SIGN => {
            return digest_infos(sha_1, md5);
        }
        (Mechanism::MlDsaExternalMu | Mechanism::Eddsa, _) => 64,
        (_, Some(Parameter::Pss(pss))) => Hash::from_number(pss.hash).unwrap().output_bytes(),
        (mechanism, _) => mechanism.client_hash().map_or(32, Hash::output_bytes),
    };
    vec![sized((bytes, Approved))]
}

fn digest_infos(sha_1: Verdict, md5: Verdict) -> Vec<(Vec<u8>, Verdict)> {
    let der =
        |tag, content: &[u8]| [&[tag, u8::try_from(content.len()).unwrap()], content].concat();
    let info = |oid: &[u8], parameters: &[u8], bytes| {
        let algorithm = der(0x30, &[&der(6, oid), parameters].concat());
        der(0x30, &[algorithm, der(4, &vec![7; bytes])].concat())
    };
    let nist = |member| [&b"\x60\x86\x48\x01\x65\x03\x04\x02"[..], &[member]].concat();
    let lengths = [32, 48, 64, 28, 28, 32, 28, 32, 48, 64];
    let approved = lengths.into_iter().zip(1..).map(|(bytes, it)| info(&nist(it), &[5, 0], bytes));
    let others = [
        (info(&nist(1), &[], 32), Approved),
        (info(b"\x2b\x0e\x03\x02\x1a", &[5, 0], 20), sha_1),
        (info(b"\x2a\x86\x48\x86\xf7\x0d\x02\x05", &[5, 0], 16), md5),
        // SM3, and TLS 1.0's two digests.
        (info(b"\x2a\x81\x1c\xcf\x55\x01\x83\x11", &[5, 0], 32), md5),
        (vec![7; 36], md5),
        (info(&nist(1), &[5, 0], 20), Tolerated),
        (info(&nist(1), &[4, 1, 0], 32), Tolerated),
        ([info(&nist(1), &[5, 0], 32), vec![0]].concat(), Tolerated),
        (info(&nist(11), &[], 32), Tolerated),
        (vec![7; 32], Tolerated),
    ];
    approved.map(|it| (it, Approved)).chain(others).collect()
}

/// The length of a new secret key, where the template states it. The first is approved.
pub(super) fn lengths(row: &MechanismRow, function: Functions) -> Vec<(Option<u64>, Verdict)> {
    let creates =
        [Functions::GENERATE, Functions::DERIVE, Functions::ENCAPSULATE, Functions::DECAPSULATE];
    match (row.mechanism, row.parameter) {
        _ if !creates.contains(&function) => vec![(None, Approved)],
        (Mechanism::Des3KeyGen, _)
        | (_, ParameterForm::Data | ParameterForm::Key | ParameterForm::CbcData) => {
            vec![(None, Approved)]
        }
        (Mechanism::AesKeyGen, _) => [16, 24, 32].map(|bytes| (Some(bytes), Approved)).into(),
        _ => [(32, Approved), (14, Approved), (13, Tolerated), (1, Tolerated)]
            .map(|(bytes, verdict)| (Some(bytes), verdict))
            .into(),
    }
}
