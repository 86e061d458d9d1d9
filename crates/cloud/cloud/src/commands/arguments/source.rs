//! The arguments that choose a backup store and a restore point.

use casemate_aws_wire::UnixMillis;
use casemate_backup::Signer;
use casemate_installation::error::Result;
use casemate_restore::source::Source;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::KeyArguments;

#[derive(clap::Args)]
pub(crate) struct OriginArguments {
    /// The backup store: s3://BUCKET/PREFIX or file:///DIRECTORY [default: backup.url]
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    #[command(flatten)]
    keys: KeyArguments,
    /// The fingerprint of the installation that wrote the backup [default: from the recovery key]
    #[arg(long, value_name = "FINGERPRINT")]
    signer: Option<Signer>,
}

#[derive(clap::Args)]
pub(crate) struct SourceArguments {
    #[command(flatten)]
    origin: OriginArguments,
    /// Use what the store held at this time, such as 2030-01-31T12:00:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<UnixMillis>,
    /// Use this generation of the store [default: the newest]
    #[arg(long, value_name = "NUMBER")]
    generation: Option<u64>,
    /// If objects are damaged, take the database and each cluster as far as they are intact
    #[arg(long)]
    partial: bool,
}

fn parse_time(text: &str) -> Result<UnixMillis> {
    let time = OffsetDateTime::parse(text, &Rfc3339)
        .map_err(|_error| "write it as 2030-01-31T12:00:00Z, with Z or an offset")?;
    Ok(UnixMillis(i64::try_from(time.unix_timestamp_nanos() / 1_000_000)?))
}

impl OriginArguments {
    /// Reads and decrypts the recovery keys, and selects the newest backup.
    pub(crate) fn unlock(self) -> Result<Source> {
        let Self { from, keys, signer } = self;
        Ok(Source {
            from,
            keys: keys.unlock()?,
            signer,
            at: None,
            generation: None,
            partial: false,
        })
    }
}

impl SourceArguments {
    /// Reads and decrypts the recovery keys, and selects the backup that the options name.
    pub(crate) fn unlock(self) -> Result<Source> {
        let Self { origin, at, generation, partial } = self;
        Ok(Source { at, generation, partial, ..origin.unlock()? })
    }
}

#[cfg(test)]
mod tests {
    use casemate_control_plane::copies::format_time;

    use super::*;

    #[test]
    fn an_offered_time_reads_back_and_a_time_needs_its_zone() {
        let time = UnixMillis(1_900_000_000_007);
        assert_eq!(parse_time(&format_time(time)).unwrap(), time);
        assert_eq!(parse_time("1970-01-01T01:00:01+01:00").unwrap(), UnixMillis(1000));
        assert!(parse_time("2030-01-31T12:00:00").is_err());
    }
}
