//! From a signature to a caller. With warm caches this makes no query and derives no key.

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use casemate_aws_wire::sigv4::{Signature, SigningKey};
use casemate_aws_wire::{Code, Error, Result};
use casemate_crypto::{Secret, constant_time_eq, digest};
use casemate_database::{Cache, Database, Evict, Record as _, Secrets, Views};

use crate::call::Origin;
use crate::caller::Caller;
use crate::directory::Directory;
use crate::limits::LOOKUPS_PER_SECOND;
use crate::rate::RateLimiter;
use crate::records::{AccessKey, Account, SCHEMA};
use crate::sessions;

const CREDENTIALS_CACHED: usize = 50_000;
const ACCOUNTS_CACHED: usize = 10_000;
const SCOPES_CACHED: usize = 8;

struct Credential {
    key: AccessKey,
    secret: Secret,
    derived: Mutex<Derived>,
}

#[derive(Default)]
struct Derived {
    /// By credential scope, newest first.
    signing_keys: Vec<(String, Arc<SigningKey>)>,
    /// Valid while its directory is the cached one.
    caller: Option<(Weak<Directory>, Arc<Caller>)>,
}

fn unrecognized() -> Error {
    let message = "The security token included in the request is invalid.";
    Error::new(Code::UnrecognizedClientException, message)
}

pub(crate) fn token_sha256(token: &str) -> String {
    hex::encode(digest::sha256(&[token.as_bytes()]))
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

    fn check_token(&self, token: Option<&str>) -> Result<()> {
        let expected = self.key.session.as_ref().map(|session| &session.token_sha256);
        (token.map(token_sha256).as_ref() == expected).then_some(()).ok_or_else(unrecognized)
    }
}

/// Accounts and credentials. It also serves the IAM API.
pub struct Iam {
    pub(crate) database: Database,
    pub(crate) secrets: Secrets,
    credentials: Cache<Credential>,
    pub(crate) directories: Views<Directory>,
    pub(crate) issuers: OnceLock<casemate_oidc::Issuers>,
    lookups: RateLimiter,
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
        database.migrate(&crate::federation::SCHEMA).await?;
        Ok(Arc::new(Self {
            credentials: Cache::new(
                &database,
                CREDENTIALS_CACHED,
                &[(AccessKey::TABLE, Evict::Id)],
            ),
            directories: Views::new(&database, ACCOUNTS_CACHED),
            issuers: OnceLock::new(),
            lookups: RateLimiter::new(LOOKUPS_PER_SECOND),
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
        self.resolve(&credential, origin).await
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
        self.resolve(&credential, origin).await
    }

    /// The current state of a caller who signed in earlier. This checks no secret.
    pub async fn resume(&self, access_key_id: &str, origin: &Origin<'_>) -> Result<Arc<Caller>> {
        self.resolve(&*self.credential(access_key_id, origin).await?, origin).await
    }

    async fn credential(&self, id: &str, origin: &Origin<'_>) -> Result<Arc<Credential>> {
        let load = || async {
            self.lookups.admit(&origin.source_ip.to_string())?;
            let key = self.database.get::<AccessKey>(id).await?;
            let Some(key) = key.filter(|key| key.active) else { return Ok::<_, Error>(None) };
            let context = AccessKey::secret_context(id, &key.account, &key.owner);
            let secret = self.secrets.decrypt(&context, &key.secret).await?;
            Ok(Some(Credential { key, secret, derived: Mutex::default() }))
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
        let mut derived = credential.derived();
        if let Some((source, caller)) = &derived.caller
            && source.as_ptr() == Arc::as_ptr(&directory)
        {
            return Ok(Arc::clone(caller));
        }
        let caller = Arc::new(directory.caller(&credential.key)?.ok_or_else(unrecognized)?);
        derived.caller = Some((Arc::downgrade(&directory), Arc::clone(&caller)));
        Ok(caller)
    }
}
