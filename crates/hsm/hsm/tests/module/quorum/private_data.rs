//! The content of a private data object is for its owner and shared users.

use casemate_protocol::messages::{Answer, Ask, FindObjects, GetAttributes, ObjectAndTemplate};
use casemate_protocol::{Attribute, AttributeType, Error, ObjectClass, Template};

use super::Fixture;
use super::keys::{number, reference};
use crate::keys::flags;

const CONTENT: [AttributeType; 3] =
    [AttributeType::Value, AttributeType::Application, AttributeType::ObjectIdentifier];

impl Fixture {
    fn data(&mut self, private: bool) -> u64 {
        let template = flags(&[(AttributeType::Token, true), (AttributeType::Private, private)])
            .with(Attribute::number(AttributeType::Class, ObjectClass::Data.number()))
            .with(Attribute::new(AttributeType::SharedUsers, "bob"));
        let fill = |template: Template, it| template.with(Attribute::new(it, "secret"));
        number(self.done("app", Ask::CreateObject(CONTENT.into_iter().fold(template, fill)), &[]))
    }

    /// Whether each way of reading or confirming an attribute shows the user its value.
    fn learns(&mut self, user: &str, object: u64, attribute: AttributeType) -> [bool; 3] {
        let mut reads = |attributes| {
            let ask = Ask::GetAttributes(GetAttributes { object: reference(object), attributes });
            let Some(Answer::Attributes(read)) = self.ask(user, ask, &[]).answer else {
                return false;
            };
            read.attributes
                .iter()
                .any(|it| it.number == attribute.number() && it.value == b"secret")
        };
        let (by_name, with_all) = (reads(vec![attribute.number()]), reads(vec![]));
        let template = Some(Template::default().with(Attribute::new(attribute, "secret")));
        let search = Ask::FindObjects(FindObjects { template, ..FindObjects::default() });
        let Answer::Found(found) = self.done(user, search, &[]) else { panic!() };
        [by_name, with_all, found.numbers.contains(&object)]
    }
}

#[test]
fn only_the_owner_and_shared_users_read_or_find_private_data() {
    let mut fixture = Fixture::new();
    let (private, public) = (fixture.data(true), fixture.data(false));
    for attribute in CONTENT {
        for (user, may) in [("app", true), ("bob", true), ("carol", false), ("admin", false)] {
            assert_eq!(fixture.learns(user, private, attribute), [may; 3], "{user} {attribute:?}");
            assert_eq!(fixture.learns(user, public, attribute), [true; 3], "{user} {attribute:?}");
        }
    }
}

#[test]
fn an_admin_lists_private_data_but_cannot_test_a_guess_or_its_length() {
    let mut fixture = Fixture::new();
    let object = fixture.data(true);
    assert_eq!(fixture.visible("admin"), [object]);
    for guess in ["secret", "wrong"] {
        let template = Some(Template::default().with(Attribute::new(AttributeType::Value, guess)));
        let change = Ask::SetAttributes(ObjectAndTemplate { object: reference(object), template });
        fixture.refused("admin", change, &[], Error::NotOwner);
    }
    let size = Ask::ObjectSize(reference(object).unwrap());
    fixture.refused("admin", size.clone(), &[], Error::NotOwner);
    fixture.done("bob", size, &[]);
}
