//! Tests a service cluster for the front end's health check.

use casemate_aws_wire::Result;

use crate::Kms;
use crate::model::records::Location;

impl Kms {
    /// Calls a service cluster as requests do. That also keeps their login open, which outlasts a
    /// loss of the cluster's majority.
    pub async fn probe(&self, service_cluster: &str) -> Result<()> {
        let location = Location::Service(service_cluster.into());
        self.hsms.call(&location, |client| client.fill_random(&mut [0])).await
    }
}
