//! Sequential models of objects, users and a setting: the simulation's oracle.

use super::checker::Model;

/// An object with a unique name. Its state is its label.
#[derive(Clone, Copy, Debug)]
pub enum Object {}

/// An operation on an object. Labels are numbers, each written once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectOperation {
    /// Creates it with this label.
    Create(u64),
    /// Finds it and reads its label.
    Read,
    /// Sets its label.
    Set(u64),
    /// Signs with it.
    Use,
    /// Destroys it.
    Destroy,
}

/// An object operation's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectAnswer {
    /// Success.
    Done,
    /// Its label.
    Label(u64),
    /// It does not exist.
    NotThere,
}

impl Model for Object {
    type State = Option<u64>;
    type Operation = ObjectOperation;
    type Answer = ObjectAnswer;

    fn first() -> Option<u64> {
        None
    }

    fn run(label: &Option<u64>, operation: &ObjectOperation) -> (Option<u64>, ObjectAnswer) {
        match (operation, *label) {
            (ObjectOperation::Create(label), _) => (Some(*label), ObjectAnswer::Done),
            (_, None) => (None, ObjectAnswer::NotThere),
            (ObjectOperation::Read, Some(label)) => (Some(label), ObjectAnswer::Label(label)),
            (ObjectOperation::Set(label), Some(_)) => (Some(*label), ObjectAnswer::Done),
            (ObjectOperation::Use, there) => (there, ObjectAnswer::Done),
            (ObjectOperation::Destroy, Some(_)) => (None, ObjectAnswer::Done),
        }
    }
}

/// A user, who does not exist at first.
#[derive(Clone, Copy, Debug)]
pub enum User {}

/// An operation on a user. Passwords are numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserOperation {
    /// Creates the user with this password.
    Create(u64),
    /// Logs in with this password.
    LogIn(u64),
    /// Sets the password.
    ChangePassword(u64),
    /// Deletes the user.
    Delete,
}

/// A user operation's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserAnswer {
    /// Success.
    Done,
    /// The login is rejected.
    Denied,
    /// There is no such user.
    NotThere,
    /// The user already exists.
    There,
}

impl Model for User {
    type State = Option<u64>;
    type Operation = UserOperation;
    type Answer = UserAnswer;

    fn first() -> Option<u64> {
        None
    }

    fn run(password: &Option<u64>, operation: &UserOperation) -> (Option<u64>, UserAnswer) {
        match (operation, *password) {
            (UserOperation::LogIn(tried), password) => {
                let right = password == Some(*tried);
                (password, if right { UserAnswer::Done } else { UserAnswer::Denied })
            }
            (UserOperation::Create(first), None) => (Some(*first), UserAnswer::Done),
            (UserOperation::Create(_), there) => (there, UserAnswer::There),
            (_, None) => (None, UserAnswer::NotThere),
            (UserOperation::ChangePassword(next), Some(_)) => (Some(*next), UserAnswer::Done),
            (UserOperation::Delete, Some(_)) => (None, UserAnswer::Done),
        }
    }
}

/// A setting, 0 at first.
#[derive(Clone, Copy, Debug)]
pub enum Setting {}

/// An operation on the setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingOperation {
    /// Sets it.
    Write(u64),
    /// Reads it, after a login.
    Read,
}

impl Model for Setting {
    type State = u64;
    type Operation = SettingOperation;
    /// The value that was read, or `None` for a write.
    type Answer = Option<u64>;

    fn first() -> u64 {
        0
    }

    fn run(value: &u64, operation: &SettingOperation) -> (u64, Option<u64>) {
        match *operation {
            SettingOperation::Write(value) => (value, None),
            SettingOperation::Read => (*value, Some(*value)),
        }
    }
}
