//! Adds what the operator can do to each error with which the reading of a backup ends.

use casemate_backup::{Archive, RestoreError, Selection, Signer};
use casemate_control_plane::copies::format_time;
use casemate_installation::error::{Error, reword};

/// Formats the options that select a point. Each begins with a space.
fn options(Selection { generation, at, .. }: Selection) -> String {
    let generation = generation.map(|it| format!(" --generation {it}"));
    let at = at.map(|it| format!(" --at {}", format_time(it)));
    generation.into_iter().chain(at).collect()
}

/// Offers the last point that the given keys open, for the case that a newer key is lost.
fn without_newer_key(archive: &Archive, selection: Selection) -> String {
    let point = archive.last_readable_point(selection).ok().flatten();
    let offer = point.map(|it| {
        format!(
            ". If the newer key is lost, the key that you passed restores everything up to the \
             rotation, and nothing after it, with{}",
            options(it)
        )
    });
    offer.unwrap_or_default()
}

/// Explains `error`, which `archive` has returned for `selection`.
pub(crate) fn explain(error: RestoreError, archive: &Archive, selection: Selection) -> Error {
    let advice = match &error {
        RestoreError::Empty if selection.at.is_some() => " from that time".into(),
        RestoreError::Contested { .. } | RestoreError::Unrelated(..) => {
            let generations = archive.describe_generations().unwrap_or_default();
            let lines: String = generations.iter().map(|it| format!("\n  {it}")).collect();
            format!(
                ": choose one with --generation, normally the last that production's host wrote{lines}"
            )
        }
        RestoreError::Moved(generation, _) => format!(
            ": set `[backup]` to that, and restore from there. If that store is lost, or no \
             front end has used it yet, pass --generation {generation}"
        ),
        RestoreError::OnlyCopied { generation, from, .. } => {
            let lost =
                generation.map(|it| format!(". If that store is lost, pass --generation {it}"));
            format!(
                ": restore from {from}, with the former `[backup]` table{}",
                lost.unwrap_or_default()
            )
        }
        RestoreError::UnverifiedMove(generation, _) => {
            format!(": if no other store has later backups, pass --generation {generation}")
        }
        RestoreError::Foreign(_) => format!(
            ": after a rotation of the credentials, pass the recovery key that it wrote, unless the \
             store has no backup from since then. Otherwise, compare the key's `Backup signer:` line \
             with another copy{}",
            without_newer_key(archive, selection)
        ),
        RestoreError::OtherKey(generation) => {
            let older = Selection { generation: Some(*generation), ..selection };
            format!(": pass that one with --recovery-key{}", without_newer_key(archive, older))
        }
        RestoreError::Damaged { damage, consistent } => {
            let objects: String = damage.iter().map(|it| format!("\n  {it}")).collect();
            let offer = consistent.map_or_else(
                || "No earlier point is consistent.".into(),
                |point| format!("The last consistent point is{}", options(point)),
            );
            format!(":{objects}\n{offer}\n--partial takes everything that is intact instead.")
        }
        _ => String::new(),
    };
    reword(error, |it| format!("{it}{advice}"))
}

/// The error for a recovery key that names no signer. `found` has the signers that the store shows
/// for the key, or the reason why it cannot be read.
pub(crate) fn missing_signer(found: Result<&[Signer], String>) -> String {
    let in_store = match found {
        Ok([]) => "The store has no backup for this key".into(),
        Ok([signer]) => format!(
            "If you have neither, `--signer {signer}` trusts the signer that the store itself \
             names. Whoever could write to the store can have put a forged installation there, with \
             keys and access of their choice, so first make sure that nobody could"
        ),
        Ok(several) => format!(
            "The store names several signers for this key, the newest first: {}. A key has only one \
             signer, so the others' backups may be forged. Trust one with --signer only once you \
             know who has written to the store",
            Vec::from_iter(several.iter().map(ToString::to_string)).join(", ")
        ),
        Err(cause) => format!("The store, which names its own signer, cannot be read: {cause}"),
    };
    format!(
        "the recovery key names no signer: add its NAME.signer file as a further recovery key, or \
         pass --signer with the fingerprint that `casemate-cloud backup signer` printed on the \
         installation. {in_store}"
    )
}
