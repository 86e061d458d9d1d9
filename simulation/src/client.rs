//! A simulated client, which turns the workload's operations into requests.
//!
//! An unexpected rejection is a violation whatever the history says, because an application would see an error.

use std::collections::BTreeMap;

use bytes::Bytes;
use casemate_protocol::messages::{
    Answer as Reply, Ask, ChangePassword, ChangeSettings, CreateUser, Empty, FindObjects,
    GenerateKey, LogIn, MechanismUse, NamedUser, ObjectAndTemplate, ObjectReference,
    Operation as Use,
};
use casemate_protocol::{Attribute, AttributeType, Error, Mechanism, Role, Template};

use crate::application::{Application, NoAnswer, User};
use crate::history::{Answer, Operation};
use crate::linearizability::models::{
    ObjectAnswer, ObjectOperation, SettingOperation, UserAnswer, UserOperation,
};
use crate::random::Random;
use crate::world::World;

/// The consistency that an operation expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// It sees this client's own earlier reads and writes.
    Own,
    /// It sees every write acknowledged to any client before it started.
    Everybody,
}

/// Why an operation has no result.
enum Failure {
    /// Its outcome is unknown.
    Unknown,
    /// A violation.
    Wrong(String),
}

type Result<T> = std::result::Result<T, Failure>;

/// Clients write the isolation limit as a register, offset by this many seconds.
const SETTING_FIRST: u64 = 1_000_000;

/// A client.
pub struct Client {
    world: World,
    host: u64,
    random: Random,
    keys: Application,
    /// For objects that only this client uses. It logs in once, so it sees its own writes only through its index token.
    own_keys: Application,
    consistency: Consistency,
    admin: Application,
    /// Object numbers by name, cached like an application's handles.
    numbers: BTreeMap<u64, u64>,
}

impl From<NoAnswer> for Failure {
    fn from(cause: NoAnswer) -> Self {
        match cause {
            NoAnswer::Refused(error) => Self::Wrong(format!("is refused: {error}")),
            NoAnswer::Unknown => Self::Unknown,
        }
    }
}

/// Maps the `expected` rejections to results, and any other to a violation.
fn or_refused<T>(
    answer: std::result::Result<Reply, NoAnswer>,
    expected: &[(Error, T)],
) -> Result<std::result::Result<Reply, T>>
where
    T: Copy,
{
    match answer {
        Ok(reply) => Ok(Ok(reply)),
        Err(NoAnswer::Refused(error)) => {
            let known = expected.iter().find(|(refusal, _)| *refusal == error);
            known.map(|(_, answer)| Err(*answer)).ok_or_else(|| NoAnswer::Refused(error).into())
        }
        Err(unknown) => Err(unknown.into()),
    }
}

const fn plain(mechanism: Mechanism) -> Option<MechanismUse> {
    Some(MechanismUse { mechanism: mechanism.number(), parameter: None })
}

/// A signing request.
pub(crate) fn signing(key: ObjectReference) -> Use {
    Use {
        key: Some(key),
        mechanism: plain(Mechanism::AesCmac),
        data: Bytes::from_static(b"what is signed"),
        ..Use::default()
    }
}

fn label(label: u64) -> Attribute {
    Attribute::new(AttributeType::Label, label.to_be_bytes())
}

fn id(name: u64) -> Attribute {
    Attribute::new(AttributeType::Id, name.to_be_bytes())
}

/// A password of fixed length.
fn password(number: u64) -> String {
    format!("password {number:08}")
}

fn user_name(number: u64) -> String {
    format!("user-{number:04}")
}

impl Client {
    /// Creates a client on a host.
    #[must_use]
    pub fn new(world: &World, host: u64, mut random: Random) -> Self {
        let keys = Application::new(world, host, Some(World::crypto_user()), random.split());
        let own_keys = Application::new(world, host, Some(World::crypto_user()), random.split());
        let admin = Application::new(world, host, Some(World::admin()), random.split());
        let (world, consistency, numbers) = (world.clone(), Consistency::Own, BTreeMap::new());
        Self { world, host, random, keys, own_keys, consistency, admin, numbers }
    }

    const fn keys(&mut self) -> &mut Application {
        match self.consistency {
            Consistency::Own => &mut self.own_keys,
            Consistency::Everybody => &mut self.keys,
        }
    }

    /// Performs an operation. Returns `None` if its outcome is unknown.
    pub async fn perform(
        &mut self,
        operation: Operation,
        consistency: Consistency,
    ) -> Option<Answer> {
        self.consistency = consistency;
        if consistency == Consistency::Everybody {
            self.keys.log_in_again();
            self.admin.log_in_again();
        }
        let answer = match operation {
            Operation::Object(name, operation) => {
                self.object(name, operation).await.map(Answer::Object)
            }
            Operation::User(number, operation) => {
                self.user(number, operation).await.map(Answer::User)
            }
            Operation::Setting(operation) => self.setting(operation).await.map(Answer::Setting),
        };
        match answer {
            Ok(answer) => Some(answer),
            Err(Failure::Unknown) => None,
            Err(Failure::Wrong(what)) => {
                self.world.violated(format!("{operation:?} {what}"));
                None
            }
        }
    }

    async fn object(&mut self, name: u64, operation: ObjectOperation) -> Result<ObjectAnswer> {
        match operation {
            ObjectOperation::Create(label) => self.create(name, label).await,
            ObjectOperation::Read => {
                let found = self.find(name).await?;
                Ok(found.map_or(ObjectAnswer::NotThere, |(_, label)| ObjectAnswer::Label(label)))
            }
            ObjectOperation::Set(value) => {
                let Some(object) = self.reference(name).await? else {
                    return Ok(ObjectAnswer::NotThere);
                };
                let template = Some(Template { attributes: vec![label(value)] });
                let ask = Ask::SetAttributes(ObjectAndTemplate { object: Some(object), template });
                self.done(ask, Error::ObjectNotFound).await
            }
            ObjectOperation::Use => {
                let Some(key) = self.reference(name).await? else {
                    return Ok(ObjectAnswer::NotThere);
                };
                self.done(Ask::Sign(signing(key)), Error::KeyHandleInvalid).await
            }
            ObjectOperation::Destroy => {
                let Some(object) = self.reference(name).await? else {
                    return Ok(ObjectAnswer::NotThere);
                };
                match self.keys().destroy(&object).await {
                    Ok(None) => Ok(ObjectAnswer::Done),
                    Ok(Some(hsm)) => {
                        Err(Failure::Wrong(format!("is done, and hsm {hsm} uses the key")))
                    }
                    Err(NoAnswer::Refused(Error::ObjectNotFound)) => Ok(ObjectAnswer::NotThere),
                    Err(cause) => Err(cause.into()),
                }
            }
        }
    }

    async fn done(&mut self, ask: Ask, missing: Error) -> Result<ObjectAnswer> {
        let missing = [(missing, ObjectAnswer::NotThere)];
        Ok(or_refused(self.keys().call(ask).await, &missing)?
            .map_or_else(|answer| answer, |_done| ObjectAnswer::Done))
    }

    async fn create(&mut self, name: u64, value: u64) -> Result<ObjectAnswer> {
        let attributes = vec![
            Attribute::flag(AttributeType::Token, true),
            Attribute::flag(AttributeType::Sign, true),
            Attribute::number(AttributeType::ValueLen, 16),
            id(name),
            label(value),
        ];
        let template = Some(Template { attributes });
        let ask =
            Ask::GenerateKey(GenerateKey { mechanism: plain(Mechanism::AesKeyGen), template });
        let Reply::Made(made) = self.keys().call(ask).await? else {
            return Err(Failure::Wrong("gets an unexpected response".to_owned()));
        };
        self.numbers.insert(name, made.object.map_or(0, |object| object.number));
        Ok(ObjectAnswer::Done)
    }

    /// Finds the number and the label of an object.
    async fn find(&mut self, name: u64) -> Result<Option<(u64, u64)>> {
        let template = Some(Template { attributes: vec![id(name)] });
        let attributes = vec![AttributeType::Label.number()];
        let ask = Ask::FindObjects(FindObjects { template, attributes, ..FindObjects::default() });
        let Reply::Found(found) = self.keys().call(ask).await? else {
            return Err(Failure::Wrong("gets an unexpected response".to_owned()));
        };
        let [object] = found.objects.as_slice() else {
            return match found.objects.len() {
                0 => Ok(None),
                number => {
                    Err(Failure::Wrong(format!("finds {number} objects that were made once")))
                }
            };
        };
        let label = object.attributes.as_ref().and_then(|found| found.bytes(AttributeType::Label));
        let label = label.and_then(<[u8]>::first_chunk).map(|label| u64::from_be_bytes(*label));
        self.numbers.insert(name, object.number);
        Ok(Some((object.number, label.unwrap_or(0))))
    }

    async fn reference(&mut self, name: u64) -> Result<Option<ObjectReference>> {
        let number = match self.numbers.get(&name) {
            Some(number) => Some(*number),
            None => self.find(name).await?.map(|(number, _)| number),
        };
        Ok(number.map(|number| ObjectReference { number, session: Bytes::new() }))
    }

    async fn user(&mut self, number: u64, operation: UserOperation) -> Result<UserAnswer> {
        let (user, role) = (user_name(number), Role::CryptoUser.number());
        let with = |number| CreateUser { user: user.clone(), role, password: password(number) };
        let (ask, expected) = match operation {
            UserOperation::LogIn(tried) => return self.try_password(user, password(tried)).await,
            UserOperation::Create(first) => {
                (Ask::CreateUser(with(first)), (Error::UserExists, UserAnswer::There))
            }
            UserOperation::ChangePassword(next) => {
                let CreateUser { user, role, password } = with(next);
                let change = ChangePassword { user, role, password, ..ChangePassword::default() };
                (Ask::ChangePassword(change), (Error::UserNotFound, UserAnswer::NotThere))
            }
            UserOperation::Delete => (
                Ask::DeleteUser(NamedUser { user, role }),
                (Error::UserNotFound, UserAnswer::NotThere),
            ),
        };
        Ok(or_refused(self.admin.call(ask).await, &[expected])?
            .map_or_else(|answer| answer, |_done| UserAnswer::Done))
    }

    /// Tries to log in from a temporary application.
    async fn try_password(&mut self, name: String, password: String) -> Result<UserAnswer> {
        let mut other = Application::new(&self.world, self.host, None, self.random.split());
        let mut client = vec![0; 16];
        self.random.fill(&mut client);
        let role = Role::CryptoUser.number();
        let ask = Ask::LogIn(LogIn { user: name, password, role, client });
        let denied = [(Error::PasswordIncorrect, UserAnswer::Denied)];
        Ok(or_refused(other.call(ask).await, &denied)?
            .map_or_else(|answer| answer, |_logged_in| UserAnswer::Done))
    }

    async fn setting(&mut self, operation: SettingOperation) -> Result<Option<u64>> {
        match operation {
            SettingOperation::Write(value) => {
                let isolation_limit_seconds = Some(SETTING_FIRST + value);
                let change =
                    ChangeSettings { isolation_limit_seconds, ..ChangeSettings::default() };
                self.admin.call(Ask::ChangeSettings(change)).await?;
                Ok(None)
            }
            SettingOperation::Read => {
                let Reply::Settings(settings) = self.admin.call(Ask::Settings(Empty {})).await?
                else {
                    return Err(Failure::Wrong("gets an unexpected response".to_owned()));
                };
                // A new cluster's default is below the offset, and reads as 0.
                Ok(Some(settings.isolation_limit_seconds.saturating_sub(SETTING_FIRST)))
            }
        }
    }
}

impl World {
    /// The user who owns all keys.
    #[must_use]
    pub fn crypto_user() -> User {
        let (name, password) = ("app".to_owned(), password(0));
        User { name, role: Role::CryptoUser, password }
    }

    /// The admin.
    #[must_use]
    pub fn admin() -> User {
        let (name, password) = ("admin".to_owned(), password(0));
        User { name, role: Role::Admin, password }
    }
}
