//! Long requests move to the thread pool, and an unauthenticated caller cannot force a scan of private objects.

use casemate_hsm::Outcome;
use casemate_hsm::limits::SEARCHED_IN_PLACE;
use casemate_protocol::messages::{
    Answer, Ask, Empty, FindObjects, GenerateKey, Operation, UnwrapKey, WrapKey,
};
use casemate_protocol::{
    Attribute, AttributeType, KeyType, Mechanism, ObjectClass, Role, Template,
};

use crate::keys::{flags, plain};
use crate::one_hsm::{Begun, Connection, Hsm, describe};

fn label(label: &str) -> Template {
    Template::default().with(Attribute::new(AttributeType::Label, label.as_bytes()))
}

fn put(hsm: &mut Hsm, user: &mut Connection, name: &str, private: bool) {
    let template = flags(&[(AttributeType::Token, true), (AttributeType::Private, private)])
        .with(Attribute::number(AttributeType::Class, ObjectClass::Data.number()))
        .with(Attribute::new(AttributeType::Label, name.as_bytes()));
    let answer = user.ask(hsm, Ask::CreateObject(template));
    assert!(matches!(answer, Answer::Made(_)), "{}", describe(&answer));
}

fn search(template: Template, after: u64, limit: u64) -> Ask {
    let template = Some(template);
    Ask::FindObjects(FindObjects { template, after, limit, ..FindObjects::default() })
}

/// Returns a search's result if it ran inline, and `None` if it was offloaded.
fn found_inline(connection: &mut Connection, hsm: &Hsm, template: Template) -> Option<Vec<u64>> {
    match connection.outcome(hsm, search(template, 0, 0)) {
        Outcome::Reply(answered) => match answered.reply.answer {
            Some(Answer::Found(found)) => Some(found.numbers),
            _ => panic!("another answer"),
        },
        Outcome::Offload(_) => None,
        _ => panic!("a search is answered inline or offloaded"),
    }
}

fn page(connection: &mut Connection, hsm: &Hsm, after: u64, limit: u64) -> (Vec<u64>, bool) {
    let begun = connection.begin(hsm, search(Template::default(), after, limit));
    let Begun::Answered(answered) = begun else { panic!("a search must not propose") };
    let Some(Answer::Found(found)) = answered.reply.answer else { panic!("another answer") };
    (found.numbers, found.more)
}

#[test]
fn long_search_is_offloaded_and_finds_everything() {
    let mut hsm = Hsm::active();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let count = SEARCHED_IN_PLACE as u64 + 20;
    for number in 1..=count {
        put(&mut hsm, &mut user, &number.to_string(), true);
    }
    assert_eq!(found_inline(&mut user, &hsm, Template::default()), None);
    assert_eq!(found_inline(&mut user, &hsm, label("7")), Some(vec![7]));
    // The offloaded search resumes where it stopped.
    assert_eq!(page(&mut user, &hsm, 0, 0), ((1..=count).collect(), false));
    assert_eq!(page(&mut user, &hsm, 3, count - 5), ((4..count - 1).collect(), true));
    assert_eq!(page(&mut user, &hsm, 0, count), ((1..=count).collect(), false));
}

#[test]
fn anonymous_search_examines_only_public_objects() {
    let mut hsm = Hsm::active();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let mut anonymous = hsm.connect();
    for _ in 0..=SEARCHED_IN_PLACE {
        put(&mut hsm, &mut user, "private", true);
    }
    for template in [Template::default(), label("private")] {
        assert_eq!(found_inline(&mut anonymous, &hsm, template), Some(vec![]));
    }
    put(&mut hsm, &mut user, "public", false);
    put(&mut hsm, &mut user, "private", true);
    put(&mut hsm, &mut user, "private", false);
    let first = SEARCHED_IN_PLACE as u64 + 2;
    for (template, found) in [
        (Template::default(), vec![first, first + 2]),
        (label("public"), vec![first]),
        (label("private"), vec![first + 2]),
        (label("none"), vec![]),
    ] {
        assert_eq!(found_inline(&mut anonymous, &hsm, template), Some(found));
    }
}

#[test]
fn long_cmac_is_offloaded() {
    let mut hsm = Hsm::active();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let template =
        flags(&[(AttributeType::Sign, true)]).with(Attribute::number(AttributeType::ValueLen, 32));
    let ask = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(template) };
    let Answer::Made(made) = user.ask(&mut hsm, Ask::GenerateKey(ask)) else { panic!("no key") };
    let mut sign = |bytes: usize| {
        let (key, mechanism) = (made.object.clone(), plain(Mechanism::AesCmac));
        let data = vec![1; bytes].into();
        user.outcome(&hsm, Ask::Sign(Operation { key, mechanism, data, ..Operation::default() }))
    };
    assert!(matches!(sign(16), Outcome::Reply(_)));
    assert!(matches!(sign(1 << 20), Outcome::Offload(_)));
}

#[test]
fn a_secret_key_is_wrapped_and_unwrapped_inline_under_an_aes_key() {
    let mut hsm = Hsm::active();
    let mut user = hsm.log_in("app", Role::CryptoUser);
    let usages = [AttributeType::Wrap, AttributeType::Unwrap, AttributeType::Extractable];
    let template =
        flags(&usages.map(|it| (it, true))).with(Attribute::number(AttributeType::ValueLen, 32));
    let ask = GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template: Some(template) };
    let Answer::Made(made) = user.ask(&mut hsm, Ask::GenerateKey(ask)) else { panic!("no key") };

    let (key, mechanism) = (made.object, plain(Mechanism::AesKeyWrapKwp));
    let wrap =
        WrapKey { wrapping_key: key.clone(), mechanism: mechanism.clone(), key: key.clone() };
    let Outcome::Reply(answered) = user.outcome(&hsm, Ask::WrapKey(wrap)) else { panic!() };
    let Some(Answer::Data(wrapped)) = answered.reply.answer else { panic!("nothing is wrapped") };

    let mut unwrap = |class: ObjectClass, key_type: KeyType, wrapped| {
        let template = Template::default()
            .with(Attribute::number(AttributeType::Class, class.number()))
            .with(Attribute::number(AttributeType::KeyType, key_type.number()));
        let (unwrapping_key, mechanism) = (key.clone(), mechanism.clone());
        let request = UnwrapKey { unwrapping_key, mechanism, wrapped, template: Some(template) };
        user.outcome(&hsm, Ask::UnwrapKey(request))
    };
    let short = unwrap(ObjectClass::SecretKey, KeyType::Aes, wrapped.data.clone());
    assert!(
        matches!(short, Outcome::Reply(it) if matches!(it.reply.answer, Some(Answer::Made(_))))
    );

    let long = unwrap(ObjectClass::SecretKey, KeyType::Aes, vec![0; 1 << 20].into());
    let private = unwrap(ObjectClass::PrivateKey, KeyType::Rsa, wrapped.data);
    assert!(matches!((long, private), (Outcome::Offload(_), Outcome::Offload(_))));
}

/// The status is needed most under load, when offloaded work has to wait for idle time.
#[test]
fn status_does_not_queue_behind_offloaded_work() {
    let hsm = Hsm::active();
    let outcome = hsm.connect().outcome(&hsm, Ask::Status(Empty {}));
    assert!(matches!(outcome, Outcome::Report(_)));
}
