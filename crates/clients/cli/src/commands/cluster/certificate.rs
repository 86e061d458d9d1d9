//! `casemate cluster renew-certificate`.

use std::path::{Path, PathBuf};

use casemate_sdk::admin::{Admin, AdminError, Refusal, Renewal, allow_expired_certificate};
use clap::Args;
use serde_json::json;

use crate::commands::quorum::Approval;
use crate::context::Context;
use crate::error::{Result, file_error, usage};
use crate::input::customer::CustomerArgs;
use crate::input::files::write;
use crate::input::prompt::key_reader;

#[derive(Debug, Args)]
pub(crate) struct RenewCertificate {
    /// Write the certificate request to this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate", "trust_anchor", "end_overlap", "customer_key"], required_unless_present = "certificate")]
    csr: Option<PathBuf>,
    /// New cluster certificate, with any intermediates (PEM, DER or PKCS#7)
    #[arg(long, value_name = "FILE", requires = "customer_key")]
    certificate: Option<PathBuf>,
    /// Replace the customer CA with this root; needs an admin login, and a key under the old CA
    #[arg(long, value_name = "FILE")]
    trust_anchor: Option<PathBuf>,
    /// Stop serving clients that trust only the previous CA
    #[arg(long)]
    end_overlap: bool,
    #[command(flatten)]
    customer: CustomerArgs,
    #[command(flatten)]
    approval: Approval,
}

impl RenewCertificate {
    pub(super) fn run(self, context: &Context) -> Result {
        match (&self.csr, &self.certificate) {
            (Some(path), _) => write_request(path, context),
            (None, Some(path)) => self.install(path, context),
            (None, None) => Err(usage("pass --csr or --certificate")),
        }
    }

    fn install(&self, path: &Path, context: &Context) -> Result {
        let mut reader = key_reader(self.customer.passphrase_file.as_deref());
        let mut renewal = Renewal::new(reader.certificates(path)?);
        renewal.end_overlap = self.end_overlap;
        let customer = self.customer.read()?;
        let config = allow_expired_certificate(&context.config()?);
        let mut text = "installed the new cluster certificate".to_owned();
        let admin = if let Some(anchor) = &self.trust_anchor {
            renewal.trust_anchors = reader.certificates(anchor)?;
            text +=
                &format!(": now add {} to the `cluster.ca` file of every client", anchor.display());
            Admin::log_in(config, context.credentials()?)?
        } else {
            Admin::connect(config)
        };
        let renew = || context.waiting(|| admin.renew_certificate(&renewal, &customer));
        let explain = |error: AdminError| match (error.refusal(), &self.trust_anchor) {
            (Some(Refusal::CertificateInvalid), _) => file_error(
                path,
                format!(
                    "{error}: include any intermediates, and name a new root with --trust-anchor"
                ),
            ),
            (Some(Refusal::CertificateExpired), _) => {
                file_error(path, format!("{error} (or a CA in its chain is)"))
            }
            (Some(Refusal::TrustAnchorInvalid), Some(anchor)) => file_error(anchor, error),
            _ => error.into(),
        };
        self.approval.run(admin.quorum(), || renew().map_err(explain))?;
        context.output.result(&text, json!({ "certificate": path.display().to_string() }));
        Ok(())
    }
}

fn write_request(path: &Path, context: &Context) -> Result {
    let admin = Admin::connect(allow_expired_certificate(&context.config()?));
    // The connection is authenticated, so the request needs no further check.
    let request = context.waiting(|| admin.certificate_request())?;
    write(path, request.pem())?;
    let (cluster, path) = (request.cluster().to_string(), path.display().to_string());
    let text = format!(
        "wrote the certificate request of {cluster} to {path}: sign it with your CA, then pass the result as --certificate"
    );
    context.output.result(&text, json!({ "cluster-id": cluster, "csr": path }));
    Ok(())
}
