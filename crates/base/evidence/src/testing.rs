//! A simulated SEV-SNP guest under a generated root, for tests. No list accepts it unless it names that root.
#![expect(clippy::unwrap_used, clippy::missing_panics_doc, reason = "a test fails by a panic")]

use casemate_crypto::{Hash, Secret, digest, ec};
use casemate_protocol::canonical::{Reader, Writer};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, IsCa, KeyPair,
    PKCS_ECDSA_P384_SHA384,
};

use crate::snp::{self, Firmware, REPORT_BYTES, Report, SnpEvidence, report};
use crate::{AcceptList, Challenge, Evidence, Offer};

const DOMAIN: &str = "casemate/simulated-guest/v1";

/// The firmware of a new guest, and the minimum in its tables.
pub const FIRMWARE: Firmware =
    Firmware { boot_loader: 10, tee: 0, snp: 23, microcode: 200, fmc: 0 };

/// A guest on a chip of its own, with a root of its own.
#[derive(Clone, Debug)]
pub struct SimulatedGuest {
    /// The launch measurement.
    pub measurement: [u8; 48],
    /// Whether the policy allows debugging.
    pub debug: bool,
    /// The firmware that the host runs.
    pub firmware: Firmware,
    /// The intermediate CA and the root, PEM.
    chain: String,
    /// The chip's certificate, DER.
    certificate: Vec<u8>,
    /// The chip's key, PKCS#8.
    key: Vec<u8>,
}

fn parameters(name: &str, is_ca: bool) -> (CertificateParams, KeyPair) {
    let mut parameters = CertificateParams::default();
    parameters.distinguished_name.push(DnType::CommonName, name);
    if is_ca {
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    }
    (parameters, KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384).unwrap())
}

fn chip_id(key: &[u8]) -> Vec<u8> {
    digest::hash(Hash::Sha512, key).as_ref().to_vec()
}

fn tcb(firmware: Firmware) -> [u8; 8] {
    [firmware.boot_loader, firmware.tee, 0, 0, 0, 0, firmware.snp, firmware.microcode]
}

impl SimulatedGuest {
    /// Generates a root, a chip and a guest.
    #[must_use]
    pub fn new(measurement: [u8; 48]) -> Self {
        let (root, key) = parameters("simulated ARK", true);
        let root = CertifiedIssuer::self_signed(root, key).unwrap();
        let (issuer, key) = parameters("simulated ASK", true);
        let issuer = CertifiedIssuer::signed_by(issuer, key, &root).unwrap();
        let (mut chip, key) = parameters("simulated VCEK", false);
        let mut extend = |arcs: &[u64], value| {
            let oid = [&[1, 3, 6, 1, 4, 1, 3704, 1], arcs].concat();
            chip.custom_extensions.push(CustomExtension::from_oid_content(&oid, value));
        };
        for (arc, value) in [1, 2, 3, 8].into_iter().zip(FIRMWARE.components()) {
            extend(&[3, arc], if value < 0x80 { vec![2, 1, value] } else { vec![2, 2, 0, value] });
        }
        extend(&[4], chip_id(&key.serialize_der()));
        let certificate = chip.signed_by(&key, &issuer).unwrap().der().to_vec();
        let (chain, key) = (issuer.pem() + &root.pem(), key.serialize_der());
        Self { measurement, debug: false, firmware: FIRMWARE, chain, certificate, key }
    }

    /// Returns the offer of every SEV-SNP guest.
    #[must_use]
    pub const fn offer(&self) -> Offer {
        Offer::Snp
    }

    /// Answers a challenge.
    #[must_use]
    pub fn attest(&self, challenge: &Challenge, binding: &[u8; 32]) -> Evidence {
        let sealing_tcb = u64::from_le_bytes(tcb(self.firmware));
        let (report, certificate) =
            self.report(&snp::report_data(&challenge.nonce, binding, sealing_tcb));
        Evidence::Snp(Box::new(SnpEvidence { report, certificate, sealing_tcb }))
    }

    /// Returns a signed report with this `REPORT_DATA`, and the chip's certificate.
    #[must_use]
    pub fn report(&self, data: &[u8; 64]) -> (Report, Vec<u8>) {
        let policy = 0x3_0000 | if self.debug { report::POLICY_DEBUG } else { 0 };
        let fields: [(usize, &[u8]); 12] = [
            (report::VERSION, &[3]),
            (report::POLICY, &policy.to_le_bytes()),
            (report::SIGNATURE_ALGORITHM, &report::ECDSA_P384_SHA384.to_le_bytes()),
            (report::PLATFORM_INFO, &report::ALIAS_CHECK_COMPLETE.to_le_bytes()),
            (report::REPORT_DATA, data),
            (report::MEASUREMENT, &self.measurement),
            (report::CPU_FAMILY, &[report::FAMILY_19H]),
            (report::CHIP_ID, &chip_id(&self.key)),
            (report::REPORTED_TCB, &tcb(FIRMWARE)),
            (report::CURRENT_TCB, &tcb(self.firmware)),
            (report::COMMITTED_TCB, &tcb(self.firmware)),
            (report::LAUNCH_TCB, &tcb(self.firmware)),
        ];
        (self.sign(Report([0; REPORT_BYTES]), &fields), self.certificate.clone())
    }

    /// Overwrites fields of a report, and signs it.
    pub(crate) fn sign(&self, Report(mut bytes): Report, fields: &[(usize, &[u8])]) -> Report {
        for (offset, value) in fields {
            bytes[*offset..][..value.len()].copy_from_slice(value);
        }
        let digest = digest::hash(Hash::Sha384, &bytes[..report::SIGNATURE_R]);
        let signature =
            ec::PrivateKey::from_pkcs8(&self.key).unwrap().sign(digest.as_ref()).unwrap();
        let numbers = signature.as_ref().chunks(48);
        for (offset, number) in [report::SIGNATURE_R, report::SIGNATURE_S].into_iter().zip(numbers)
        {
            bytes[offset..][..48].copy_from_slice(number);
            bytes[offset..][..48].reverse();
        }
        Report(bytes)
    }

    /// Returns a key that depends on the chip, measurement, policy and `TCB_VERSION`, as a real one does.
    #[must_use]
    pub fn derived_key(&self, tcb: u64) -> Secret {
        let policy = [u8::from(self.debug)];
        let inputs = [&self.key[..], &self.measurement, &policy, &tcb.to_le_bytes()];
        Secret::from_slice(&digest::sha256(&inputs))
    }

    /// Returns the tables of a list that accepts this guest's image and chip.
    #[must_use]
    pub fn tables(&self) -> String {
        self.image_table() + &self.processor_table()
    }

    fn image_table(&self) -> String {
        let (short, whole) = (hex::encode(&self.measurement[..4]), hex::encode(self.measurement));
        format!("[[image]]\nname = \"image {short}\"\nsnp = \"{whole}\"\n")
    }

    fn processor_table(&self) -> String {
        format!(
            "[[processor]]\nname = \"simulated\"\nminimum_firmware = {FIRMWARE}\ncertificates = '''\n{}'''\n",
            self.chain
        )
    }

    /// Returns the contents of a file from which a daemon built for tests runs this guest.
    #[must_use]
    pub fn save(&self) -> Vec<u8> {
        let mut writer = Writer::new(DOMAIN);
        writer.fixed(&self.measurement).u8(self.debug.into()).fixed(&self.firmware.components());
        writer.bytes(self.chain.as_bytes()).bytes(&self.certificate).bytes(&self.key).finish()
    }

    /// Reads what [`SimulatedGuest::save`] returned.
    #[must_use]
    pub fn load(bytes: &[u8]) -> Option<Self> {
        let mut reader = Reader::new(bytes, DOMAIN).ok()?;
        Some(Self {
            measurement: reader.fixed().ok()?,
            debug: reader.u8().ok()? != 0,
            firmware: Firmware::from_components(reader.fixed().ok()?),
            chain: String::from_utf8(reader.bytes().ok()?.to_vec()).ok()?,
            certificate: reader.bytes().ok()?.to_vec(),
            key: reader.bytes().ok()?.to_vec(),
        })
    }
}

/// Returns the text of a list named `test` that accepts the images and chips of these guests.
#[must_use]
pub fn list_text(number: u64, guests: &[&SimulatedGuest]) -> String {
    let mut text = format!("name = \"test\"\nnumber = {number}\n");
    for table in guests.iter().flat_map(|guest| [guest.image_table(), guest.processor_table()]) {
        if !text.contains(&table) {
            text.push_str(&table);
        }
    }
    text
}

/// Returns the list of [`list_text`].
#[must_use]
pub fn list(number: u64, guests: &[&SimulatedGuest]) -> AcceptList {
    AcceptList::from_toml(&list_text(number, guests), &mut |name| Err(name.to_owned())).unwrap()
}
