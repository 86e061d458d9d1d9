//! `casemate cluster verify-hsm`.

use std::path::PathBuf;

use casemate_keyfile::{read_certificates, read_request};
use casemate_sdk::Refusal;
use casemate_sdk::admin::CertificateRequest;
use casemate_sdk::admin::custody::{FirstHsm, SignedAcceptList, VerifiedHost, verify_first_hsm};
use clap::Args;
use serde_json::{Value, json};

use crate::context::Context;
use crate::error::{Result, failed};

#[derive(Debug, Args)]
pub(crate) struct VerifyHsm {
    /// Address of the cluster's first HSM
    #[arg(long, value_name = "HOST:PORT")]
    address: String,
    /// The certificate request that you will sign (PEM or DER)
    #[arg(long, value_name = "FILE")]
    csr: PathBuf,
    /// Your own copy of the signed accept list
    #[arg(long, value_name = "FILE")]
    accept_list: PathBuf,
    /// The customer's root CA certificate
    #[arg(long, value_name = "FILE")]
    trust_anchor: PathBuf,
}

/// Describes verified evidence as lines of text and as JSON.
pub(super) fn describe(verified: &VerifiedHost) -> (String, Value) {
    let VerifiedHost { hsm, kind, image, host, measurement, .. } = verified;
    let measurement = hex::encode(measurement);
    let text = format!(
        "HSM             {hsm}\n\
         evidence        {kind}\n\
         host            {host}\n\
         image           {image}\n\
         measurement     {measurement}"
    );
    let data = json!({
        "hsm-id": hsm.to_string(), "evidence": kind, "host": host, "image": image,
        "measurement": measurement,
    });
    (text, data)
}

impl VerifyHsm {
    pub(super) fn run(self, context: &Context) -> Result {
        let request = CertificateRequest::parse(&read_request(&self.csr)?)?;
        request.verify(context.expected_cluster()?)?;
        let list = SignedAcceptList::read(&self.accept_list)?;
        let anchors = read_certificates(&self.trust_anchor)?;
        let verify = || verify_first_hsm(&self.address, &request, &list, &anchors);
        let FirstHsm { cluster, key_sha256, host, fips_mode, public_objects, .. } = match context
            .output
            .waiting("waiting for the HSM", verify)
        {
            Err(error) if error.refusal() == Some(Refusal::AlreadyActivated) => {
                return Err(failed(format!(
                    "{error}: challenge its HSMs with `casemate cluster attest --accept-list FILE`"
                )));
            }
            verified => verified?,
        };
        let (evidence, mut data) = describe(&host);
        let key = hex::encode(key_sha256);
        let mode = if fips_mode { "FIPS" } else { "NON_FIPS" };
        let text = format!(
            "{cluster} is under attested custody: sign {}\n\
             {evidence}\n\
             accept list     {}, number {}\n\
             mode            {mode}\n\
             public objects  {}\n\
             Pin this key with `casemate configure -a ADDRESS --hsm-ca-cert FILE --cluster-key-sha256 KEY`, or check it in every client's casemate.toml:\n\
             id = \"{cluster}\"\n\
             cluster_key_sha256 = \"{key}\"",
            self.csr.display(),
            list.name(),
            list.number(),
            if public_objects { "yes" } else { "no" },
        );
        data["cluster-id"] = json!(cluster.to_string());
        data["cluster-key-sha256"] = json!(key);
        data["mode"] = json!(mode);
        data["public-objects"] = json!(public_objects);
        context.output.result(&text, data);
        Ok(())
    }
}
