//! `casemate cluster accept-list measure`.

use std::path::PathBuf;

use casemate_sdk::admin::custody::{BootEvent, MeasuredBoot, measure_boot};
use clap::Args;
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::Result;
use crate::input::files::write;

#[derive(Debug, Args)]
pub(crate) struct Measure {
    /// A copy of /sys/kernel/security/tpm0/binary_bios_measurements
    log: PathBuf,
    /// A casemate-appliance.efi to accept on that firmware; may be repeated. The default is the image that the machine booted
    #[arg(long, value_name = "FILE")]
    image: Vec<PathBuf>,
    /// The name of the firmware's table
    #[arg(long)]
    name: Option<String>,
    /// Write the tables to this file, instead of printing them
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
}

fn section(title: &str, events: &[&BootEvent]) -> String {
    let line = |BootEvent { pcr, event_type, sha256, description, .. }: &BootEvent| {
        let digest = hex::encode(sha256);
        format!("\n{pcr:>3}  {digest:.16}  {event_type:<32}  {description}").trim_end().to_owned()
    };
    let lines: String = events.iter().copied().map(line).collect();
    format!("{title}:\nPCR  {:<16}  {:<32}  measured{lines}\n", "SHA-256", "event")
}

fn data(event: &BootEvent) -> Value {
    json!({
        "pcr": event.pcr, "type": event.event_type, "sha256": hex::encode(event.sha256),
        "description": event.description, "by-firmware": event.by_firmware,
    })
}

impl Measure {
    pub(super) fn run(self, context: &Context) -> Result {
        let MeasuredBoot { events, tables, warnings, .. } =
            measure_boot(&self.log, &self.image, self.name.as_deref())?;
        let result = match &self.output {
            Some(path) => write(path, &tables).map(|()| format!("wrote {}", path.display()))?,
            None => tables.trim_end().to_owned(),
        };
        let (firmware, booted): (Vec<_>, Vec<_>) = events.iter().partition(|it| it.by_firmware);
        let text = [
            section("The firmware, under any image", &firmware),
            section("What this machine booted", &booted),
            result,
        ];
        let events: Vec<_> = events.iter().map(data).collect();
        let data = json!({ "events": events, "tables": tables, "warnings": warnings });
        context.output.result(&text.join("\n"), data);
        warnings.iter().for_each(|warning| context.output.warning(warning));
        Ok(())
    }
}
