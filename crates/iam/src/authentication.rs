//! From a signature to a caller. With warm caches this makes no query and derives no key.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use casemate_aws_wire::sigv4::{Signature, SigningKey, sha256_hex};
use casemate_aws_wire::{Code, Error, Result};
use casemate_crypto::{Secret, constant_time_eq};
use casemate_database::{Cache, Database, Evict, Record as _, Secrets, Sorted, Views};

use crate::call::Origin;
use crate::caller::{Caller, CallerKind};
use crate::directory::Directory;
use crate::instance_profiles::{self, InstanceProfile};
use crate::limits::{LAST_USE_MINUTES, LOOKUPS_PER_SECOND};
use crate::rate::RateLimiter;
use crate::records::{AccessKey, Account, Entity, SCHEMA};
use crate::sessions;
use crate::suspensions::Suspensions;
use crate::uses::{self, LastUse, UNKNOWN};

const CREDENTIALS_CACHED: usize = 50_000;
const ACCOUNTS_CACHED: usize = 10_000;
const SCOPES_CACHED: usize = 8;

struct Credential {
    key: AccessKey,
    secret: Secret,
    derived: Mutex<Derived>,
    use_noted_at: AtomicI64,
}

#[derive(Default)]
struct Derived {
    /// By credential scope, newest first.
    signing_keys: Vec<(String, Arc<SigningKey>)>,
    /// Valid while its directory and its suspensions are the cached ones.
    caller: Option<(Weak<Directory>, Arc<Caller>)>,
}

pub(crate) fn unrecognized() -> Error {
    let message = "The security token included in the request is invalid.";
    Error::new(Code::UnrecognizedClientException, message)
}

pub(crate) fn token_sha256(token: &str) -> String {
    sha256_hex(token.as_bytes()).as_str().into()
}

impl Credential {
    fn derived(&self) -> MutexGuard<'_, Derived> {
        self.derived.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn signing_key(&self, scope: &str) -> Arc<SigningKey> {
        let keys = &mut self.derived().signing_keys;
        if let Some((_, key)) = keys.iter().find(|(known, _)| known == scope) {
            return Arc::clone(key);
        }
        let key = Arc::new(SigningKey::derive(&self.secret, scope));
        keys.insert(0, (scope.into(), Arc::clone(&key)));
        keys.truncate(SCOPES_CACHED);
        key
    }

    fn is_use_due(&self, origin: &Origin<'_>) -> bool {
        let now = origin.time.0;
        let due = now - self.use_noted_at.load(Ordering::Relaxed) >= LAST_USE_MINUTES * 60_000;
        if due {
            self.use_noted_at.store(now, Ordering::Relaxed);
        }
        due
    }

    fn check_token(&self, token: Option<&str>) -> Result<()> {
        let expected = self.key.session.as_ref().map(|session| session.token_sha256.as_str());
        let presented = token.map(|token| sha256_hex(token.as_bytes()));
        (presented.as_deref() == expected).then_some(()).ok_or_else(unrecognized)
    }
}

/// Accounts and credentials. It also serves the IAM API.
pub struct Iam {
    pub(crate) database: Database,
    pub(crate) secrets: Secrets,
    credentials: Cache<Credential>,
    pub(crate) directories: Views<Directory>,
    pub(crate) instance_profiles: Views<Sorted<InstanceProfile>>,
    /// Its only scope is the empty one, which has all accounts.
    pub(crate) suspensions: Views<Suspensions>,
    pub(crate) issuers: OnceLock<casemate_oidc::Issuers>,
    lookups: RateLimiter,
    pub(crate) unsaved_uses: Mutex<HashMap<String, LastUse>>,
}

impl Iam {
    /// Migrates IAM's tables.
    pub async fn open(
        database: Database,
        secrets: Secrets,
    ) -> casemate_database::Result<Arc<Self>> {
        database.migrate(&SCHEMA).await?;
        crate::events::migrate(&database).await?;
        database.migrate(&sessions::SCHEMA).await?;
        database.migrate(&uses::SCHEMA).await?;
        database.migrate(&crate::federation::SCHEMA).await?;
        database.migrate(&instance_profiles::SCHEMA).await?;
        Ok(Arc::new(Self {
            credentials: Cache::new(
                &database,
                CREDENTIALS_CACHED,
                &[(AccessKey::TABLE, Evict::Id)],
            ),
            directories: Views::new(&database, ACCOUNTS_CACHED),
            instance_profiles: Views::new(&database, ACCOUNTS_CACHED),
            suspensions: Views::new(&database, 1),
            issuers: OnceLock::new(),
            lookups: RateLimiter::new(LOOKUPS_PER_SECOND),
            unsaved_uses: Mutex::default(),
            database,
            secrets,
        }))
    }

    /// Verifies a request's signature.
    pub async fn authenticate(
        &self,
        signature: &Signature<'_>,
        request: &http::request::Parts,
        body: &[u8],
        origin: &Origin<'_>,
    ) -> Result<Arc<Caller>> {
        signature.check_time(origin.time)?;
        let credential = self.credential(signature.access_key_id(), origin).await?;
        credential.check_token(signature.session_token())?;
        signature.verify(&credential.signing_key(signature.scope()), request, body)?;
        let caller = self.resolve(&credential, origin).await?;
        if credential.is_use_due(origin) {
            self.note_call(
                &credential.key,
                &caller,
                origin,
                signature.service(),
                signature.region(),
            );
        }
        Ok(caller)
    }

    /// Checks credentials that were presented as they are, as on a sign-in page.
    pub async fn sign_in(
        &self,
        access_key_id: &str,
        secret: &Secret,
        token: Option<&str>,
        origin: &Origin<'_>,
    ) -> Result<Arc<Caller>> {
        let credential = self.credential(access_key_id, origin).await?;
        credential.check_token(token)?;
        if !constant_time_eq(credential.secret.expose(), secret.expose()) {
            return Err(unrecognized());
        }
        let caller = self.resolve(&credential, origin).await?;
        self.note_call(&credential.key, &caller, origin, "signin", UNKNOWN);
        Ok(caller)
    }

    /// The current state of a caller who signed in earlier. This checks no secret.
    pub async fn resume(&self, access_key_id: &str, origin: &Origin<'_>) -> Result<Arc<Caller>> {
        self.resolve(&*self.credential(access_key_id, origin).await?, origin).await
    }

    /// A role's session uses the role. Other sessions use nothing that is tracked.
    fn note_call(
        &self,
        key: &AccessKey,
        caller: &Caller,
        origin: &Origin<'_>,
        service: &str,
        region: &str,
    ) {
        let id = match (&key.session, caller.kind) {
            (None, _) => &key.id,
            (Some(_), CallerKind::AssumedRole) => &key.owner,
            (Some(_), _) => return,
        };
        self.note_use(&key.account, id, origin.time.0, service, region);
    }

    async fn credential(&self, id: &str, origin: &Origin<'_>) -> Result<Arc<Credential>> {
        let load = || async {
            self.lookups.admit(&origin.source_ip.to_string())?;
            let key = self.database.get::<AccessKey>(id).await?;
            let Some(key) = key.filter(|key| key.active) else { return Ok::<_, Error>(None) };
            // Removing the account's record must not lift its suspension.
            if self.database.get::<Account>(&key.account).await?.is_none() {
                return Err(self.database.refuse_missing(Account::TABLE, &key.account).into());
            }
            let context = AccessKey::secret_context(id, &key.account, &key.owner);
            let secret = self.secrets.decrypt(&context, &key.secret).await?;
            Ok(Some(Credential { key, secret, derived: Mutex::default(), use_noted_at: 0.into() }))
        };
        self.credentials.get_or_load(id, load).await?.ok_or_else(unrecognized)
    }

    /// The directory of an account that a request names. Invented ids do not fill the cache.
    pub(crate) async fn directory(&self, account: &str) -> Result<Arc<Directory>> {
        if self.directories.cached(account).is_none()
            && self.database.get::<Account>(account).await?.is_none()
        {
            return Ok(Arc::default());
        }
        Ok(self.directories.get(account).await?)
    }

    async fn resolve(&self, credential: &Credential, origin: &Origin<'_>) -> Result<Arc<Caller>> {
        if credential.key.session.as_ref().is_some_and(|session| session.expires <= origin.time.0) {
            let message = "The security token included in the request is expired.";
            return Err(Error::new(Code::ExpiredTokenException, message));
        }
        let directory = self.directories.get(&credential.key.account).await?;
        let suspensions = self.suspensions.get("").await?;
        if let Some((source, caller)) = &credential.derived().caller
            && source.as_ptr() == Arc::as_ptr(&directory)
            && Arc::ptr_eq(&caller.basis.suspensions, &suspensions)
        {
            return Ok(Arc::clone(caller));
        }
        let key = &credential.key;
        suspensions.admit(&key.account, key.session.as_ref())?;
        if let Some(name) = directory.missing_guard(key.principal_id()) {
            return Err(self.database.refuse_missing(Entity::TABLE, name).into());
        }
        let caller = Arc::new(directory.caller(key, suspensions)?.ok_or_else(unrecognized)?);
        credential.derived().caller = Some((Arc::downgrade(&directory), Arc::clone(&caller)));
        Ok(caller)
    }
}
