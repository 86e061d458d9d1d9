//! The chains of the backup store that hold writes which a cluster or the credentials lack. While one
//! is open, nothing is deleted.

use std::sync::Arc;

use casemate_aws_wire::UnixMillis;
use casemate_database::{Migration, Record, Schema};
use casemate_iam::Activity;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::context::Context;
use crate::context::error::Result;

pub(crate) const SCHEMA: Schema =
    Schema { component: "abandoned", migrations: &[Migration::Tables(&[AbandonedChain::TABLE])] };
/// For each stream. They keep a second witness of a loss from raising a new alarm.
const SETTLED_KEPT: usize = 16;

/// A chain that its stream does not continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedChain {
    /// A cluster's id or name, or `files`.
    pub stream: String,
    /// Its folder in the store.
    pub folder: String,
    /// When its last object was written.
    pub time: UnixMillis,
    /// The front end that wrote that.
    pub writer: Option<String>,
    /// For the files: the version of their credentials.
    pub version: Option<String>,
    /// What the operator has done about it.
    pub state: ChainState,
    /// When the operator gave it up. Retention spares it for a full period from then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub given_up: Option<UnixMillis>,
}

/// What has become of an abandoned chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ChainState {
    /// It awaits a merge.
    Open,
    /// It was merged or given up.
    Settled,
    /// It was merged, but has an escrow key that an older HSM could not take. Retention spares it.
    Kept,
}

impl Record for AbandonedChain {
    const TABLE: &'static str = "abandoned_chains";

    fn id(&self) -> String {
        format!("{}@{}", self.folder, self.time)
    }

    fn scope(&self) -> String {
        self.stream.clone()
    }
}

/// The database's list of abandoned chains.
pub struct AbandonedChains {
    pub(crate) context: Arc<Context>,
}

impl AbandonedChains {
    /// In every state.
    pub fn all(&self) -> Result<Vec<AbandonedChain>> {
        self.context.run(self.context.database.all())
    }

    /// Those that await a merge.
    pub fn open(&self) -> Result<Vec<AbandonedChain>> {
        let all = self.all()?.into_iter();
        Ok(all.filter(|it| it.state == ChainState::Open).collect())
    }

    /// Records a chain, unless it is known.
    pub fn abandon(&self, chain: &AbandonedChain) -> Result<()> {
        let context = &self.context;
        let AbandonedChain { stream, folder, .. } = chain;
        if context.run(context.database.get::<AbandonedChain>(&chain.id()))?.is_some() {
            return Ok(());
        }

        // This holds back front ends of earlier releases too. Older credentials often last only
        // until their rollout ends, which should leave nothing to resume.
        if chain.version.is_none() {
            context.suspend_deletions(&format!("{stream} lost writes"))?;
        }
        context.run(context.database.put(chain))?;

        tracing::error!(stream, folder, "the backup store has writes that their source lacks");
        let event = Activity::service("casemate", "AbandonBackupChain").resource(folder);
        event.details(json!({ "stream": stream })).record();
        Ok(())
    }

    /// Closes a chain as far as `chain.time`.
    pub fn settle(&self, chain: &AbandonedChain, state: ChainState) -> Result<()> {
        self.context.run(async {
            let mut tx = self.context.database.begin().await?;
            let mut known = tx.list::<AbandonedChain>(&chain.stream).await?;
            known.retain(|it| it.state != ChainState::Kept);
            known.sort_by_key(|it| std::cmp::Reverse(it.time));

            for (age, other) in known.iter().enumerate() {
                let is_covered = other.folder == chain.folder && other.time < chain.time;
                if is_covered || age >= SETTLED_KEPT && other.state == ChainState::Settled {
                    tx.delete::<AbandonedChain>(&other.id()).await?;
                }
            }

            tx.put(&AbandonedChain { state, ..chain.clone() }).await?;
            tx.commit().await
        })
    }
}
