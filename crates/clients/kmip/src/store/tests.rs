//! Kills a writer at each of its calls, and runs a rival between any two, against a model cluster.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use super::cluster::{Cluster, Removal, Role, Selector, Stored};
use super::format::{Entry, Record, index_label};
use super::{Managed, Store, Uid};
use crate::attributes::filter::Term;
use crate::attributes::tests::name;
use crate::attributes::{Attribute, AttributeList, Instance, rules};
use crate::enumerations::{KeyFormat, LinkType, ObjectType, State};
use crate::error::{Failure, Reason, Result};
use crate::lifecycle;
use crate::ttlv::Date;

const NOW: Date = Date(1);

/// Role, label and value.
type TokenObject = (Role, String, Vec<u8>);

#[derive(Default)]
struct Model {
    objects: RefCell<BTreeMap<u64, TokenObject>>,
    last: Cell<u64>,
}

/// A gateway's connection, which asks `before` whether it survives its next call.
struct Link<'a> {
    model: &'a Model,
    calls: Cell<usize>,
    before: Box<dyn Fn(usize) -> bool + 'a>,
}

type Gateway<'a> = Store<Link<'a>>;

impl Link<'_> {
    fn call(&self) -> Result<()> {
        let survives = (self.before)(self.calls.replace(self.calls.get() + 1));
        if survives { Ok(()) } else { Err(Failure::new(Reason::GeneralFailure, "killed")) }
    }
}

impl Cluster for Link<'_> {
    fn user(&self) -> Result<String> {
        Ok("alice".to_owned())
    }

    fn find(
        &self,
        selector: Selector<'_>,
        mut visit: impl FnMut(Stored<'_>) -> Result<()>,
    ) -> Result<()> {
        self.call()?;
        for (&number, (role, label, value)) in self.model.objects.borrow().iter() {
            let selected = match selector {
                Selector::Label(wanted) => label == wanted,
                Selector::Role(wanted) => *role == wanted,
            };
            if selected {
                visit(Stored { number, role: *role, label, value })?;
            }
        }
        Ok(())
    }

    fn has_more_records_than(&self, count: usize) -> Result<bool> {
        self.call()?;
        Ok(self.model.objects.borrow().values().filter(|it| it.0 == Role::Record).count() > count)
    }

    fn exists(&self, number: u64) -> Result<bool> {
        self.call().map(|()| self.model.objects.borrow().contains_key(&number))
    }

    fn create(&self, role: Role, label: &str, value: &[u8]) -> Result<u64> {
        self.call()?;
        let number = self.model.last.get() + 1;
        self.model.last.set(number);
        self.model.objects.borrow_mut().insert(number, (role, label.to_owned(), value.to_vec()));
        Ok(number)
    }

    fn rewrite(&self, key: u64, role: Option<Role>) -> Result<bool> {
        self.call()?;
        let mut objects = self.model.objects.borrow_mut();
        Ok(objects.get_mut(&key).map(|object| object.0 = role.unwrap_or(object.0)).is_some())
    }

    fn destroy(&self, number: u64) -> Result<Removal> {
        self.call()?;
        let mut objects = self.model.objects.borrow_mut();
        if objects.get(&number).is_some_and(|object| object.0 == Role::Key) {
            return Ok(Removal::NotDestroyable);
        }
        Ok(objects.remove(&number).map_or(Removal::Missing, |_| Removal::Destroyed))
    }

    fn pause(&self, _: Duration) {}
}

impl Model {
    fn gateway_with<'a>(&'a self, before: impl Fn(usize) -> bool + 'a) -> Gateway<'a> {
        Store::new(Link { model: self, calls: Cell::new(0), before: Box::new(before) })
    }

    fn gateway(&self) -> Gateway<'_> {
        self.gateway_with(|_| true)
    }

    /// What clients see. The index must agree with the records, and names must be unique.
    fn visible(&self) -> BTreeMap<Uid, AttributeList> {
        let store = self.gateway();
        let locate = |filter| store.locate(&AttributeList(filter), usize::MAX, NOW).unwrap().uids;
        let load = |uid: Uid| (store.load(&uid, NOW).unwrap().attributes, uid);
        let all: Vec<_> = locate(Vec::new()).into_iter().map(load).collect();
        for filter in ["old", "other", "new", "public"].map(name).into_iter().chain([group()]) {
            let has = |object: &AttributeList| object.0.iter().any(|it| it.value == filter.value);
            let holders: Vec<_> =
                all.iter().filter(|it| has(&it.0)).map(|it| it.1.clone()).collect();
            assert!(filter == group() || holders.len() <= 1, "a name is held twice");
            assert_eq!(locate(vec![filter]), holders);
        }
        all.into_iter().map(|(attributes, uid)| (uid, attributes)).collect()
    }

    /// A sweep must change nothing that clients see, and leave nothing else.
    fn assert_sweeps_clean(&self) {
        let unswept = self.objects.borrow().clone();
        let before = self.visible();
        // Reading may have completed a pair, which the sweep must do by itself.
        self.objects.replace(unswept);
        self.gateway().sweep().unwrap();
        assert_eq!(self.visible(), before);
        let expected: usize = before.values().map(|object| 2 + object.terms().len()).sum();
        assert_eq!(self.objects.borrow().len(), expected);
        assert_eq!(self.gateway().sweep(), Ok(0));
    }
}

fn group() -> Attribute {
    Attribute::new(rules::OBJECT_GROUP, "group")
}

fn create(store: &Gateway<'_>, names: &[&str]) -> Result<Uid> {
    store.create(|uid| {
        // A pair is generated in one write.
        store.cluster.call()?;
        let direct = store.cluster.model.gateway();
        let halves =
            [(uid.clone(), ObjectType::PrivateKey), (uid.public_half(), ObjectType::PublicKey)];
        let make = |((uid, kind), text): ((Uid, ObjectType), &&str)| {
            let mut attributes = AttributeList(vec![name(text), group()]);
            attributes.set(rules::OBJECT_TYPE, kind);
            lifecycle::begin(&mut attributes, NOW)?;
            let key = direct.cluster.create(Role::PendingKey, &uid.label(), &[])?;
            Ok(Managed::new(key, KeyFormat::Raw, attributes))
        };
        halves.into_iter().zip(names).map(make).collect()
    })
}

fn rekey(store: &Gateway<'_>, old: &Uid) -> Result<Uid> {
    store.replace(old, NOW, |uid, old| {
        if old.attributes.linked(LinkType::Replacement).is_some() {
            return Err(Failure::denied("replaced"));
        }
        let mut attributes = old.attributes.clone();
        attributes.0.retain(|it| it.name != rules::UNIQUE_IDENTIFIER);
        let key = store.cluster.create(Role::PendingKey, &uid.label(), &[])?;
        Ok(Managed::new(key, KeyFormat::Raw, attributes))
    })
}

fn find(store: &Gateway<'_>, text: &str) -> Result<Uid> {
    let found = store.locate(&AttributeList(vec![name(text)]), usize::MAX, NOW)?.uids;
    assert!(found.len() <= 1, "{text} is held twice");
    found.into_iter().next().ok_or_else(Failure::no_object)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Create,
    CreatePair,
    Rename,
    RenameOther,
    Count,
    Activate,
    Destroy,
    DestroyNew,
    Rekey,
    DestroyByOldName,
    Sweep,
}

impl Action {
    const ALL: [Self; 11] = [
        Self::Create,
        Self::CreatePair,
        Self::Rename,
        Self::RenameOther,
        Self::Count,
        Self::Activate,
        Self::Destroy,
        Self::DestroyNew,
        Self::Rekey,
        Self::DestroyByOldName,
        Self::Sweep,
    ];

    fn run(self, store: &Gateway<'_>, [old, other]: &[Uid; 2]) -> Result<()> {
        let rename =
            |uid| store.update(uid, NOW, |it| it.modify(&name("new"), Instance::Only).map(drop));
        match self {
            Self::Create => create(store, &["new"]).map(drop),
            Self::CreatePair => create(store, &["new", "public"]).map(drop),
            Self::Rename => rename(old),
            Self::RenameOther => rename(other),
            Self::Count => {
                store.update(old, NOW, |it| it.add(&Attribute::new("x-count", 1)).map(drop))
            }
            Self::Activate => store.update(old, NOW, |it| lifecycle::activate(it, NOW)),
            Self::Destroy => store.destroy(old, NOW),
            Self::DestroyNew => store.destroy(&find(store, "new")?, NOW),
            Self::Rekey => rekey(store, old).map(drop),
            // Two requests, so the first is not interrupted: only each by itself is atomic.
            Self::DestroyByOldName => {
                store.destroy(&find(&store.cluster.model.gateway(), "old")?, NOW)
            }
            Self::Sweep => store.sweep().map(drop),
        }
    }
}

fn populated() -> (Model, [Uid; 2]) {
    let model = Model::default();
    let uids = ["old", "other"].map(|text| create(&model.gateway(), &[text]).unwrap());
    (model, uids)
}

/// The visible objects without their random identifiers.
type View = Vec<(Vec<Term>, State, usize)>;

fn view(model: &Model) -> View {
    let describe =
        |it: &AttributeList| (it.terms(), lifecycle::state(it), it.instances("x-count").count());
    let mut view: View = model.visible().values().map(describe).collect();
    view.sort_by(|a, b| a.0.cmp(&b.0));
    view
}

fn serially(actions: &[Action]) -> (Vec<bool>, View) {
    let (model, uids) = populated();
    let successes = actions.iter().map(|it| it.run(&model.gateway(), &uids).is_ok()).collect();
    (successes, view(&model))
}

#[test]
fn a_kill_at_any_call_leaves_all_or_nothing() {
    for action in Action::ALL {
        let (nothing, (succeeds, all)) = (serially(&[]).1, serially(&[action]));
        for last in 0.. {
            let (model, uids) = populated();
            let gateway = model.gateway_with(|call| call < last);
            let outcome = action.run(&gateway, &uids);
            let left = model.objects.borrow().clone();
            let seen = view(&model);
            assert!(seen == all || outcome.is_err() && seen == nothing, "{action:?} at {last}");
            // The client tries again, without a sweep before it.
            let again = action.run(&model.gateway(), &uids).is_ok();
            assert!(seen != nothing || [again] == *succeeds, "{action:?} at {last}");
            model.assert_sweeps_clean();
            model.objects.replace(left);
            model.assert_sweeps_clean();
            if gateway.cluster.calls.get() <= last {
                break;
            }
        }
    }
}

#[test]
fn a_rival_between_any_two_calls_acts_before_or_after() {
    for (action, rival) in Action::ALL.into_iter().flat_map(|a| Action::ALL.map(|b| (a, b))) {
        // It has looked its object up before the rival starts, which is no order of the two.
        if action == Action::DestroyByOldName {
            continue;
        }
        let (first, mut second) = (serially(&[action, rival]), serially(&[rival, action]));
        second.0.reverse();
        for at in 0.. {
            let (model, uids) = populated();
            let rival_succeeded = Cell::new(None);
            let gateway = model.gateway_with(|call| {
                if call == at {
                    rival_succeeded.set(Some(rival.run(&model.gateway(), &uids).is_ok()));
                }
                true
            });
            let succeeded = action.run(&gateway, &uids).is_ok();
            let Some(rival_succeeded) = rival_succeeded.get() else { break };
            let outcome = (vec![succeeded, rival_succeeded], view(&model));
            // If a rival has destroyed the object, a writer cannot learn whether it came first.
            let is_gone =
                matches!(rival, Action::Destroy | Action::DestroyNew | Action::DestroyByOldName)
                    && rival_succeeded
                    && (outcome.1 == first.1 || outcome.1 == second.1);
            let is_serial = outcome == first || outcome == second || is_gone;
            assert!(is_serial, "{rival:?} at call {at} of {action:?}: {outcome:?}");
            model.assert_sweeps_clean();
        }
    }
}

/// The Re-key runs up to each of its calls before the Locate, and is finished during it.
#[test]
fn a_name_is_found_at_every_moment_of_a_rekey() {
    for (last, at) in (0..14).flat_map(|last| (0..6).map(move |at| (last, at))) {
        let (model, [old, _]) = populated();
        drop(rekey(&model.gateway_with(|call| call < last), &old));
        let reader = model.gateway_with(|call| {
            if call == at {
                let direct = model.gateway();
                match direct.head(&old).unwrap().unwrap().record.handover {
                    Some(it) if direct.read(&it.replacement).unwrap().head.is_some() => {
                        let (key, _) = direct.read(&it.replacement).unwrap().key.unwrap();
                        direct.cluster.rewrite(key, Some(Role::Key)).unwrap();
                    }
                    _ => drop(rekey(&direct, &old)),
                }
            }
            true
        });
        assert!(find(&reader, "old").is_ok(), "{last} {at}");
    }
}

#[test]
fn a_name_does_not_return_when_an_unsettled_replacement_is_destroyed() {
    let mut replacements = 0;
    for last in 0..24 {
        let (model, [old, _]) = populated();
        drop(rekey(&model.gateway_with(|call| call < last), &old));
        let holder = find(&model.gateway(), "old").unwrap();
        replacements += usize::from(holder != old);
        model.gateway().destroy(&holder, NOW).unwrap();
        assert_eq!(find(&model.gateway(), "old"), Err(Failure::no_object()), "{last}");
        model.assert_sweeps_clean();
    }
    assert!((1..24).contains(&replacements));
}

#[test]
fn a_later_claim_to_a_name_lets_a_live_writer_finish() {
    let (model, _) = populated();
    let direct = model.gateway();
    // The first writer has done everything but its commit, which it makes while the second waits.
    let first = create(&direct, &["new"]).unwrap();
    let key = direct.load(&first, NOW).unwrap().key;
    direct.cluster.rewrite(key, Some(Role::PendingKey)).unwrap();
    let second = model
        .gateway_with(|call| call != 20 || direct.cluster.rewrite(key, Some(Role::Key)).unwrap());
    assert_eq!(create(&second, &["new"]).unwrap_err().reason, Reason::InvalidField);
    assert!(model.visible().contains_key(&first));
}

#[test]
fn a_write_that_was_overtaken_counts_once_or_says_that_it_does_not_know() {
    for (at, rivals, is_known) in
        [(1, 3, true), (2, 3, true), (2, 64, true), (2, 65, false), (1, 65, true)]
    {
        let (model, uids) = populated();
        let gateway = model.gateway_with(|call| {
            let count = |_| Action::Count.run(&model.gateway(), &uids).unwrap();
            (0..if call == at { rivals } else { 0 }).for_each(count);
            true
        });
        assert_eq!(Action::Count.run(&gateway, &uids).is_ok(), is_known, "{at} {rivals}");
        assert_eq!(model.visible()[&uids[0]].instances("x-count").count(), rivals + 1);
    }
}

#[test]
fn a_sweep_keeps_the_record_of_a_relabelled_key_and_stops_at_an_unknown_form() {
    let (model, uids) = populated();
    let relabel = |label: String| model.objects.borrow_mut().get_mut(&1).unwrap().1 = label;
    relabel("renamed".to_owned());
    assert_eq!(model.gateway().load(&uids[0], NOW), Err(Failure::no_object()));
    model.gateway().sweep().unwrap();
    relabel(uids[0].label());
    assert_eq!(model.visible().len(), 2);

    model
        .gateway()
        .cluster
        .create(Role::Record, &uids[0].label(), b"\x54\0\x7f\x01\0\0\0\0")
        .unwrap();
    let before = model.objects.borrow().clone();
    assert!(model.gateway().sweep().unwrap_err().message.contains("a newer gateway"));
    assert_eq!(*model.objects.borrow(), before);
}

#[test]
fn the_calls_that_locate_a_group_do_not_grow_with_it() {
    let model = Model::default();
    let calls = [10, 40].map(|members| {
        for number in model.visible().len()..members {
            create(&model.gateway(), &[&number.to_string()]).unwrap();
        }
        let gateway = model.gateway();
        let found = gateway.locate(&AttributeList(vec![group()]), usize::MAX, NOW).unwrap();
        assert_eq!(found.uids.len(), members);
        gateway.cluster.calls.get()
    });
    assert_eq!(calls[0], calls[1]);
}

/// Clusters hold these bytes and labels, so they must not change.
#[test]
fn the_stored_form_is_fixed() {
    let uid = Uid::parse("00000000-0000-4000-8000-000000000000").unwrap();
    let label = index_label("alice", &Term::Name("a".to_owned()));
    assert_eq!(label, "kmip/name/5a570eb675ae04b21ec57b376a5ed78f");
    let attributes = AttributeList(vec![Attribute { index: 1, ..group() }]);
    let object = Managed { secret_type: Some(2), ..Managed::new(7, KeyFormat::Opaque, attributes) };
    let entries = [("l".to_owned(), 8)].into();
    let record = Record { sequence: 1, ancestors: vec![9], entries, ..Record::first(object, None) };
    let entry = Entry { uid, key: 7, sequence: 1 };
    let bytes = |text: &str| hex::decode(text.replace(' ', "")).unwrap();
    let record_bytes = bytes(
        "54000101000000b8 5400030300000008 0000000000000001 5400050300000008 0000000000000009 \
         5400020100000020 5400060700000001 6c00000000000000 5400070300000008 0000000000000008 \
         5400040300000008 0000000000000007 4200420500000004 0000000200000000 4200860500000004 \
         0000000200000000 4200080100000038 42000a070000000c 4f626a6563742047 726f757000000000 \
         4200090200000004 0000000100000000 42000b0700000005 67726f7570000000",
    );
    let entry_bytes = bytes(
        "5400020100000050 4200940700000024 3030303030303030 2d303030302d3430 30302d383030302d \
         3030303030303030 3030303000000000 5400040300000008 0000000000000007 5400030300000008 \
         0000000000000001",
    );
    let stored = |role, value| Stored { number: 1, role, label: "", value };
    assert_eq!(Record::decode(&stored(Role::Record, &record_bytes)).unwrap(), record);
    assert_eq!(Entry::decode(&stored(Role::Entry, &entry_bytes)).unwrap(), entry);
    assert_eq!((record.encode(), entry.encode()), (record_bytes, entry_bytes));
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "a slow test, which `make test-all` runs"]
    fn a_rival_that_dies_does_not_harm_a_creation_or_a_change() {
        for action in [Action::CreatePair, Action::Rename, Action::Rekey] {
            for rival in [Action::Create, Action::RenameOther, Action::Sweep] {
                let orders: [&[_]; 3] = [&[action], &[action, rival], &[rival, action]];
                let views = orders.map(|order| serially(order).1);
                // The rival's calls in between only wait for the other writer.
                for (at, last) in
                    (0..12).flat_map(|at| (0..16).chain(42..56).map(move |last| (at, last)))
                {
                    let (model, uids) = populated();
                    let gateway = model.gateway_with(|call| {
                        if call == at {
                            drop(rival.run(&model.gateway_with(|call| call < last), &uids));
                        }
                        true
                    });
                    let succeeded = action.run(&gateway, &uids).is_ok();
                    let expected = if succeeded { &views[..2] } else { &views[2..] };
                    assert!(expected.contains(&view(&model)), "{action:?} {at}, {rival:?} {last}");
                    model.assert_sweeps_clean();
                }
            }
        }
    }
}
