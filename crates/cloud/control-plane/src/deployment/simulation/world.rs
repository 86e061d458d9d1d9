//! A model of the database and of front ends, which runs the real planner on the modelled HSMs.

use std::collections::{BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::time::Duration;

use casemate_aws_wire::UnixMillis;

use super::hosts::Hosts;
use super::hsms::{DAY, Hsms, Position};
use crate::deployment::observation::{ConditionTimers, Observation, Reading, Unknown};
use crate::deployment::plan::{ClusterKind, Plan, Recipient, with_witness};
use crate::deployment::planner::{Decision, RULES, Setting, Situation};
use crate::deployment::reason::{Obstacle, Reason, ZoneRemedy};
use crate::deployment::record::{Deployment, Instance, LastBackup, Phase, Slot};
use crate::deployment::report::{Overall, Report, ServiceEnding};
use crate::deployment::step::{Action, Step};
use crate::driver::{Addresses, Interface};

const CLUSTER: &str = "cluster";
const EPOCH: i64 = 20_000 * DAY;
const GRACE: Duration = Duration::from_secs(3);

#[derive(Clone, Default)]
pub(super) struct Database {
    pub(super) record: Deployment,
    /// The customer's HSMs, and whether each is still wanted.
    pub(super) hsms: Vec<(Slot, bool)>,
    pub(super) drained: BTreeSet<Ipv4Addr>,
    /// The daemons that are to be zeroized when their hosts answer.
    pub(super) retired: Vec<String>,
}

/// A pass in progress. It keeps its observation, however long it is delayed.
struct Pass {
    plan: Plan,
    record: Deployment,
    seen: Observation,
    setting: Setting,
    next_rule: usize,
    actions: VecDeque<Action>,
    blocked: Vec<Reason>,
    ends: bool,
    /// The value of [`World::losses`] when the pass made its observation.
    losses: usize,
}

#[derive(Default)]
pub(super) struct FrontEnd {
    timers: ConditionTimers,
    /// How far the front end's wall clock is off, in milliseconds.
    pub(super) skew: i64,
    pass: Option<Pass>,
    /// Whether the cluster matches its plan, and the operator is told nothing.
    pub(super) converged: bool,
    pub(super) obstacle: Option<Obstacle>,
    /// Set for `cluster recover` and `restore`, which take the front ends' place.
    pub(super) has_recovery_key: bool,
    /// How the last pass would end such a command, or `None` if the command would go on.
    pub(super) ending: Option<ServiceEnding>,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) hsms: Hsms,
    pub(super) database: Database,
    pub(super) elapsed: Duration,
    /// Replaces [`GRACE`].
    pub(super) grace: Option<Duration>,
    /// Counts lost disks and databases. A pass is not to blame for a loss that came after its
    /// observation.
    pub(super) losses: usize,
    pub(super) hosts: Hosts,
    pub(super) is_service: bool,
    /// The current version of the installation CA.
    pub(super) ca_version: u8,
    pub(super) trace: Vec<String>,
    backups: Vec<Position>,
    /// Incarnations that were dissolved without a majority. Their customer has stopped writing.
    given_up: Vec<usize>,
    serial: u32,
    /// How many keys the customer has tried to create.
    pub(super) keys: u32,
}

impl World {
    pub(super) fn now(&self) -> i64 {
        EPOCH + i64::try_from(self.elapsed.as_millis()).unwrap()
    }

    fn unique(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    /// The lowest address that neither the database nor a daemon has.
    fn free_address(&self) -> Ipv4Addr {
        let Database { record, hsms, .. } = &self.database;
        let mut taken = self.hsms.addresses();
        taken.extend(record.instances.iter().map(|it| it.provider_ip));
        taken.extend(hsms.iter().filter_map(|(slot, _)| Some(slot.interface.as_ref()?.ip)));
        (1..=255)
            .map(|last| Ipv4Addr::new(10, 0, 0, last))
            .find(|it| !taken.contains(it))
            .unwrap()
    }

    fn add_hsm(&mut self, id: &str, zone: &str, ip: Ipv4Addr) {
        let interface = Some(Interface { id: format!("eni-{}", self.unique()), ip });
        let interface = interface.filter(|_| !self.hsms.on_hosts);
        self.database
            .hsms
            .push((Slot { id: id.into(), zone: zone.into(), interface, witness: false }, true));
    }

    pub(super) fn create_hsm_in(&mut self, zone: &str) {
        let number = self.unique();
        self.add_hsm(&format!("hsm{number}"), zone, self.free_address());
    }

    /// Adds the HSM of an unknown daemon, unless the customer's cluster lists it.
    pub(super) fn enlist(&mut self, daemon: &Unknown) -> Option<()> {
        let (id, ip) = (daemon.slot_id(), daemon.addresses.client_ip?);
        self.database.hsms.iter().all(|(slot, _)| slot.id != id).then_some(())?;
        for (slot, wanted) in &mut self.database.hsms {
            *wanted &= slot.interface.as_ref().is_none_or(|it| it.ip != ip);
        }
        self.add_hsm(id, &daemon.addresses.zone, ip);
        Some(())
    }

    /// The customer creates a key on any HSM that accepts it.
    pub(super) fn create_key(&mut self) {
        let mut names = self.hsms.daemons.keys();
        let open = |name: &&String| {
            self.hsms.writable(name).is_some_and(|it| !self.given_up.contains(&it))
        };
        let Some((via, key)) = names.find(open).cloned().zip(1_u128.checked_shl(self.keys)) else {
            return;
        };
        self.keys += 1;
        self.hsms.write(&via, |state| {
            state.keys |= key;
            state.is_bound() && !state.closed
        });
    }

    pub(super) fn unknown_names(&self) -> Vec<String> {
        let is_known =
            |name: &String| self.database.record.instances.iter().any(|it| it.name == *name);
        self.hsms.daemons.keys().filter(|name| !is_known(name)).cloned().collect()
    }

    /// The unknown daemons, as seen by a front end with a clock that shows `clock`.
    pub(super) fn census(&self, clock: i64) -> Vec<Unknown> {
        let mut names = self.unknown_names();
        names.retain(|it| !self.hsms.is_hidden(it) && !self.database.retired.contains(it));

        let examine = |name: String| {
            let instance = &self.hsms.daemons[&name].instance;
            let zone = self.hosts.zones.get(&instance.provider_ip).map(char::to_string);
            let addresses = Addresses {
                provider_ip: instance.provider_ip,
                client_ip: (!instance.slot.witness).then(|| instance.client_ip()),
                zone: zone.unwrap_or_else(|| instance.slot.zone.clone()),
                cluster: Some(CLUSTER.into()),
                account: None,
            };
            Unknown {
                reading: self.hsms.read(&name, clock, self.now()),
                name,
                addresses,
                authority: 0,
            }
        };
        names.into_iter().map(examine).collect()
    }

    pub(super) fn plan(&self) -> Plan {
        let wanted =
            self.database.hsms.iter().filter(|(_, wanted)| *wanted).map(|(slot, _)| slot.clone());
        Plan {
            id: CLUSTER.into(),
            kind: if self.is_service { ClusterKind::Service } else { ClusterKind::Managed },
            recipient: Recipient::Unchanged,
            attested: None,
            ending: false,
            account: None,
            fips: false,
            slots: with_witness(CLUSTER, wanted.collect(), &["a", "b", "c"].map(String::from)),
            backup_interval: Duration::from_secs(40),
            may_upgrade: true,
            lacks_recovery_key: self.is_service,
        }
    }

    fn begin(&mut self, front_end: &mut FrontEnd) -> Pass {
        self.hsms.replicate();
        self.catch_up();

        let now = self.now();
        let clock = self.now() + front_end.skew;
        let record = self.database.record.clone();
        let read = |it: &Instance| {
            let mut reading = self.hsms.read(&it.name, clock, now);
            let host = self.hsms.daemons.get(&it.name).map(|daemon| daemon.instance.provider_ip);
            let is_found = self.hsms.on_hosts && !self.hsms.is_hidden(&it.name);
            if let Some(address) = host.filter(|host| is_found && *host != it.provider_ip) {
                let presence = self.hsms.presence(&it.name);
                reading = Reading {
                    presence: Some(presence),
                    moved_to: Some(address),
                    ..Reading::default()
                };
            }
            (it.name.clone(), reading)
        };
        let readings = record.instances.iter().map(read).collect();
        let seen = front_end.timers.observe(&record, readings, self.census(clock), self.elapsed);

        let mut plan = self.plan();
        plan.lacks_recovery_key &= !front_end.has_recovery_key;
        let mut setting = Setting {
            release: "release".into(),
            ca_version: self.ca_version.into(),
            authority: vec![self.ca_version],
            network: "10.0.0.0/16".parse().unwrap(),
            on_hosts: self.hsms.on_hosts,
            pool: self.pool(false),
            grace: self.grace.unwrap_or(GRACE),
            now: UnixMillis(clock),
            agreed_time: (clock == now).then_some(UnixMillis(now)),
            installation_level: None,
            suffix: self.unique().to_string(),
        };
        if setting.on_hosts && Situation::new(&plan, &record, &seen, &setting).needs_vacancies() {
            setting.pool = self.pool(true);
        }

        Pass {
            plan,
            record,
            seen,
            setting,
            next_rule: 0,
            actions: VecDeque::new(),
            blocked: Vec::new(),
            ends: false,
            losses: self.losses,
        }
    }

    /// Performs at most one action. Returns whether the pass goes on.
    pub(super) fn advance(&mut self, front_end: &mut FrontEnd) -> bool {
        let mut pass = front_end.pass.take().unwrap_or_else(|| self.begin(front_end));
        while pass.actions.is_empty() {
            let situation = Situation::new(&pass.plan, &pass.record, &pass.seen, &pass.setting);
            let Some((_, rule)) = RULES.get(pass.next_rule).filter(|_| !pass.ends) else {
                let report = Report::of(&situation, pass.ends, pass.blocked, None);
                let is_empty = pass.plan.slots.is_empty() && report.slots.is_empty() && !pass.ends;
                let is_pending = matches!(
                    situation.exposure(),
                    Some(Reason::Exposed { zone_remedy: ZoneRemedy::Pending, .. })
                );
                let is_clean = report.obstacle.is_none() && report.exposure.is_none();
                front_end.converged =
                    is_clean && (report.overall == Overall::Converged || is_empty);
                front_end.ending = report.ending_of_service();

                if !pass.ends {
                    front_end.obstacle =
                        report.obstacle.or_else(|| report.exposure.filter(|_| !is_pending));
                }

                let record = &self.database.record;
                let has_daemon =
                    |slot: &Slot| record.instances.iter().any(|it| it.slot.id == slot.id);
                self.database.hsms.retain(|(slot, wanted)| *wanted || has_daemon(slot));
                return false;
            };

            pass.next_rule += 1;
            match rule(&situation) {
                Decision::Step(step) => {
                    self.note(&step, &pass);
                    (pass.actions, pass.ends) = (step.actions.into(), step.ends_pass);
                }
                Decision::Idle => {}
                Decision::Blocked(reason) => pass.blocked.push(reason),
            }
        }

        let action = pass.actions.pop_front().unwrap();
        let is_save = matches!(action, Action::Save(_) | Action::Place(..) | Action::BackUp);
        if is_save && self.database.record != pass.record {
            return false;
        }

        if self.act(action, &mut pass, front_end).is_none() {
            (pass.actions, pass.ends) = (VecDeque::new(), false);
        }
        front_end.pass = Some(pass);
        true
    }

    fn note(&mut self, step: &Step, pass: &Pass) {
        let Some((name, daemon)) = &step.label else { return };
        self.trace.push(format!("{:?} {name} {daemon}", self.elapsed));
        if *name == "dissolve" && pass.seen.view.as_ref().is_none_or(|it| !it.health.closed) {
            let disks =
                pass.record.instances.iter().filter_map(|it| self.hsms.daemons.get(&it.name)?.disk);
            self.given_up.extend(disks.map(|it| it.incarnation));
        }
    }

    fn save(&mut self, mut next: Deployment, pass: &mut Pass, front_end: &mut FrontEnd) {
        next.revision = pass.record.revision + 1;
        for instance in next.instances.iter_mut().filter(|it| it.provider_ip.is_unspecified()) {
            instance.provider_ip = self.free_address();
        }
        front_end.timers.note_save();
        (self.database.record, pass.record) = (next.clone(), next);
    }

    fn act(&mut self, action: Action, pass: &mut Pass, front_end: &mut FrontEnd) -> Option<()> {
        let hsms = &mut self.hsms;
        match action {
            Action::Save(next) => {
                let backup = pass.record.backup.clone();
                self.save(Deployment { backup, ..next }, pass, front_end);
            }
            Action::Place(mut next, host) => {
                assert!(
                    !self.hosts.outdated.contains(&host.address),
                    "an outdated host got a daemon"
                );
                let new = next.instances.iter_mut().find(|it| it.provider_ip.is_unspecified());
                new.unwrap().provider_ip = host.address;
                return self.act(Action::Save(next), pass, front_end);
            }
            Action::Start(instance) => {
                front_end.timers.note_start(&instance.name, self.elapsed);
                let is_listed = self.hosts.zones.contains_key(&instance.provider_ip);
                (!hsms.on_hosts || is_listed && !hsms.is_hidden(&instance.name)).then_some(())?;
                hsms.start(&instance, pass.setting.now.0);
            }
            Action::Stop(name) => hsms.stop(&name),
            Action::Destroy(instance) => self.destroy(&instance.name, pass),
            Action::PrepareAdoption(name) => drop(hsms.daemons.get(&name)?.id),
            Action::Enlist(daemon) => self.enlist(&daemon)?,
            Action::Bind { via } => {
                let authority = pass.setting.authority.clone();
                hsms.write(&via.name, |it| {
                    std::mem::replace(&mut it.authority, authority).is_empty()
                })
                .then_some(())?;
            }
            Action::RotateAuthority { via } => {
                let authority = pass.setting.authority.clone();
                hsms.write(&via.name, |it| {
                    !std::mem::replace(&mut it.authority, authority).is_empty()
                })
                .then_some(())?;
            }
            Action::Close { via } => {
                hsms.write(&via.name, |it| !std::mem::replace(&mut it.closed, true))
                    .then_some(())?;
            }
            Action::Admit { via, hsm, .. } => hsms.admit(&via.name, &hsm).then_some(())?,
            Action::Remove { via, member, leaving } => {
                if !hsms.remove(&via.name, &member) {
                    let is_needed =
                        hsms.writable(&via.name).is_some() && self.database.record == pass.record;
                    let stays = pass
                        .record
                        .clone()
                        .with_phase(leaving.as_deref().filter(|_| is_needed)?, Phase::Member);
                    self.save(stays, pass, front_end);
                    return None;
                }
            }
            Action::BackUp => self.back_up(pass, front_end)?,
            Action::Restore { target } => {
                assert!(!pass.plan.lacks_recovery_key, "a front end cannot open this backup");
                hsms.daemons.get(&target.name).filter(|it| it.running && it.disk.is_none())?;
                let content: usize = pass.record.backup.as_ref()?.content.parse().unwrap();
                let state = hsms.state(self.backups[content]).clone();
                hsms.found(&target.name, &state);
            }
            Action::EndBootstrap(_) => {}
            Action::RaiseFeatureLevel { .. } => panic!("the level was raised within a day"),
            Action::RotateRecipient { .. } => panic!("no recipient was rotated"),
        }
        Some(())
    }

    fn back_up(&mut self, pass: &mut Pass, front_end: &mut FrontEnd) -> Option<()> {
        self.hsms.replicate();
        let view = pass.seen.view.clone()?;
        if view.health.has_majority {
            self.hsms.writable(&view.from.name)?;
        }
        let at = self.hsms.daemons.get(&view.from.name).filter(|it| it.running)?.disk?;
        if let Some(last) = self.last_backup().filter(|it| it.incarnation == at.incarnation) {
            assert!(last.index <= at.index, "an older copy replaced the last backup");
        }

        self.backups.push(at);
        let backup = LastBackup {
            content: (self.backups.len() - 1).to_string(),
            taken: pass.setting.now,
            incarnation: Some(view.incarnation()),
            index: at.index as u64,
            covers: view.coverage(),
        };
        self.save(Deployment { backup: Some(backup), ..pass.record.clone() }, pass, front_end);
        Some(())
    }

    /// Models what a recovery stores: a record without daemons, with the most advanced copy as its
    /// backup. The old daemons are set aside. The backup store follows the cluster, so it is as
    /// advanced as any survivor.
    pub(super) fn start_over(&mut self) {
        let old = self.database.record.clone();
        let newest = self.hsms.head(self.last_backup().unwrap().incarnation);
        self.backups.push(newest);

        let content = (self.backups.len() - 1).to_string();
        let backup = old.backup.map(|it| LastBackup { content, ..it });
        let mut next =
            Deployment { id: old.id, revision: old.revision + 1, backup, ..Deployment::default() };
        for (name, daemon) in &mut self.hsms.daemons {
            daemon.running = false;
            next = next.abandoning(name);
        }
        self.database.record = next;
    }

    fn last_backup(&self) -> Option<Position> {
        Some(self.backups[self.database.record.backup.as_ref()?.content.parse::<usize>().unwrap()])
    }

    /// Destroys a daemon, and asserts that some other copy has every key that the daemon had.
    fn destroy(&mut self, name: &str, pass: &Pass) {
        let is_hidden = self.hsms.is_hidden(name);
        let Some(daemon) = self.hsms.daemons.remove(name) else { return };

        let disk = daemon.disk.filter(|_| !daemon.instance.slot.witness);
        let keys = disk.map_or(0, |at| self.hsms.state(at).keys);
        let others = self.hsms.daemons.values().filter(|it| {
            !it.instance.slot.witness && !self.database.retired.contains(&it.instance.name)
        });
        let mut copies = others.filter_map(|it| it.disk).chain(self.last_backup());
        let is_covered = keys == 0 || copies.any(|at| self.hsms.state(at).keys & keys == keys);
        assert!(
            is_covered || pass.losses != self.losses,
            "{name} was the last or most advanced copy"
        );

        if is_hidden {
            self.hsms.daemons.insert(name.to_owned(), daemon);
            self.database.retired.push(name.to_owned());
        }
    }
}
