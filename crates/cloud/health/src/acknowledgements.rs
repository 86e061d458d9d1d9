//! Removes the commands that accept a loss from all remedies, as long as any finding offers a
//! command that can still bring data back. The operator must not give up data that is recoverable.

use casemate_control_plane::Remedy;

use crate::finding::Finding;

/// The commands that bring data back.
const REPAIRS: [&str; 5] =
    ["restore all", "restore database", "restore merge", "restore conflicts", "cluster recover"];
/// The commands that end a finding without repairing anything, or that let backups and keys expire.
const ACKNOWLEDGEMENTS: [&str; 5] = [
    "backup acknowledge-loss",
    "check keys --acknowledge",
    "cluster recoveries acknowledge",
    "deletions resume",
    "restore accept-loss",
];

/// Whether `step` runs `casemate-cloud` with arguments that begin with one of `commands`.
pub(crate) fn runs_one_of(commands: &[&str], step: &Remedy) -> bool {
    let Remedy::Run { command } = step else { return false };
    let arguments = Vec::from_iter(command.iter().skip(1).map(String::as_str));
    commands.iter().any(|it| arguments.starts_with(&Vec::from_iter(it.split(' '))))
}

pub(crate) fn withhold_until_repaired(findings: &mut [Finding]) {
    if findings.iter().flat_map(|it| &it.remedy).any(|step| runs_one_of(&REPAIRS, step)) {
        for finding in findings {
            finding.remedy.retain(|step| !runs_one_of(&ACKNOWLEDGEMENTS, step));
        }
    }
}
