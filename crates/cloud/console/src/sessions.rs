//! The console's sessions and its one-time sign-in links.
//!
//! Both are records in the database, so they are valid on every front end. A record holds only a
//! hash of its token, so reading the database does not let anyone sign in.

use std::sync::Arc;
use std::time::Duration;

use casemate_aws_wire::{Code, Result, UnixMillis};
use casemate_crypto::digest::sha256;
use casemate_crypto::{Secret, constant_time_eq};
use casemate_database::{Cache, Database, Evict, Migration, Record, Rules, Schema};
use casemate_events::tasks;
use casemate_iam::{Caller, Iam, Origin};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::response::rejected;

/// The table of sessions.
pub const SCHEMA: Schema =
    Schema { component: "console", migrations: &[Migration::Tables(&[Session::TABLE])] };
const SESSION_LIFETIME: Duration = Duration::from_hours(12);
const LINK_LIFETIME: Duration = Duration::from_mins(15);
/// The most sessions and links that one access key can have. A further sign-in deletes the one that
/// expires first.
const SESSIONS_PER_KEY: usize = 20;
/// How many of a session's latest forms are recognized if they are submitted again.
const FORMS_REMEMBERED: usize = 32;
const SESSIONS_CACHED: usize = 10_000;
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);

/// Returns how `restore merge` treats sessions. A session that was ended in the lost history is
/// ended in the database too, and no session is brought back.
#[must_use]
pub fn merge_rules() -> Rules {
    Rules::ended(&[Session::TABLE])
}

/// The secret of a browser's cookie or of a sign-in link.
pub(crate) struct Token(Zeroizing<String>);

impl Token {
    pub(crate) fn generate() -> Self {
        Self(hex::encode(Secret::random(32).expose()).into())
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let valid = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        valid.then(|| Self(text.to_owned().into()))
    }

    pub(crate) fn expose(&self) -> &str {
        &self.0
    }

    /// Hashes the token together with `purpose`, so that each use gets an unrelated value.
    pub(crate) fn derive(&self, purpose: &str) -> String {
        hex::encode(sha256(&[purpose.as_bytes(), self.0.as_bytes()]))
    }

    /// The CSRF token that this browser's forms must send back.
    pub(crate) fn csrf(&self) -> String {
        self.derive("csrf")
    }

    pub(crate) fn accepts_csrf(&self, sent: &str) -> bool {
        constant_time_eq(self.csrf().as_bytes(), sent.as_bytes())
    }
}

/// A session or a sign-in link.
#[derive(Serialize, Deserialize)]
struct Session {
    /// The hash of the token. Sessions and links hash it with different purposes, so neither can be
    /// used as the other.
    id: String,
    access_key_id: String,
    /// The access key's version at sign-in. The session is invalid once the version changes, for
    /// example because the key was deactivated.
    access_key_version: (UnixMillis, u32),
    expires: UnixMillis,
    /// The digests of the latest forms that asked for a change, newest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    forms: Vec<String>,
}

impl Record for Session {
    const TABLE: &'static str = "console_sessions";

    fn id(&self) -> String {
        self.id.clone()
    }

    fn scope(&self) -> String {
        self.access_key_id.clone()
    }
}

/// The store of console sessions, which all front ends share.
pub struct Sessions {
    pub(crate) iam: Arc<Iam>,
    database: Database,
    cache: Cache<Session>,
}

impl Sessions {
    /// Migrates the console's table.
    pub async fn open(database: Database, iam: Arc<Iam>) -> Result<Self> {
        database.migrate(&SCHEMA).await?;
        let cache = Cache::new(&database, SESSIONS_CACHED, &[(Session::TABLE, Evict::Id)]);
        Ok(Self { iam, database, cache })
    }

    /// Creates a link that signs in as `caller`, and returns its path. The link works once, within
    /// 15 minutes.
    pub async fn sign_in_link(&self, caller: &Caller) -> Result<String> {
        let token = self.create("link", caller, LINK_LIFETIME).await?;
        Ok(format!("/console/sign-in?link={}", token.expose()))
    }

    /// Deletes expired sessions from time to time. Never returns.
    pub async fn delete_expired(self: Arc<Self>) {
        loop {
            let swept = self.sweep().await;
            tasks::note("delete expired console sessions", &swept);
            tokio::time::sleep(tasks::pause(&swept, SWEEP_INTERVAL)).await;
        }
    }

    async fn sweep(&self) -> casemate_database::Result<()> {
        let mut sessions = self.database.all::<Session>().await?;
        sessions.retain(|session| session.expires <= UnixMillis::now());

        for batch in sessions.chunks(200) {
            let mut transaction = self.database.begin_named(Session::TABLE).await?;
            for session in batch {
                transaction.delete::<Session>(&session.id).await?;
            }
            transaction.commit().await?;
        }
        Ok(())
    }

    async fn create(&self, purpose: &str, caller: &Caller, lifetime: Duration) -> Result<Token> {
        let token = Token::generate();
        let session = Session {
            id: token.derive(purpose),
            access_key_id: caller.access_key_id.clone(),
            access_key_version: caller.access_key_version,
            expires: UnixMillis::now() + lifetime,
            forms: Vec::new(),
        };

        let mut transaction = self.database.begin_named(&session.access_key_id).await?;
        let mut others = transaction.list::<Session>(&session.scope()).await?;
        others.sort_by_key(|other| std::cmp::Reverse(other.expires));
        for oldest in others.iter().skip(SESSIONS_PER_KEY - 1) {
            transaction.delete::<Session>(&oldest.id).await?;
        }

        transaction.put(&session).await?;
        transaction.commit().await?;
        Ok(token)
    }

    pub(crate) async fn begin(&self, caller: &Caller) -> Result<Token> {
        self.create("session", caller, SESSION_LIFETIME).await
    }

    pub(crate) async fn end(&self, token: &Token) -> Result<()> {
        self.take(&token.derive("session")).await.map(drop)
    }

    /// Notes that the session submits the form with this digest. Returns `false` if it has done so
    /// before, on any front end.
    pub(crate) async fn spend(&self, token: &Token, form: &str) -> Result<bool> {
        let id = token.derive("session");
        let ended = || rejected("The session has ended.");
        let found = self.cache.get_or_load(&id, || self.database.get(&id)).await?;

        let mut transaction = self.database.begin_named(&found.ok_or_else(ended)?.scope()).await?;
        let mut session = transaction.get::<Session>(&id).await?.ok_or_else(ended)?;
        if session.forms.iter().any(|known| known == form) {
            return Ok(false);
        }

        session.forms.insert(0, form.into());
        session.forms.truncate(FORMS_REMEMBERED);
        transaction.put(&session).await?;
        transaction.commit().await?;
        Ok(true)
    }

    /// Deletes a session or link and returns it. Of several concurrent callers, only one gets the
    /// record.
    async fn take(&self, id: &str) -> Result<Option<Session>> {
        // Reading first keeps a request with an unknown id from taking a write lock.
        let Some(found) = self.database.get::<Session>(id).await? else { return Ok(None) };

        let mut transaction = self.database.begin_named(&found.access_key_id).await?;
        let session = transaction.get(id).await?;
        transaction.delete::<Session>(id).await?;
        transaction.commit().await?;
        Ok(session)
    }

    /// Returns the session's principal with its current policies, or `None` if the session is not
    /// valid.
    pub(crate) async fn resume(
        &self,
        token: &Token,
        origin: &Origin<'_>,
    ) -> Result<Option<Arc<Caller>>> {
        let id = token.derive("session");
        let session = self.cache.get_or_load(&id, || self.database.get(&id)).await?;
        let Some(session) = session else { return Ok(None) };
        self.caller(&session, origin).await
    }

    /// Consumes a sign-in link and returns its principal, or `None` if the link is not valid.
    pub(crate) async fn redeem(
        &self,
        token: &Token,
        origin: &Origin<'_>,
    ) -> Result<Option<Arc<Caller>>> {
        let Some(link) = self.take(&token.derive("link")).await? else { return Ok(None) };
        self.caller(&link, origin).await
    }

    async fn caller(&self, session: &Session, origin: &Origin<'_>) -> Result<Option<Arc<Caller>>> {
        if session.expires <= origin.time.0 {
            return Ok(None);
        }

        match self.iam.resume(&session.access_key_id, origin).await {
            Ok(caller) => {
                Ok((caller.access_key_version == session.access_key_version).then_some(caller))
            }
            Err(error) if is_invalid_credential(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

pub(crate) fn is_invalid_credential(error: &casemate_aws_wire::Error) -> bool {
    [Code::UnrecognizedClientException, Code::ExpiredTokenException].contains(&error.code)
}
