//! An object's shared users and quorum values.

use casemate_protocol::AttributeType;
use casemate_protocol::identity::UserId;

use super::object::{Header, Object};
use crate::state::users::Users;

/// A key's quorum values; 0 where it has none.
#[derive(Clone, Copy, Default)]
pub(crate) struct KeyQuorum {
    pub(crate) manage: u64,
    pub(crate) usage: u64,
}

impl KeyQuorum {
    pub(crate) fn highest(self) -> u64 {
        self.manage.max(self.usage)
    }
}

impl Header {
    pub(crate) fn quorum(&self) -> KeyQuorum {
        let value = |attribute| {
            let bytes = self.value(attribute).and_then(|bytes| bytes.try_into().ok());
            bytes.map_or(0, u64::from_be_bytes)
        };
        KeyQuorum {
            manage: value(AttributeType::ManageQuorum),
            usage: value(AttributeType::UseQuorum),
        }
    }

    /// Returns the owner and the shared users. A deleted user's id stays in the header, and is never reused.
    pub(crate) fn users<'a>(&'a self, users: &'a Users) -> impl Iterator<Item = UserId> + 'a {
        let all = std::iter::once(&self.owner).chain(&self.shared_with);
        all.copied().filter(|user| users.get(*user).is_some())
    }

    /// Returns the value of `CKA_CASEMATE_SHARED_USERS`, if the object is shared.
    pub(crate) fn shared_names(&self, users: &Users) -> Option<Vec<u8>> {
        let shared = self.shared_with.iter().filter_map(|user| users.get(*user));
        let names: Vec<_> = shared.map(|user| user.name.as_str()).collect();
        (!names.is_empty()).then(|| names.join(",").into_bytes())
    }
}

impl Object {
    /// Decodes the header only if the key is restricted.
    pub(crate) fn quorum(&self) -> KeyQuorum {
        if self.is_restricted() { self.header().quorum() } else { KeyQuorum::default() }
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.quorum().highest() > 1
    }
}
