//! Why a cluster does not reach its plan, in words for its customer and for the operator.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use casemate_crypto::digest::sha256;
use serde::{Deserialize, Serialize};

use super::plan::{ClusterKind, Plan, Recipient};
use super::remedy::Remedy;
use crate::context::error::{HostingError, recipient_advice};

pub(crate) const NO_MAJORITY: &str = "No majority of the HSMs is reachable, so writes are \
    rejected. Nothing is replaced or rolled back automatically.";
const NEEDS_RECIPIENT: &str = "No backup can be taken, and the last HSM cannot be deleted, until \
    you name a recovery key: casemate cluster name-recipients PUBLIC_KEY \
    --customer-key FILE --customer-cert FILE";
const CHECK_PEER_PORT: &str = "If the HSMs can reach each other on port 2224, the majority is lost";
const UNLISTED: &str =
    "A member is not on the accept list, and serves until a listed host is free. ";

/// A daemon that needs attention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FaultyDaemon {
    /// The name that the customer sees: an HSM's id, or "the witness".
    pub(crate) label: String,
    pub(crate) daemon: String,
    /// The daemon's pool host, if the host does not answer either.
    pub(crate) silent_host: Option<Ipv4Addr>,
    /// The daemon's Kubernetes node, if the node has stopped reporting.
    pub(crate) lost_node: Option<String>,
    /// What is wrong with the daemon. Only the operator sees this.
    pub(crate) complaint: String,
}

impl FaultyDaemon {
    fn remedy(&self) -> Remedy {
        self.silent_host.map_or_else(
            || Remedy::RepairDaemon { daemon: self.daemon.clone() },
            Remedy::repair_host,
        )
    }
}

/// What lets a cluster survive the loss of any one zone again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ZoneRemedy {
    /// A member is being added, repaired or moved.
    Pending,
    /// The pool needs another host in this zone.
    AddHost(char),
    /// This empty host would be suitable, but trusts a former installation CA.
    Configure(Ipv4Addr),
    /// The operator must drain this host. Its witness does not move automatically, because the
    /// successor needs the customer's approval.
    Drain(Ipv4Addr),
    /// The service cluster has too few HSMs.
    MoreHsms,
}

/// What a rule is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// Only the first HSM can start before activation.
    Inactive,
    NeedsRecipient,
    NeedsApproval {
        label: String,
        member: String,
    },
    /// An action needs something from the customer. The text says what to do.
    NeedsCustomer(String),
    /// A member that the operator does not run is unhealthy.
    ForeignMember(String),
    /// The final backup is better taken with a majority, which may yet return.
    AwaitsMajority,
    /// The final backup waits for this daemon, which may have the newest copy.
    AwaitsCopy(FaultyDaemon),
    NoCapacity {
        zone: String,
        for_unlisted: bool,
        /// Empty hosts that would be suitable, but trust a former installation CA.
        outdated: Vec<Ipv4Addr>,
    },
    NeedsAttestedHosts,
    /// Daemons that the database does not know may have the keys of `cluster`.
    NeedsAdoption {
        cluster: String,
        daemons: Vec<String>,
    },
    /// This unknown daemon has an address that a member needs, and has no keys worth adopting.
    AddressTaken(String),
    /// There is no majority. It might return if these silent daemons answered again.
    MembersSilent(Vec<FaultyDaemon>),
    /// Every copy answers, and there is still no majority.
    MajorityLost {
        /// The hosts that need a new configuration before a service cluster can be recovered.
        outdated: Vec<Ipv4Addr>,
    },
    /// A service cluster is to start from a backup, which only the operator's recovery key opens.
    RecoveryInterrupted {
        outdated: Vec<Ipv4Addr>,
    },
    /// The pool key keeps the cluster from encrypting its backups for the current key.
    RecipientRefused,
    UpgradeHalted(FaultyDaemon),
    /// A daemon makes no progress, and a replacement is not justified.
    Stuck(FaultyDaemon),
    /// The loss of this zone would stop the cluster.
    Exposed {
        zone: char,
        zone_remedy: ZoneRemedy,
    },
}

/// Tells the operator what keeps a cluster from reaching its plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Obstacle {
    /// The cluster's API id, or a service cluster's name.
    pub cluster: String,
    /// A stable identifier for the kind of obstacle, such as `no_capacity`.
    pub reason: String,
    /// What is wrong.
    pub message: String,
    /// What to do.
    pub action: String,
    /// The steps of `action`.
    pub remedy: Vec<Remedy>,
}

impl Reason {
    /// Whether this reason concerns only the customer, so that the operator has nothing to do.
    pub(crate) const fn is_customers(&self) -> bool {
        matches!(
            self,
            Self::Inactive
                | Self::NeedsRecipient
                | Self::NeedsApproval { .. }
                | Self::NeedsCustomer(_)
                | Self::ForeignMember(_)
                | Self::AwaitsMajority
        )
    }

    /// The `StateMessage` that the customer sees. It names no daemon, host or other cluster.
    pub(crate) fn state_message(&self) -> String {
        match self {
            Self::Inactive => "Further HSMs join when the cluster is active.".into(),
            Self::NeedsRecipient => NEEDS_RECIPIENT.into(),
            Self::NeedsApproval { label, member } => format!(
                "{} needs your approval: casemate cluster add-hsm --hsm {member} \
                 --customer-key FILE --customer-cert FILE",
                label.replace("the witness", "The witness")
            ),
            Self::NeedsCustomer(message) => message.clone(),
            Self::ForeignMember(id) => format!(
                "Upgrades wait for {id}, a member that the operator does not run: start it, or \
                 remove it with casemate cluster remove-hsm --hsm {id}"
            ),
            Self::AwaitsMajority => "Waiting for a majority before the final backup.".into(),
            Self::AwaitsCopy(FaultyDaemon { label, .. }) => {
                format!(
                    "The last HSMs are deleted only after a backup, and {label} is unreachable."
                )
            }
            Self::NoCapacity { zone, for_unlisted, .. } => {
                let prefix = if *for_unlisted { UNLISTED } else { "" };
                format!("{prefix}{}", HostingError::NoCapacity(zone.clone()))
            }
            Self::NeedsAttestedHosts => {
                "An attested cluster runs only on a pool of attested hosts.".into()
            }
            Self::NeedsAdoption { .. } | Self::AddressTaken(_) => {
                "Waiting for the operator to repair its records of the HSMs.".into()
            }
            Self::MembersSilent(faulty_daemons) => {
                let labels: Vec<_> = faulty_daemons.iter().map(|it| it.label.as_str()).collect();
                format!("{NO_MAJORITY} Waiting for {}.", labels.join(", "))
            }
            Self::RecoveryInterrupted { .. } => "Waiting for the operator's recovery key.".into(),
            Self::RecipientRefused => "Waiting for the operator to renew the backups' key.".into(),
            Self::MajorityLost { .. } => format!(
                "{NO_MAJORITY} To continue from the most advanced copy, delete all HSMs and \
                 create new ones."
            ),
            Self::UpgradeHalted(FaultyDaemon { label, .. }) => {
                format!("The upgrade is halted, because {label} has not come back.")
            }
            Self::Stuck(FaultyDaemon { label, .. }) => {
                format!("Waiting for the operator to repair {label}.")
            }
            Self::Exposed { zone, .. } => {
                format!("The loss of the Availability Zone {zone} would stop the cluster.")
            }
        }
    }

    /// What the operator is told. `None` if the reason concerns only the customer.
    pub(crate) fn obstacle(&self, plan: &Plan) -> Option<Obstacle> {
        let (reason, message) = self.cause()?;
        let (action, remedy) = self.repair(plan);
        Some(Obstacle { cluster: plan.id.clone(), reason: reason.into(), message, action, remedy })
    }

    fn cause(&self) -> Option<(&'static str, String)> {
        Some(match self {
            Self::AwaitsCopy(it) => {
                ("awaits_copy", format!("the final backup needs every copy, and {}", it.complaint))
            }
            Self::NoCapacity { outdated, .. } if !outdated.is_empty() => {
                ("no_capacity", "the suitable hosts trust a former installation CA".into())
            }
            Self::NoCapacity { zone, .. } => {
                ("no_capacity", format!("no suitable host is free in zone {}", letter(zone)))
            }
            Self::NeedsAttestedHosts => {
                ("needs_attested_hosts", "it is attested, and the driver is not `pool`".into())
            }
            Self::NeedsAdoption { daemons, .. } => (
                "needs_adoption",
                format!("{}, which the database does not know, is in the way", daemons.join(", ")),
            ),
            Self::AddressTaken(daemon) => (
                "address_taken",
                format!("{daemon}, which the database does not know, is in the way"),
            ),
            Self::MembersSilent(faulty_daemons) => {
                let all: Vec<_> = faulty_daemons.iter().map(|it| it.complaint.as_str()).collect();
                ("members_silent", format!("the cluster has no majority: {}", all.join("; ")))
            }
            Self::RecoveryInterrupted { .. } => (
                "recovery_interrupted",
                "its recovery was interrupted, and only the recovery key opens its backup".into(),
            ),
            Self::MajorityLost { .. } => (
                "majority_lost",
                "the cluster has no majority, although every HSM that has its keys answers".into(),
            ),
            Self::UpgradeHalted(it) => {
                ("upgrade_halted", format!("the upgrade is halted: {}", it.complaint))
            }
            Self::RecipientRefused => {
                ("recipient_stuck", "the pool key does not allow the change".into())
            }
            Self::Stuck(it) => ("daemon_stuck", it.complaint.clone()),
            Self::Exposed { zone, .. } => {
                ("zone_exposed", format!("no majority would be left without zone {zone}"))
            }
            _ => return None,
        })
    }

    fn repair(&self, plan: &Plan) -> (String, Vec<Remedy>) {
        match self {
            Self::AwaitsCopy(it) => revive(std::slice::from_ref(it)),
            Self::MembersSilent(faulty_daemons) => revive(faulty_daemons),
            Self::NoCapacity { outdated, .. } if !outdated.is_empty() => configure(outdated),
            Self::NoCapacity { zone, .. } => add_host(letter(zone)),
            Self::NeedsAdoption { cluster, daemons } => {
                let named = daemons.iter().flat_map(|it| ["--daemon", it]);
                let adopt = Remedy::run(&["cluster", "adopt", cluster]).with(named);
                let text = format!(
                    "Restore a newer database, or run `{adopt}`. Check first that `casemate-cloud \
                     cluster adopt` lists no newer daemon of that cluster."
                );
                (text, vec![adopt])
            }
            Self::AddressTaken(daemon) => (
                format!("Restore a newer database, or stop {daemon} and delete it."),
                vec![Remedy::RepairDaemon { daemon: daemon.clone() }],
            ),
            Self::MajorityLost { outdated } if plan.kind == ClusterKind::Service => {
                recover(CHECK_PEER_PORT, outdated)
            }
            Self::MajorityLost { .. } => rebuild(plan),
            Self::RecoveryInterrupted { outdated } => recover("Repeat the recovery", outdated),
            Self::UpgradeHalted(it) | Self::Stuck(it) if it.lost_node.is_some() => {
                revive(std::slice::from_ref(it))
            }
            Self::UpgradeHalted(it) => (
                "Fix the cause, or install the old release and restart the front ends.".into(),
                vec![it.remedy()],
            ),
            Self::Stuck(it) if it.silent_host.is_some() => revive(std::slice::from_ref(it)),
            Self::Stuck(it) => {
                (format!("Fix the cause; see the log of {}.", it.daemon), vec![it.remedy()])
            }
            Self::RecipientRefused => {
                let mut text = format!("To allow it, {}.", recipient_advice(&plan.id));
                if let Recipient::Escrow(key) = &plan.recipient {
                    text += &format!(" The new escrow key is {}.", hex::encode(sha256(&[key])));
                }
                (text, Vec::new())
            }
            Self::Exposed { zone_remedy, .. } => spread(*zone_remedy),
            _ => ("Restore the cluster onto a pool with attested hosts.".into(), Vec::new()),
        }
    }
}

/// The letter of an availability zone, with or without its region.
pub(crate) fn letter(zone: &str) -> char {
    zone.chars().next_back().unwrap_or('a')
}

fn add_host(zone: char) -> (String, Vec<Remedy>) {
    (format!("Add a host in zone {zone} to `pool.hosts`."), vec![Remedy::AddHost { zone }])
}

fn configure(hosts: &[Ipv4Addr]) -> (String, Vec<Remedy>) {
    let commands = hosts.iter().map(|host| format!("`casemate-cloud pool host-config {host}`"));
    let text = format!(
        "Install the output of each command as its host's configuration, and restart that host: {}.",
        Vec::from_iter(commands).join(", ")
    );
    (text, hosts.iter().copied().map(Remedy::configure_host).collect())
}

/// The remedy that recovers a service cluster. The `outdated` hosts are configured first, because
/// the recovery needs a free host. `rotate credentials --resume` would name those hosts too, but
/// that command needs the lost cluster.
fn recover(introduction: &str, outdated: &[Ipv4Addr]) -> (String, Vec<Remedy>) {
    let command = Remedy::run(&["cluster", "recover"]).with_recovery_key();
    let recovery = format!("stop the front ends, run `{command}`, and start them.");

    let (preparation, mut steps) = configure(outdated);
    steps.extend([Remedy::StopFrontEnds, command, Remedy::StartFrontEnds]);

    let text = match outdated {
        [] => format!("{introduction}: {recovery}"),
        _ => format!(
            "{introduction}, but the empty hosts first need the new CA. {preparation} Then {recovery}"
        ),
    };
    (text, steps)
}

/// The repair of lost Kubernetes nodes. Kubernetes moves no StatefulSet's pod until it is told that
/// the node is off, because two pods could otherwise write to one volume.
fn release_nodes(nodes: BTreeSet<&str>) -> String {
    let nodes = Vec::from_iter(nodes);
    format!(
        "Bring back the node {} or, once the machine is known to be off, run `kubectl taint nodes \
         {} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute` or delete the Node. Keep the \
         HSMs' volumes, which have the keys.",
        nodes.join(" and "),
        nodes.join(" ")
    )
}

fn revive(faulty_daemons: &[FaultyDaemon]) -> (String, Vec<Remedy>) {
    // No data is given up while a node's return may be enough. `repair_daemon` would allow that,
    // and only a person can tell that a machine is off, so a program gets no step.
    let nodes = BTreeSet::from_iter(faulty_daemons.iter().filter_map(|it| it.lost_node.as_deref()));
    if !nodes.is_empty() {
        return (release_nodes(nodes), Vec::new());
    }

    let name =
        |it: &FaultyDaemon| it.silent_host.map_or_else(|| it.daemon.clone(), |it| it.to_string());
    let names: Vec<_> = faulty_daemons.iter().map(name).collect();
    let give_up = if faulty_daemons.iter().any(|it| it.silent_host.is_some()) {
        "Take a host that is gone for good out of `pool.hosts`."
    } else {
        "To give up a daemon's data, stop it and move its `data` directory away."
    };
    let text = format!("Bring back {}. {give_up}", names.join(", "));
    (text, faulty_daemons.iter().map(FaultyDaemon::remedy).collect())
}

/// The remedy for a customer's cluster that has lost its majority: the customer deletes all HSMs
/// and creates new ones.
fn rebuild(plan: &Plan) -> (String, Vec<Remedy>) {
    let call = |operation, option, value: &str| {
        let words = ["aws", "cloudhsmv2", operation, "--cluster-id", &plan.id, option, value];
        Remedy::AskCustomer { command: words.map(str::to_owned).into() }
    };
    let hsms = || plan.slots.iter().filter(|slot| !slot.witness);
    let deletions = hsms().map(|slot| call("delete-hsm", "--hsm-id", &slot.id));
    let creations = hsms().map(|slot| call("create-hsm", "--availability-zone", &slot.zone));
    let steps: Vec<_> = deletions.chain(creations).collect();
    let commands: Vec<_> = steps.iter().map(|step| format!("`{step}`")).collect();
    let text = format!(
        "{CHECK_PEER_PORT}. Unless `casemate-cloud cluster adopt` lists a newer daemon of this cluster, the tenant \
         deletes all HSMs, and creates new ones once those are gone: {}.",
        commands.join(", ")
    );
    (text, steps)
}

fn spread(zone_remedy: ZoneRemedy) -> (String, Vec<Remedy>) {
    match zone_remedy {
        ZoneRemedy::Pending => {
            ("Wait: a member is being added, repaired or moved.".into(), Vec::new())
        }
        ZoneRemedy::AddHost(zone) => add_host(zone),
        ZoneRemedy::Configure(host) => configure(&[host]),
        ZoneRemedy::Drain(host) => {
            let drain = Remedy::run(&["pool", "drain", &host.to_string()]);
            let undrain = Remedy::run(&["pool", "undrain", &host.to_string()]);
            let text = format!(
                "Agree on a time with the tenant, who must approve a new witness. Then run \
                 `{drain}` and `{undrain}`."
            );
            (text, vec![drain, undrain])
        }
        ZoneRemedy::MoreHsms => {
            ("Set `hsms.service_hsms` to 3, with a host in each of three zones.".into(), Vec::new())
        }
    }
}
