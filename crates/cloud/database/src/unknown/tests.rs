//! Tests that an earlier release, when it rewrites a record, stores the same JSON as the later
//! release would have stored.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::*;

/// The members that a release adds to each struct: none for `Earlier`, and one for `Later`. The
/// test gives each added member a distinct value, so that a misplaced one shows.
trait Added: Clone + Default + Serialize + DeserializeOwned {}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Earlier {}
impl Added for Earlier {}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Later {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    later: Option<Value>,
}
impl Added for Later {}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Item<A> {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    value: u64,
    #[serde(flatten)]
    added: A,
}

#[derive(Default, Serialize, Deserialize)]
enum State<A> {
    #[default]
    Open,
    Closed(Item<A>),
}

#[derive(Default, Serialize, Deserialize)]
struct Sample<A> {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<u64>,
    state: State<A>,
    pending: Option<Item<A>>,
    identified: Vec<Item<A>>,
    anonymous: Vec<Item<A>>,
    by_name: BTreeMap<String, Item<A>>,
    #[serde(flatten)]
    added: A,
}

/// Makes one edit, selected by `choice`. `serial` must differ in each call, so that all new values
/// are distinct.
fn edit<A: Added>(sample: &mut Sample<A>, choice: u64, serial: u64, added: A) {
    let identified = Item { id: Some(serial.to_string()), value: serial, added: added.clone() };
    let anonymous = Item { id: None, value: serial, added };
    let pick = usize::try_from(choice >> 32).unwrap();
    let name = ["a/b", "~0", "id", "later"][pick % 4].to_owned();
    let Sample { note, state, pending, by_name, .. } = sample;
    let list = if choice & 16 == 0 { &mut sample.identified } else { &mut sample.anonymous };
    match (choice % 16, state) {
        (0, _) => *note = Some(serial),
        (1, _) => *note = None,
        (2, State::Closed(item)) => item.value = serial,
        (2, state) => *state = State::Closed(anonymous),
        (3, state) => *state = State::Open,
        (4, _) => *pending = Some(identified),
        (5, _) => *pending = None,
        (6, _) => sample.identified.extend(pending.take()),
        (7 | 8, _) => list.insert(
            pick % (list.len() + 1),
            [identified, anonymous][usize::from(choice & 16 != 0)].clone(),
        ),
        (9, _) if !list.is_empty() => drop(list.remove(pick % list.len())),
        (10, _) => list.reverse(),
        (11, _) => sample.identified.iter_mut().for_each(|it| it.value += 1),
        (12 | 13, _) => by_name.entry(name).or_insert(anonymous).value = serial,
        (14, _) => drop(by_name.remove(&name)),
        _ => {}
    }
}

fn rewrite<R: Serialize + DeserializeOwned>(
    stored: &str,
    change: impl FnOnce(&mut R),
) -> Result<String> {
    let mut record = serde_json::from_str(stored).unwrap();
    change(&mut record);
    let record_type = Type { table: "samples", round_trip: round_trip::<R> };
    record_type.rewrite("one", serde_json::to_string(&record).unwrap(), &[stored])
}

fn parsed(text: Result<String>) -> Value {
    serde_json::from_str(&text.unwrap()).unwrap()
}

#[test]
fn both_releases_take_turns_and_write_the_same() {
    for seed in 1..=20_u64 {
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let added = |serial| Later { later: Some(json!({ "serial": [serial] })) };
        let mut model = Sample { added: added(0), ..Sample::default() };
        for serial in 1..=60 {
            for shift in [|it: u64| it << 13, |it| it >> 7, |it| it << 17] {
                state ^= shift(state);
            }
            if state & 32 == 0 {
                edit(&mut model, state, serial, added(serial));
                continue;
            }
            let stored = serde_json::to_string(&model).unwrap();
            let written = rewrite(&stored, |it| edit(it, state, serial, Earlier {}));
            edit(&mut model, state, serial, Later::default());
            assert_eq!(parsed(written), json!(model), "seed {seed}, step {serial}, from {stored}");
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Evolved {
    #[serde(alias = "former")]
    renamed: u8,
    #[serde(default, skip_serializing)]
    #[expect(dead_code, reason = "it is retired")]
    retired: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    flag: bool,
}

#[test]
fn aliases_retired_members_and_unwritten_defaults_are_known() {
    let stored = r#"{"former":1,"retired":"x","flag":false,"later":null}"#;
    let written = rewrite(stored, |it: &mut Evolved| it.renamed = 2);
    assert_eq!(parsed(written), json!({ "renamed": 2, "later": null }));
}

#[test]
fn an_unchanged_record_keeps_its_bytes() {
    let stored = r#"{"renamed":1,"later":2,"flag":true}"#;
    assert_eq!(rewrite(stored, |_: &mut Evolved| {}).unwrap(), stored);
}

#[test]
fn an_element_without_identity_is_not_guessed() {
    type List = BTreeMap<String, Vec<Item<Earlier>>>;
    let stored = r#"{"list":[{"value":1,"later":1},{"value":1,"later":2}]}"#;
    let changes: [fn(&mut Vec<Item<Earlier>>); 2] = [|it| it[1].value = 2, |it| it.truncate(1)];
    for change in changes {
        let written = rewrite(stored, |it: &mut List| it.values_mut().for_each(change));
        assert!(matches!(written, Err(Error::UnknownMember { member, .. }) if member == "later"));
    }
}
