//! `POST /_casemate/reset`, with which tests return a `dev run` to its initial state. It deletes
//! the account's resources and creates the seeded keys again.

use std::sync::Arc;
use std::time::{Duration, Instant};

use casemate_aws_wire::{AccountId, Blob, UnixMillis};
use casemate_control_plane::network::{self, NetworkInterface, SecurityGroup, Subnet, Vpc};
use casemate_crypto::Secret;
use casemate_database::{Database, Record, Transaction};
use casemate_iam::Credentials;
use casemate_installation::error::Result;
use casemate_service::http::{Request, Response, response};
use http::Method;
use tokio::sync::Mutex;

use super::seed::Seeder;
use crate::server::router::ResetHandler;

/// How long a reset waits for the clusters' deletion, which first backs up and zeroizes their HSMs.
const CLUSTERS_TIMEOUT: Duration = Duration::from_secs(120);
const CLUSTERS_PAUSE: Duration = Duration::from_millis(50);

struct Reset {
    seeder: Seeder,
    database: Database,
    running: Mutex<()>,
}

pub(super) fn handler(seeder: Seeder, database: Database) -> ResetHandler {
    let reset = Arc::new(Reset { seeder, database, running: Mutex::default() });
    Box::new(move |request| Box::pin(Arc::clone(&reset).answer(request)))
}

/// The credentials of an `Authorization: Basic` header.
fn basic_credentials(header: &str) -> Option<Credentials> {
    let (_, encoded) = header.split_once(' ').filter(|it| it.0.eq_ignore_ascii_case("basic"))?;
    let decoded = serde_json::from_value::<Blob>(encoded.trim().into()).ok()?;
    let (id, secret) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
    Some(Credentials { access_key_id: id.into(), secret: Secret::from_slice(secret.as_bytes()) })
}

/// The ids of the account's records, in all regions.
async fn ids_of<R: Record>(
    transaction: &mut Transaction,
    account: &AccountId,
) -> Result<Vec<String>> {
    let is_own = |it: &R| it.scope().split('/').next() == Some(account);
    Ok(transaction.all::<R>().await?.into_iter().filter(is_own).map(|it| it.id()).collect())
}

async fn delete_all<R: Record>(transaction: &mut Transaction, account: &AccountId) -> Result<()> {
    let ids = ids_of::<R>(transaction, account).await?;
    Ok(transaction.delete_many::<R>(&ids).await?)
}

impl Reset {
    async fn answer(self: Arc<Self>, request: Request) -> Response {
        let text = |status, text: &str| response(status, "text/plain", format!("{text}\n"));
        if request.method() != Method::POST {
            let mut refusal = text(405, "A reset needs the method POST.");
            refusal.headers_mut().insert("allow", http::HeaderValue::from_static("POST"));
            return refusal;
        }

        let header = request.headers().get("authorization").and_then(|it| it.to_str().ok());
        let credentials = header.and_then(basic_credentials);
        let Some(credentials) = credentials.filter(|it| self.seeder.account.key.is(it)) else {
            return text(
                403,
                "A reset needs the root user's access key id and secret access key, as the user \
                 and password of HTTP Basic authentication.",
            );
        };

        // The reset runs in its own task, so that it finishes even if the client disconnects.
        let done = tokio::spawn(async move { Box::pin(self.run(&credentials)).await }).await;
        match done.unwrap_or_else(|error| Err(error.into())) {
            Ok(()) => text(200, "The account is reset."),
            Err(error) => {
                tracing::error!(%error, "the reset failed");
                text(500, &format!("The reset failed, and can be repeated: {error}"))
            }
        }
    }

    async fn run(&self, credentials: &Credentials) -> Result<()> {
        let _running = self.running.lock().await;
        let Seeder { account, iam, kms, .. } = &self.seeder;
        iam.reset_account(&account.id, credentials).await?;
        kms.delete_account(&account.id).await?;
        self.delete_clusters().await?;
        self.replace_networks().await?;
        self.seeder.create_keys().await
    }

    async fn delete_clusters(&self) -> Result<()> {
        let (began, account) = (Instant::now(), &self.seeder.account.id);
        while !casemate_control_plane::delete_account(&self.database, account, UnixMillis::now())
            .await?
        {
            if began.elapsed() > CLUSTERS_TIMEOUT {
                return Err("a cluster is not deleted yet, and its StateMessage says why".into());
            }
            tokio::time::sleep(CLUSTERS_PAUSE).await;
        }
        Ok(())
    }

    async fn replace_networks(&self) -> Result<()> {
        let (account, region) = (&self.seeder.account.id, &self.seeder.account.region);
        let mut transaction = self.database.begin().await?;
        for id in ids_of::<NetworkInterface>(&mut transaction, account).await? {
            network::delete_interface(&mut transaction, &id).await?;
        }
        delete_all::<SecurityGroup>(&mut transaction, account).await?;
        delete_all::<Subnet>(&mut transaction, account).await?;
        delete_all::<Vpc>(&mut transaction, account).await?;
        network::create_default_vpc(&mut transaction, account, region).await?;
        Ok(transaction.commit().await?)
    }
}

#[cfg(test)]
mod tests {
    use super::basic_credentials;

    #[test]
    fn a_password_can_contain_a_colon() {
        let found = basic_credentials("basic aWQ6YTpi").unwrap();
        assert_eq!((found.access_key_id.as_str(), found.secret.expose()), ("id", &b"a:b"[..]));
        for header in ["", "Basic", "Basic aWQ=", "Basic !", "Bearer aWQ6YTpi"] {
            assert!(basic_credentials(header).is_none(), "{header}");
        }
    }
}
