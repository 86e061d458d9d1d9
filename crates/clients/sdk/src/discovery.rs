//! Learning the cluster id when only addresses and a trust anchor are configured.

use crate::{Client, ClusterId, Config, Result};

impl Client {
    /// Asks the configured addresses for their cluster id. The answer is not authenticated until
    /// a client connects with it and a trust anchor.
    ///
    /// # Errors
    /// If no HSM answers.
    pub fn claimed_cluster_id(config: &Config) -> Result<ClusterId> {
        let anonymous = Config { trust: None, every_hsm: false, ..config.clone() };
        Ok(casemate_client::Client::new(anonymous).cluster()?.cluster)
    }
}
