//! The objects of a crypto user, for an operator's commands.

use crate::attributes::{Attribute, AttributeList, rules, wire};
use crate::enumerations::{Algorithm, LinkType, ObjectType, RevocationCode};
use crate::error::{Error, Failure, Reason, Result, quoted};
use crate::lifecycle::{self, Use};
use crate::operations::{CREATE, Placeholder, REVOKE};
use crate::store::Uid;
use crate::ttlv::{Date, FromValue, Structure, Tag, Value};
use crate::version::Version;
use crate::{Server, now};

const UNINTERPRETED_TEXT: u32 = 1;

/// What an operator sees of an object. It holds no key material.
#[derive(Clone, Debug)]
pub struct Description {
    /// The Unique Identifier.
    pub id: String,
    /// Its names.
    pub names: Vec<String>,
    /// Its groups.
    pub groups: Vec<String>,
    /// The Object Type, such as `SymmetricKey`.
    pub kind: String,
    /// The Cryptographic Algorithm, such as `AES`.
    pub algorithm: Option<String>,
    /// The Cryptographic Length.
    pub bits: Option<i32>,
    /// The State, such as `Active`.
    pub state: String,
    /// The uses that the Cryptographic Usage Mask permits.
    pub uses: Vec<String>,
    /// Whether Get returns the object.
    pub is_fetchable: bool,
    /// The identifier of the key that Re-key has replaced it with.
    pub replacement: Option<String>,
    /// The standard's dates by attribute name, in seconds since the Unix epoch.
    pub dates: Vec<(String, i64)>,
    /// The other attributes whose values are text, by name.
    pub texts: Vec<(String, String)>,
}

/// The algorithms of the keys that an operator can create.
#[derive(Clone, Copy, Debug)]
pub enum KeyAlgorithm {
    /// For Encrypt and Decrypt.
    Aes,
    /// For MAC and MAC Verify.
    HmacSha256,
}

/// A symmetric key to create, which is active at once.
#[derive(Clone, Debug)]
pub struct NewKey<'a> {
    /// Its Name.
    pub name: &'a str,
    /// Its Object Group.
    pub group: Option<&'a str>,
    /// Its Cryptographic Algorithm.
    pub algorithm: KeyAlgorithm,
    /// Its Cryptographic Length.
    pub bits: i32,
    /// Whether it is sensitive and not extractable.
    pub stays_in_hsm: bool,
}

fn name(text: &str) -> Attribute {
    Attribute::new(
        rules::NAME,
        Structure::new().with(Tag::NAME_VALUE, text).with(Tag::NAME_TYPE, UNINTERPRETED_TEXT),
    )
}

fn describe(uid: &Uid, attributes: &AttributeList) -> Description {
    let text = |it: &Attribute| match &it.value {
        Value::Structure(fields) => {
            fields.required::<&str>(Tag::NAME_VALUE).ok().map(str::to_owned)
        }
        value => <&str>::from_value(value).map(str::to_owned),
    };
    let is_permitted = |it: &Use| lifecycle::permit_usage(attributes, *it as i32).is_ok();
    let is_shown = |it: &&Attribute| {
        [rules::UNIQUE_IDENTIFIER, rules::NAME, rules::OBJECT_GROUP].contains(&it.name.as_str())
    };
    let others = || attributes.0.iter().filter(|it| !is_shown(it));
    Description {
        id: uid.as_str().to_owned(),
        names: attributes.instances(rules::NAME).filter_map(text).collect(),
        groups: attributes.instances(rules::OBJECT_GROUP).filter_map(text).collect(),
        kind: attributes
            .get::<ObjectType>(rules::OBJECT_TYPE)
            .map(|it| format!("{it:?}"))
            .unwrap_or_default(),
        algorithm: attributes.get::<Algorithm>(rules::ALGORITHM).map(|it| it.name().to_owned()),
        bits: attributes.get(rules::LENGTH),
        state: format!("{:?}", lifecycle::state(attributes)),
        uses: Use::ALL.into_iter().filter(is_permitted).map(|it| format!("{it:?}")).collect(),
        is_fetchable: !attributes.is_restricted(),
        replacement: attributes.linked(LinkType::Replacement).map(str::to_owned),
        dates: others()
            .filter_map(|it| Some((it.name.clone(), Date::from_value(&it.value)?.0)))
            .collect(),
        texts: others().filter_map(|it| Some((it.name.clone(), text(it)?))).collect(),
    }
}

#[expect(clippy::missing_errors_doc, reason = "each error's text names its cause")]
impl Server {
    /// Describes all objects, newest first.
    pub fn list(&self) -> Result<Vec<Description>, Error> {
        let mut all = Vec::new();
        for uid in self.store().locate(&AttributeList::default(), usize::MAX, now())?.uids {
            match self.describe(&uid) {
                Err(failure) if failure.reason == Reason::ItemNotFound => {}
                description => all.push(description?),
            }
        }
        Ok(all)
    }

    /// Describes the object with this name or Unique Identifier.
    pub fn show(&self, object: &str) -> Result<Description, Error> {
        Ok(self.describe(&self.find(object)?)?)
    }

    /// Generates a key.
    pub fn create(&self, key: &NewKey<'_>) -> Result<Description, Error> {
        let algorithm = match key.algorithm {
            KeyAlgorithm::Aes => Algorithm::Aes,
            KeyAlgorithm::HmacSha256 => Algorithm::HmacSha256,
        };
        let mut attributes = vec![
            name(key.name),
            Attribute::new(rules::ALGORITHM, algorithm),
            Attribute::new(rules::LENGTH, key.bits),
            Attribute::new(rules::SENSITIVE, key.stays_in_hsm),
            Attribute::new(rules::EXTRACTABLE, !key.stays_in_hsm),
            Attribute::new(rules::ACTIVATION_DATE, now()),
        ];
        attributes.extend(key.group.map(|group| Attribute::new(rules::OBJECT_GROUP, group)));
        let payload = Structure::new().with(Tag::OBJECT_TYPE, ObjectType::SymmetricKey);
        let created =
            self.call(CREATE, &wire::with_attributes(payload, &attributes, Version::V2_1))?;
        self.show(created.required(Tag::UNIQUE_IDENTIFIER)?)
    }

    /// Deactivates an object, or marks it as compromised.
    pub fn revoke(&self, object: &str, is_compromised: bool) -> Result<Description, Error> {
        let uid = self.find(object)?;
        let code = if is_compromised {
            RevocationCode::KeyCompromise
        } else {
            RevocationCode::CessationOfOperation
        };
        let payload = Structure::new()
            .with(Tag::UNIQUE_IDENTIFIER, uid.as_str())
            .with(Tag::REVOCATION_REASON, Structure::new().with(Tag::REVOCATION_REASON_CODE, code));
        self.call(REVOKE, &payload)?;
        Ok(self.describe(&uid)?)
    }

    /// Destroys an object that is not active, and returns its Unique Identifier.
    pub fn destroy(&self, object: &str) -> Result<String, Error> {
        let uid = self.find(object)?;
        self.store().destroy(&uid, now())?;
        Ok(uid.as_str().to_owned())
    }

    fn call(&self, operation: u32, payload: &Structure) -> Result<Structure> {
        self.perform(operation, payload, Version::V2_1, &mut Placeholder::default())
    }

    fn describe(&self, uid: &Uid) -> Result<Description> {
        Ok(describe(uid, &self.store().load(uid, now())?.attributes))
    }

    /// An identifier comes before a name that looks like one, so that every object can be reached.
    fn find(&self, text: &str) -> Result<Uid> {
        let any_name = Attribute::new(rules::NAME, Structure::new().with(Tag::NAME_VALUE, text));
        for filter in [Attribute::new(rules::UNIQUE_IDENTIFIER, text), any_name] {
            match self.store().locate(&AttributeList(vec![filter]), 8, now())?.uids.as_slice() {
                [] => {}
                [uid] => return Ok(uid.clone()),
                several => {
                    let identifiers =
                        several.iter().map(Uid::as_str).collect::<Vec<_>>().join(", ");
                    return Err(Failure::invalid_field(format!(
                        "several objects are named {}, so give an identifier: {identifiers}",
                        quoted(text)
                    )));
                }
            }
        }
        let message =
            format!("this user has no KMIP object with the name or identifier {}", quoted(text));
        Err(Failure::new(Reason::ItemNotFound, message))
    }
}
