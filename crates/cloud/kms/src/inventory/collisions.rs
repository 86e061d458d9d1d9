//! Finds key records with a stored HSM reference that now belongs to another key. Releases before
//! 0.6.0 trusted the reference, and so used the other key's material.

use std::collections::BTreeMap;
use std::sync::Arc;

use casemate_aws_wire::Result;
use casemate_database::{Database, Secrets};
use casemate_sdk::{AttributeType, Client, Object};

use super::{Inventory, InventoryEntry, fingerprint, list, name, read_materials};
use crate::hsm::{Clusters, Pool};
use crate::model::records::Location;

impl Inventory {
    /// Lists the materials in this cluster with a stored reference that belongs to another key.
    /// Each comes with the other key's label, which is that key's ARN.
    pub async fn collisions(
        &self,
        database: &Database,
        secrets: Secrets,
        clusters: Arc<dyn Clusters>,
    ) -> Result<Vec<(InventoryEntry, String)>> {
        let pool = Pool::new(clusters, database.clone(), secrets);
        let own = self.location.clone();
        let location = if self.is_service { Location::Service(own) } else { Location::Store(own) };

        let by_reference = |client: &Client| {
            let mut held = BTreeMap::new();
            list(client, |reference, it| held.extend([(reference, fingerprint(&it.id))]))?;
            Ok(held)
        };

        let held = pool.call(&location, by_reference).await?;
        let mut found = Vec::new();
        read_materials(database, |arn, object| {
            let other = held.get(&object.reference).filter(|it| **it != fingerprint(&object.id));
            if other.is_some() && name(&object.location) == self.location {
                found.push((InventoryEntry::new(arn.into(), object.id), object.reference));
            }
        })
        .await?;

        let describe = move |client: &Client| {
            let labelled = found.into_iter().map(|(entry, reference)| {
                let label =
                    client.attribute(&Object::from_reference(reference), AttributeType::Label)?;
                Ok((entry, String::from_utf8_lossy(&label).escape_debug().to_string()))
            });
            labelled.collect()
        };
        pool.call(&location, describe).await
    }
}
