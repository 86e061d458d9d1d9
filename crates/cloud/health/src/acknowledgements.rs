//! Keeps the commands that accept a loss out of the remedies, while another can still undo one.

use casemate_control_plane::Remedy;

use crate::finding::Finding;

/// They bring data back.
const REPAIRS: [&str; 5] =
    ["restore all", "restore database", "restore merge", "restore conflicts", "cluster recover"];
/// They end a finding without a repair, or let backups and keys expire.
const ACKNOWLEDGEMENTS: [&str; 5] = [
    "backup acknowledge-loss",
    "check keys --acknowledge",
    "cluster recoveries acknowledge",
    "deletions resume",
    "restore accept-loss",
];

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
