//! The account of a local cloud, and its root user's access key.

use casemate_aws_wire::{AccountId, Region, validate};
use casemate_control_plane::network;
use casemate_iam::Credentials;
use casemate_installation::Backend;
use casemate_installation::error::{Exit, Result};

use super::directory::{Directory, Options};
use super::environment::AccessKey;

pub(super) static DEFAULT_ID: AccountId = AccountId::from_static("123456789012");
pub(super) static DEFAULT_REGION: Region = Region::from_static("us-east-1");
const NAME: &str = "development";

pub(super) struct Account {
    pub(super) id: AccountId,
    /// The region of the default VPC, of the `env` script, and of seeded keys that name no region.
    pub(super) region: Region,
    pub(super) key: AccessKey,
}

pub(super) fn parse_id(id: &str) -> Result<AccountId> {
    Ok(validate::is_account(id)
        .then(|| AccountId::new(id))
        .ok_or("an account id has 12 digits")?)
}

impl Account {
    /// Creates the account if it does not exist. Its root user gets the access key from the
    /// options. Without one there, it keeps the key in the `env` script, or gets a new one.
    pub(super) async fn provide(
        directory: &Directory,
        backend: &Backend,
        options: &Options,
        wanted_id: Option<&AccountId>,
        region: &Region,
    ) -> Result<Self> {
        let accounts = backend.iam.accounts().await?;
        let existing = accounts.iter().filter(|it| it.name == NAME).min_by_key(|it| it.created);
        let id = existing.map(|it| &it.id).or(wanted_id).unwrap_or(&DEFAULT_ID);
        if wanted_id.is_some_and(|wanted| wanted != id) {
            let fact = format!("has the account {id}");
            return Err(Exit::Configuration.because(directory.conflict(&fact, "--account-id")));
        }

        let with = |key| Self { id: id.clone(), region: region.clone(), key };
        let chosen = options.credentials();
        if let (None, Some(kept)) = (&chosen, AccessKey::read(&directory.env_file)?) {
            return Ok(with(kept));
        }

        let credentials = chosen.unwrap_or_else(Credentials::generate);
        if existing.is_some() {
            backend.iam.set_root_credentials(id, &credentials).await?;
        } else {
            let mut transaction = backend.database.begin().await?;
            network::create_default_vpc(&mut transaction, id, region).await?;
            transaction.commit().await?;
            backend.iam.create_account(id, NAME, &credentials).await?;
        }
        Ok(with(AccessKey::of(&credentials)))
    }
}
