//! Splits a log where the firmware hands over, and writes the entries of a list.

use casemate_crypto::digest::sha256;

use super::log::SEPARATOR;
use super::{BootError, Event, EventLog, ImageFile};
use crate::list::check_name;
use crate::tpm::{FIRMWARE_PCRS, PCRS};

/// What firmware states in PCR 7 about itself, and what that means for the keys.
const WEAKNESSES: [(&str, &str); 2] = [
    ("DMA Protection Disabled", "a device can change the firmware's memory while it boots"),
    ("UEFI Debug Mode", "a debugger can control the firmware"),
];

/// The boot of a machine with the model, cards and firmware settings of the hosts.
#[derive(Clone, Debug)]
pub struct Reference {
    log: EventLog,
    /// The position of the event that measures the program which the firmware booted.
    handover: usize,
    /// Whether that program is a unified kernel image, and not a boot loader.
    is_direct: bool,
}

fn extend<'a>(value: [u8; 32], digests: impl IntoIterator<Item = &'a [u8; 32]>) -> [u8; 32] {
    digests.into_iter().fold(value, |value, digest| sha256(&[&value, digest]))
}

fn key(index: u8, values: &[[u8; 32]]) -> String {
    let quoted: Vec<_> = values.iter().map(|value| format!("\"{}\"", hex::encode(value))).collect();
    match quoted.as_slice() {
        [only] => format!("pcr{index} = {only}\n"),
        _ => format!("pcr{index} = [\n    {},\n]\n", quoted.join(",\n    ")),
    }
}

/// Starts a table. A name that a list would refuse gives way to the start of a value.
fn heading(table: &str, name: Option<&str>, value: &[u8; 32]) -> String {
    let fallback = format!("{table} {}", hex::encode(&value[..4]));
    let name = name.filter(|name| check_name(name).is_ok()).unwrap_or(&fallback);
    format!("[[{table}]]\nname = {}\n", toml::Value::from(name))
}

impl Reference {
    /// Finds the program that the firmware booted: the first from outside the firmware after PCR 4's separator.
    ///
    /// # Errors
    /// [`BootError::NoBootProgram`] or [`BootError::NotMeasured`].
    pub fn new(log: EventLog) -> Result<Self, BootError> {
        let mut events = log.events.iter().enumerate();
        let _separator = events.find(|(_, it)| it.pcr == 4 && it.event_type == SEPARATOR);
        let booted = events.find(|(_, it)| it.is_application() && !it.is_firmware_file());
        let (handover, _) = booted.ok_or(BootError::NoBootProgram)?;
        let next = events.find(|(_, it)| it.is_application() || it.pcr == 11);
        let is_direct =
            next.is_some_and(|(_, it)| it.pcr == 11) && events.any(|(_, it)| it.pcr == 9);
        let reference = Self { log, handover, is_direct };
        let is_measured =
            |index: &u8| reference.before_handover().iter().any(|it| it.pcr == u32::from(*index));
        match FIRMWARE_PCRS.into_iter().find(|index| !is_measured(index)) {
            Some(index) => Err(BootError::NotMeasured(index)),
            None => Ok(reference),
        }
    }

    fn before_handover(&self) -> &[Event] {
        self.log.events.get(..self.handover).unwrap_or_default()
    }

    /// Returns the events in the PCRs that evidence covers, each with whether it precedes the booted program.
    pub fn events(&self) -> impl Iterator<Item = (&Event, bool)> {
        let events = self.log.events.iter().enumerate();
        let covered = events.filter(|(_, it)| PCRS.map(u32::from).contains(&it.pcr));
        covered.map(|(position, event)| (event, position < self.handover))
    }

    fn replay(&self, index: u8, events: &[Event]) -> [u8; 32] {
        let mut initial = [0; 32];
        if index == 0 {
            initial[31] = self.log.locality;
        }
        let events = events.iter().filter(|it| it.pcr == u32::from(index));
        extend(initial, events.map(|it| &it.sha256))
    }

    /// Returns a `[[firmware]]` table, and an `[[image]]` table for each image on that firmware. Without images, the
    /// logged one is taken if the firmware started it directly.
    #[must_use]
    pub fn tables(&self, firmware_name: Option<&str>, images: &[ImageFile]) -> String {
        // A boot loader's own events in PCR 7, such as shim's, do not occur under the appliance.
        let events = if self.is_direct { &self.log.events } else { self.before_handover() };
        let keys = FIRMWARE_PCRS.map(|index| key(index, &[self.replay(index, events)]));
        let firmware = heading("firmware", firmware_name, &self.replay(0, events));
        let mut tables = vec![firmware + &keys.concat()];
        tables.extend(images.iter().map(|image| self.predicted(image)));
        if images.is_empty() && self.is_direct {
            let [pcr4, rest @ ..] = [4, 9, 11, 12, 13].map(|index| self.replay(index, events));
            tables.push(image_table(None, &[pcr4], rest));
        }
        tables.join("\n")
    }

    fn predicted(&self, image: &ImageFile) -> String {
        let [pcr4, pcr9, pcr11, pcr12, pcr13] =
            [4, 9, 11, 12, 13].map(|index| self.replay(index, self.before_handover()));
        // Under Secure Boot the stub loads the kernel without the firmware, which then does not measure it.
        let chains = [extend(pcr4, &image.programs), extend(pcr4, &image.programs[..1])];
        let (pcr9, pcr11) = (extend(pcr9, &image.kernel_inputs), extend(pcr11, &image.sections));
        image_table(Some(&image.name), &chains, [pcr9, pcr11, pcr12, pcr13])
    }

    /// Returns what the signer should know before accepting [`Reference::tables`] for these images.
    #[must_use]
    pub fn warnings(&self, images: &[ImageFile]) -> Vec<String> {
        let mut warnings = Vec::new();
        for event in self.before_handover() {
            let description = event.description();
            if event.is_application() {
                warnings.push(format!(
                    "the firmware runs the program \"{description}\" before the image: accept it only if you trust it like the firmware"
                ));
            } else if let Some((_, risk)) = WEAKNESSES.iter().find(|(it, _)| *it == description) {
                warnings.push(format!("the firmware states \"{description}\": {risk}"));
            } else if !self.is_direct && description == "SecureBoot = 1" {
                warnings.push(
                    "Secure Boot is on, so `pcr7` holds only if the image is signed under the same certificate as this machine's boot loader".to_owned(),
                );
            }
        }
        match (images, self.is_direct) {
            ([], true) => warnings.push(
                "the [[image]] table accepts whatever this machine booted: to be sure of it, pass your own build of the image".to_owned(),
            ),
            ([], false) => warnings.push(
                "this machine did not boot the appliance, so there is no [[image]] table: pass the image's file".to_owned(),
            ),
            _ => {}
        }
        warnings
    }
}

fn image_table(name: Option<&str>, pcr4: &[[u8; 32]], rest: [[u8; 32]; 4]) -> String {
    let extended = [9, 11, 12, 13].into_iter().zip(rest).filter(|(_, value)| *value != [0; 32]);
    let keys: String = extended.map(|(index, value)| key(index, &[value])).collect();
    heading("image", name, &rest[1]) + &key(4, pcr4) + &keys
}
