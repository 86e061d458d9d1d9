//! Works out which keys a request uses, for the key use log.

use casemate_protocol::Error;
use casemate_protocol::identity::ObjectNumber;
use casemate_protocol::messages::{
    Ask, AuditOperation as Operation, MechanismUse, ObjectReference,
};

use crate::handlers::key_use::{PendingKeyUse, kind};
use crate::handlers::operations::derive::second_key;
use crate::permissions::{Action, action_of};
use crate::runtime::context::Context;
use crate::runtime::key_use_counts::{Key, Kind};
use crate::state::State;

impl PendingKeyUse {
    /// Returns the keys that a request uses; `None` if it uses none or key use is not audited.
    ///
    /// # Errors
    /// [`Error::Malformed`] if a key operation names no key, so that no use can escape the log.
    pub(crate) fn of(context: &Context<'_>, ask: &Ask) -> Result<Option<Self>, Error> {
        if !context.state.audits_key_use() {
            return Ok(None);
        }
        let used = used(context.state, ask);
        if used.iter().all(Option::is_none) {
            let uses_keys = matches!(action_of(ask), Action::UseKeys);
            return if uses_keys { Err(Error::Malformed) } else { Ok(None) };
        }
        Ok(Some(Self::by(context, used)))
    }
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "`PendingKeyUse::of` refuses a key operation that is missing here"
)]
fn used(state: &State, ask: &Ask) -> [Option<Kind>; 2] {
    let one = |operation, mechanism: &Option<MechanismUse>, key: &Option<ObjectReference>| {
        kind(operation, mechanism.as_ref(), key.as_ref())
    };
    match ask {
        Ask::Sign(it) => [one(Operation::Sign, &it.mechanism, &it.key), None],
        Ask::Verify(it) => {
            let it = it.operation.as_ref();
            [it.and_then(|it| one(Operation::Verify, &it.mechanism, &it.key)), None]
        }
        Ask::Encrypt(it) => [one(Operation::Encrypt, &it.mechanism, &it.key), None],
        Ask::Decrypt(it) => [one(Operation::Decrypt, &it.mechanism, &it.key), None],
        Ask::WrapKey(it) => [
            one(Operation::WrapKey, &it.mechanism, &it.wrapping_key),
            one(Operation::ExportKey, &it.mechanism, &it.key),
        ],
        Ask::UnwrapKey(it) => [one(Operation::UnwrapKey, &it.mechanism, &it.unwrapping_key), None],
        Ask::DeriveKey(it) => {
            let second = second_key(it.mechanism.as_ref());
            [
                one(Operation::DeriveKey, &it.mechanism, &it.base_key),
                kind(Operation::DeriveKey, it.mechanism.as_ref(), second),
            ]
        }
        Ask::Encapsulate(it) => [one(Operation::Encapsulate, &it.mechanism, &it.base_key), None],
        Ask::Decapsulate(it) => {
            [one(Operation::Decapsulate, &it.mechanism, &it.unwrapping_key), None]
        }
        Ask::CopyObject(it) => {
            let number = it.object.as_ref().map_or(0, |object| object.number);
            let object = state.objects.get(ObjectNumber(number));
            let is_secret = object.is_none_or(|object| object.is_sealed());
            [one(Operation::CopyKey, &None, &it.object).filter(|_| is_secret), None]
        }
        // One entry covers a chain: an entry for each increment would itself need an increment.
        Ask::BackUp(it) if it.backup.is_empty() && it.after.is_empty() => {
            let all = kind(Operation::BackUp, None, Some(&ObjectReference::default()));
            [all.map(|kind| Kind { key: Key::All, ..kind }), None]
        }
        _ => [None, None],
    }
}
