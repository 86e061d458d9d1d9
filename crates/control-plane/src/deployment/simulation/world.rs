//! A model of the database and of front ends, which runs the real planner on the modelled HSMs.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::time::Duration;

use super::hsms::{AUTHORITY, DAY, Hsms, Position};
use crate::deployment::observation::{History, Observation, Unknown};
use crate::deployment::plan::{ClusterKind, Plan, Recipient, with_witness};
use crate::deployment::planner::{RULES, Setting, Situation};
use crate::deployment::record::{Deployment, LastBackup, Phase, Slot};
use crate::deployment::report::{Overall, Report};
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
}

/// A pass in progress. It keeps what it saw, however long it is delayed.
struct Pass {
    plan: Plan,
    record: Deployment,
    seen: Observation,
    setting: Setting,
    next_rule: usize,
    actions: VecDeque<Action>,
    ends: bool,
    /// [`World::losses`] when it looked.
    losses: usize,
}

#[derive(Default)]
pub(super) struct FrontEnd {
    history: History,
    /// How far its wall clock is off.
    pub(super) skew: i64,
    pass: Option<Pass>,
    pub(super) converged: bool,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) hsms: Hsms,
    pub(super) database: Database,
    pub(super) elapsed: Duration,
    /// Counts lost disks and databases. No plan can foresee one that comes after its observation.
    pub(super) losses: usize,
    /// Whether no pool host is free.
    pub(super) is_full: bool,
    pub(super) trace: Vec<String>,
    backups: Vec<Position>,
    /// Incarnations that were dissolved without a majority. Their customer has stopped writing.
    given_up: Vec<usize>,
    serial: u32,
    keys: u32,
}

impl World {
    fn now(&self) -> i64 {
        EPOCH + i64::try_from(self.elapsed.as_millis()).unwrap()
    }

    fn unique(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    /// The lowest address that neither the database nor a daemon has.
    fn free_address(&self) -> Ipv4Addr {
        let Database { record, hsms } = &self.database;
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

    pub(super) fn create_hsm(&mut self) {
        let number = self.unique();
        self.add_hsm(
            &format!("hsm{number}"),
            ["a", "b", "c"][number as usize % 3],
            self.free_address(),
        );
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
            state.bound && !state.closed
        });
    }

    pub(super) fn unknown_names(&self) -> Vec<String> {
        let is_known =
            |name: &String| self.database.record.instances.iter().any(|it| it.name == *name);
        self.hsms.daemons.keys().filter(|name| !is_known(name)).cloned().collect()
    }

    fn begin(&mut self, front_end: &mut FrontEnd) -> Pass {
        self.hsms.replicate();
        let (now, clock, record) =
            (self.now(), self.now() + front_end.skew, self.database.record.clone());
        let read = |name: &String| self.hsms.read(name, clock, now);
        let unknown =
            self.unknown_names().into_iter().filter(|it| !self.hsms.is_hidden(it)).map(|name| {
                let instance = &self.hsms.daemons[&name].instance;
                let addresses = Addresses {
                    provider_ip: instance.provider_ip,
                    client_ip: (!instance.slot.witness).then(|| instance.client_ip()),
                    zone: instance.slot.zone.clone(),
                    cluster: Some(CLUSTER.into()),
                    account: None,
                };
                Unknown { reading: read(&name), name, addresses, authority: 0 }
            });
        let readings =
            record.instances.iter().map(|it| (it.name.clone(), read(&it.name))).collect();
        let seen = front_end.history.observe(&record, readings, unknown.collect(), self.elapsed);
        let wanted =
            self.database.hsms.iter().filter(|(_, wanted)| *wanted).map(|(slot, _)| slot.clone());
        let plan = Plan {
            id: CLUSTER.into(),
            kind: ClusterKind::Managed,
            recipient: Recipient::Unchanged,
            attested: None,
            ending: false,
            account: None,
            fips: false,
            slots: with_witness(CLUSTER, wanted.collect(), &["a", "b", "c"].map(String::from)),
            backup_interval: Duration::from_secs(40),
            may_upgrade: true,
        };
        let setting = Setting {
            release: "release".into(),
            generation: 0,
            authority: AUTHORITY.to_vec(),
            network: "10.0.0.0/24".parse().unwrap(),
            on_hosts: self.hsms.on_hosts,
            grace: GRACE,
            now: clock,
            agreed_time: (clock == now).then_some(now),
            suffix: self.unique().to_string(),
        };
        Pass {
            plan,
            record,
            seen,
            setting,
            next_rule: 0,
            actions: VecDeque::new(),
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
                let report = Report::of(&situation, pass.ends, None);
                let is_empty = pass.plan.slots.is_empty() && report.slots.is_empty() && !pass.ends;
                front_end.converged = report.overall == Overall::Converged || is_empty;
                let record = &self.database.record;
                let has_daemon =
                    |slot: &Slot| record.instances.iter().any(|it| it.slot.id == slot.id);
                self.database.hsms.retain(|(slot, wanted)| *wanted || has_daemon(slot));
                return false;
            };
            pass.next_rule += 1;
            if let Ok(Some(step)) = rule(&situation) {
                self.note(&step, &pass);
                (pass.actions, pass.ends) = (step.actions.into(), step.ends_pass);
            }
        }
        let action = pass.actions.pop_front().unwrap();
        let is_save = matches!(action, Action::Save(_) | Action::BackUp);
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
        front_end.history.note_save();
        (self.database.record, pass.record) = (next.clone(), next);
    }

    fn act(&mut self, action: Action, pass: &mut Pass, front_end: &mut FrontEnd) -> Option<()> {
        let hsms = &mut self.hsms;
        match action {
            Action::Save(next) => {
                if self.is_full && next.instances.iter().any(|it| it.provider_ip.is_unspecified()) {
                    return None;
                }
                self.save(
                    Deployment { backup: pass.record.backup.clone(), ..next },
                    pass,
                    front_end,
                );
            }
            Action::Start(instance) => {
                front_end.history.note_start(&instance.name, self.elapsed);
                hsms.start(&instance, pass.setting.now);
            }
            Action::Stop(name) => {
                hsms.daemons.get_mut(&name).into_iter().for_each(|it| it.running = false);
            }
            Action::Destroy(instance) => self.destroy(&instance.name, pass),
            Action::PrepareAdoption(name) => drop(hsms.daemons.get(&name)?.id),
            Action::Enlist(daemon) => {
                let (id, ip) = (daemon.slot_id(), daemon.addresses.client_ip.unwrap());
                self.database.hsms.iter().all(|(slot, _)| slot.id != id).then_some(())?;
                for (slot, wanted) in &mut self.database.hsms {
                    *wanted &= slot.interface.as_ref().is_none_or(|it| it.ip != ip);
                }
                self.add_hsm(id, &daemon.addresses.zone, ip);
            }
            Action::Bind { via } => {
                hsms.write(&via.name, |it| !std::mem::replace(&mut it.bound, true)).then_some(())?;
            }
            Action::Close { via } => {
                hsms.write(&via.name, |it| !std::mem::replace(&mut it.closed, true))
                    .then_some(())?;
            }
            Action::Admit { via, hsm } => hsms.admit(&via.name, &hsm).then_some(())?,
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
            Action::Restore { target, .. } => {
                hsms.daemons.get(&target.name).filter(|it| it.running && it.disk.is_none())?;
                let content: usize = pass.record.backup.as_ref()?.content.parse().unwrap();
                let state = hsms.state(self.backups[content]).clone();
                hsms.found(&target.name, &state);
            }
            Action::EndBootstrap(_) => {}
            Action::RaiseFeatureLevel { .. } => panic!("the level was raised within a day"),
            Action::RotateAuthority { .. } | Action::RotateRecipient { .. } => {
                panic!("nothing was rotated")
            }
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

    fn last_backup(&self) -> Option<Position> {
        Some(self.backups[self.database.record.backup.as_ref()?.content.parse::<usize>().unwrap()])
    }

    /// The property: some other copy has every key of the one that is destroyed.
    fn destroy(&mut self, name: &str, pass: &Pass) {
        let daemon = self.hsms.daemons.remove(name).filter(|it| !it.instance.slot.witness);
        let keys = daemon.and_then(|it| it.disk).map_or(0, |at| self.hsms.state(at).keys);
        let others = self.hsms.daemons.values().filter(|it| !it.instance.slot.witness);
        let mut copies = others.filter_map(|it| it.disk).chain(self.last_backup());
        let is_covered = keys == 0 || copies.any(|at| self.hsms.state(at).keys & keys == keys);
        assert!(
            is_covered || pass.losses != self.losses,
            "{name} was the last or most advanced copy"
        );
    }
}
