//! Findings about plaintext secrets on any front end's disk, and about machines that could not
//! unseal their secrets after a reboot.

use std::collections::BTreeSet;

use casemate_secrets::Sealing;

use crate::finding::{Finding, Findings, Subject};
use crate::machines::Machine;
use crate::observation::Observation;
use crate::row::Alert::Ticket;
use crate::row::Answer::{No, Unknown};
use crate::row::Claim::{Survives, SurvivesTheft};
use crate::row::Step::Run;
use crate::row::section;
use crate::secrets::{self, Seal, Secrets, Storage};

const INSTALL: &str =
    "`ansible-playbook -i inventory.yml ansible/install.yml` on the operator's machine";
const OR_DECLARE: &str = "If the machines' disks are encrypted, set `disk_encrypted: true` in `casemate_settings` instead.";

section! {
    "Secrets on disks",
    BINDING_FAILS("binding_fails", Warning, Ticket("BindingFails", "15m")) {
        summary: "The machine key of {a front end or a pool machine} {is not released by one of its bindings}.",
        action: "Repair the TPM, or the Tang server and the network to it, before that machine \
            boots again. Then run `casemate-cloud installation seal --check` on that machine.",
        denies: &[(Survives, No, "a reboot could leave a machine locked")],
    } example { "secrets": { "seal": { "failures": { "the TPM": "it is locked out" } } } }
    CREDENTIALS_PLAINTEXT("credentials_plaintext", Warning, Ticket("PlaintextSecrets", "1d")) {
        summary: "The credentials are in plaintext on the disk of {a front end}.",
        action: "Run `casemate-cloud installation seal` on that machine as root, with --tpm, --tang \
            or --passphrase. If the machine's disks are encrypted, set `disk_encrypted = true` \
            in cloud.toml instead, and restart the front end.",
        denies: &[(SurvivesTheft, No, "the credentials are in plaintext")],
        choices: &[Run("installation seal --tpm"), Run("installation seal --passphrase")],
    } example { "secrets": { "credentials": "plaintext", "seal": null } }
    SECRETS_PLAINTEXT("secrets_plaintext", Warning, Ticket("PlaintextSecrets", "1d")) {
        summary: "Secret files are in plaintext on the disk of {a front end}.",
        action: "Run `casemate-cloud installation seal` on that machine as root, and replace those \
            secrets. First move a `database` URL with a password into a `database_file`.",
        denies: &[(SurvivesTheft, No, "secret files are in plaintext")],
    } example { "secrets": { "plaintext_files": ["/etc/casemate/api.key"] } }
    SECRETS_EXPOSED("secrets_exposed", Warning, Ticket("PlaintextSecrets", "1d")) {
        summary: "The disk of {a front end} held secrets in plaintext that are still in use.",
        action: "Replace each of these secrets, and revoke the old one. See \"Add a secret\" in the \
            manual, which keeps the new one off the disk.",
        denies: &[(SurvivesTheft, No, "a disk held secrets that are still in use")],
    } example { "secrets": { "seal": { "exposed_files": ["/etc/casemate/api.key"] } } }
    SWAP_UNENCRYPTED("swap_unencrypted", Warning, Ticket("PlaintextSecrets", "1d")) {
        summary: "The swap of {a front end} is not encrypted, so secrets in memory can reach a disk.",
        action: "Run `swapoff -a` and `systemctl mask swap.target` on that machine as root, because \
            systemd also finds swap partitions that /etc/fstab does not list. Or encrypt the swap \
            with a random key in /etc/crypttab.",
        denies: &[(SurvivesTheft, No, "swap is not encrypted")],
    } example { "front_ends": { "b/1": { "secrets": { "unencrypted_swap": ["/dev/sda2"] } } } }
    DISK_HELD_PLAINTEXT("disk_held_plaintext", Warning, Ticket("PlaintextSecrets", "1d")) {
        summary: "The disk of {a front end} held plaintext secrets, which its free blocks may keep.",
        action: "Move to a new disk that is sealed from the start. See \"Move a cloud\" in the \
            manual, and seal the new host before you restore. Then destroy the old disk, and run \
            `casemate-cloud rotate credentials --new-key /dev/shm/recovery-new.key`.",
        denies: &[(SurvivesTheft, No, "a disk held plaintext secrets")],
    } example { "secrets": { "seal": { "had_plaintext": true } } }
}

fn judge(seen: &Observation, found: &mut Findings) {
    for (name, secrets) in secrets::known(seen) {
        secrets.seal.iter().for_each(|seal| judge_bindings(seen, name, seal, found));
    }
    for (name, seal) in secrets::of_other_machines(seen) {
        judge_bindings(seen, &name, &seal, found);
    }
    if !seen.is_dev {
        judge_plaintext(seen, found);
        judge_replaceable(seen, found);
        judge_remnants(seen, found);
    }
}

/// The front ends whose disks are not declared encrypted.
fn exposed(seen: &Observation) -> impl Iterator<Item = (&str, &Secrets)> {
    secrets::known(seen).filter(|(_, it)| !it.is_disk_encrypted)
}

fn names(seen: &Observation, include: impl Fn(&str, &Secrets) -> bool) -> Option<String> {
    let names = exposed(seen).filter(|(name, it)| include(name, it)).map(|it| it.0.to_owned());
    names.reduce(|all, next| format!("{all}, {next}"))
}

fn judge_plaintext(seen: &Observation, found: &mut Findings) {
    let is_reported =
        |name: &str| name == seen.front_end && seen.credentials_sealing == Some(Sealing::Bypassed);
    let is_plaintext = |it: &Secrets| it.credentials == Storage::Plaintext;
    if let Some(names) = names(seen, |name, it| is_plaintext(it) && !is_reported(name)) {
        let finding = found.add(&CREDENTIALS_PLAINTEXT, &[&names]);
        if seen.is_copy {
            finding.advise(
                "Keep this staging copy on an encrypted disk, because it holds the original's keys. \
                 Then set `disk_encrypted = true` in cloud.toml, and restart the front end.",
            );
        } else if seen.is_from_playbook {
            finding.advise(format!(
                "Set `casemate_seal: peers` in the inventory, and run {INSTALL}. {OR_DECLARE}"
            ));
        }
        // The suggested commands would seal only this machine, so they are offered only where that
        // is the repair.
        if seen.is_copy || seen.is_from_playbook || !seen.secrets.iter().any(is_plaintext) {
            finding.choices.clear();
        }
    }

    // A front end with plaintext credentials is skipped, because sealing its credentials seals
    // these files too.
    let others =
        exposed(seen).filter(|(_, it)| !is_plaintext(it) && !it.plaintext_files.is_empty());
    for (name, Secrets { plaintext_files, seal, .. }) in others {
        let finding = found.add(&SECRETS_PLAINTEXT, &[&name]);
        finding.because(Some(plaintext_files.join(", ")));
        if seen.is_from_playbook {
            let first = match seal {
                Some(_) => "Run",
                None => "Set `casemate_seal` to `peers` or `tpm` in the inventory, run",
            };
            finding.advise(format!("{first} {INSTALL}, and replace those secrets. {OR_DECLARE}"));
        } else if seal.is_none() {
            finding.action += " The command needs --tpm, --tang or --passphrase there.";
        }
    }
}

/// Reports the sealed secrets that the disk's free blocks may keep. A disk that must be replaced
/// anyway is left out, and so is a file that is still in plaintext.
fn judge_replaceable(seen: &Observation, found: &mut Findings) {
    for (name, Secrets { seal, plaintext_files, .. }) in exposed(seen) {
        let seal = seal.iter().filter(|it| it.had_plaintext != Some(true));
        let files =
            seal.flat_map(|it| &it.exposed_files).filter(|it| !plaintext_files.contains(it));
        if let Some(files) = files.cloned().reduce(|all, next| format!("{all}, {next}")) {
            found.add(&SECRETS_EXPOSED, &[&name]).because(Some(files));
        }
    }
}

/// Reports the places where secrets can remain outside any file: unencrypted swap, and the free
/// blocks of a disk that once held plaintext.
fn judge_remnants(seen: &Observation, found: &mut Findings) {
    for (name, secrets) in exposed(seen) {
        if let Some(areas) = secrets.unencrypted_swap.as_ref().filter(|it| !it.is_empty()) {
            found.add(&SWAP_UNENCRYPTED, &[&name]).because(Some(areas.join(", ")));
        }
    }

    let held = |_: &str, it: &Secrets| it.seal.iter().any(|it| it.had_plaintext == Some(true));
    let Some(left) = names(seen, held) else { return };
    let seals = exposed(seen).filter_map(|(_, it)| it.seal.as_ref());
    let causes = BTreeSet::from_iter(seals.flat_map(|it| &it.exposed).cloned());

    let finding = found.add(&DISK_HELD_PLAINTEXT, &[&left]);
    finding.because(causes.into_iter().reduce(|all, next| format!("{all}; {next}")));
    if seen.is_from_playbook {
        finding.advise(format!(
            "Replace these disks, one machine at a time. Give the machine an empty disk with a new \
             system, run {INSTALL}, and wait until this finding no longer names it. Destroy the old disks. \
             After the last one, rotate the credentials and the playbook's CA: see \"After a leak\" \
             in the manual."
        ));
    } else if secrets::known(seen).count() > 1 {
        finding.advise(
            "Replace these disks, one machine at a time. Seal each new machine before it gets the \
             credentials, and destroy the old disk. After the last one, run \
             `casemate-cloud rotate credentials --new-key /dev/shm/recovery-new.key`.",
        );
    }
}

/// The machine whose Tang server has this URL.
fn peer<'a>(seen: &'a Observation, binding: &str) -> Option<&'a Machine> {
    let address = secrets::tang_address(binding)?;
    seen.database_machines.as_ref()?.machines.iter().find(|it| it.address == Some(address))
}

/// Whether another finding says why this peer's Tang server may not answer.
fn has_own_finding(seen: &Observation, peer: &Machine) -> bool {
    let has_broken_link = seen.database_machines.iter().any(|all| all.has_broken_link(peer));
    peer.is_silent() || peer.disk_fault.is_some() || has_broken_link
}

/// Whether at least two peers still release the machine key, so that one would remain after the
/// loss of a machine.
fn has_spare_peer(seen: &Observation, seal: &Seal) -> bool {
    let peers = seen.database_machines.as_ref().map_or(0, |it| it.machines.len().saturating_sub(1));
    seal.failures.keys().all(|it| peer(seen, it).is_some()) && peers >= seal.failures.len() + 2
}

fn judge_bindings(seen: &Observation, name: &str, seal: &Seal, found: &mut Findings) {
    if let Some(cause) = &seal.report_failure {
        let finding = found.add(&BINDING_FAILS, &[&name, &"is not being checked"]);
        finding.because(Some(cause)).about(Subject::Binding).advise(
            "Run `systemctl restart casemate-unseal` on that machine as root, and read that unit's log.",
        );
        finding.denies = vec![(Survives, Unknown, "a machine's bindings are unchecked".into())];
        return;
    }

    for (binding, cause) in &seal.failures {
        let finding = found.add(&BINDING_FAILS, &[&name, &format!("is not released by {binding}")]);
        let down = peer(seen, binding).filter(|it| has_own_finding(seen, it));
        let subject = down.map_or(Subject::Binding, |it| Subject::Machine(it.name.clone()));
        advise_repair(seen, finding.because(Some(cause)).about(subject));
        if has_spare_peer(seen, seal) {
            finding.denies.clear();
        }
    }
}

fn advise_repair(seen: &Observation, finding: &mut Finding) {
    if seen.is_from_playbook {
        finding.advise(format!(
            "Run {INSTALL} before that machine boots again. If that does not help, check the TPM, \
             or the Tang server and any firewall before its port."
        ));
    }
}
