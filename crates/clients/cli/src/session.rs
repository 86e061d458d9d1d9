//! A login with its session keys, and the logins that interactive mode keeps.

use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use casemate_sdk::{Client, Credentials, Object};

use crate::input::key_filter::format_reference;

/// The cluster does not number session keys. These references are beyond those of token keys.
const FIRST_SESSION_REFERENCE: u64 = 1 << 63;

/// A key, certificate or data object with its `key-reference`.
#[derive(Clone, Debug)]
pub(crate) struct Key {
    pub(crate) object: Object,
    pub(crate) reference: u64,
}

impl Key {
    /// `None` for a session key, which gets its reference from [`Session::keep`].
    pub(crate) fn of_token(object: Object) -> Option<Self> {
        Some(Self { reference: object.reference()?, object })
    }
}

impl std::fmt::Display for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&format_reference(self.reference))
    }
}

impl std::ops::Deref for Key {
    type Target = Object;

    fn deref(&self) -> &Object {
        &self.object
    }
}

/// A logged-in client. Dropping it logs out.
pub(crate) struct Session {
    pub(crate) client: Client,
    pub(crate) credentials: Credentials,
    /// Each with the login generation that it is valid in.
    keys: RefCell<Vec<(u64, Key)>>,
    next_reference: Cell<u64>,
}

impl Session {
    pub(crate) fn new(client: Client, credentials: Credentials) -> Self {
        let next_reference = Cell::new(FIRST_SESSION_REFERENCE);
        Self { client, credentials, keys: RefCell::default(), next_reference }
    }

    /// Takes note of a new object, so that later commands find it even if it is a session key.
    pub(crate) fn keep(&self, object: Object) -> Key {
        Key::of_token(object.clone()).unwrap_or_else(|| {
            let reference = self.next_reference.replace(self.next_reference.get() + 1);
            let key = Key { object, reference };
            self.keys.borrow_mut().push((self.client.login_generation(), key.clone()));
            key
        })
    }

    /// Stores the new handle of a session key whose attributes changed.
    pub(crate) fn update(&self, changed: &Key) {
        let mut keys = self.keys.borrow_mut();
        if let Some((_, key)) = keys.iter_mut().find(|(_, it)| it.reference == changed.reference) {
            key.clone_from(changed);
        }
    }

    pub(crate) fn forget(&self, deleted: &Key) {
        self.keys.borrow_mut().retain(|(_, key)| key.reference != deleted.reference);
    }

    /// The session keys that are still valid, oldest first.
    pub(crate) fn keys(&self) -> Vec<Key> {
        let (keys, current) = (self.keys.borrow(), self.client.login_generation());
        keys.iter().filter(|(login, _)| *login == current).map(|(_, key)| key.clone()).collect()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // The ticket is stored nowhere, so the login ends even if the cluster cannot be told.
        let _told = self.client.is_logged_in() && self.client.logout().is_ok();
    }
}

struct Entry {
    config: PathBuf,
    cluster_name: Option<String>,
    session: Rc<Session>,
}

/// At most one session for each configured cluster, which its configuration file identifies.
#[derive(Default)]
pub(crate) struct Sessions(RefCell<Vec<Entry>>);

impl Sessions {
    pub(crate) fn find(&self, config: &Path) -> Option<Rc<Session>> {
        self.0.borrow().iter().find(|it| it.config == config).map(|it| Rc::clone(&it.session))
    }

    /// `cluster_name` is given if several clusters are configured.
    pub(crate) fn insert(&self, config: &Path, cluster_name: Option<&str>, session: Session) {
        self.remove(config);
        let (config, cluster_name) = (config.to_owned(), cluster_name.map(str::to_owned));
        self.0.borrow_mut().push(Entry { config, cluster_name, session: Rc::new(session) });
    }

    pub(crate) fn remove(&self, config: &Path) {
        self.0.borrow_mut().retain(|entry| entry.config != config);
    }

    /// `user@cluster` of the latest login, if several clusters are configured.
    pub(crate) fn latest(&self) -> Option<String> {
        let entries = self.0.borrow();
        let Entry { cluster_name, session, .. } = entries.last()?;
        Some(format!("{}@{}", session.credentials.user(), cluster_name.as_ref()?))
    }
}
