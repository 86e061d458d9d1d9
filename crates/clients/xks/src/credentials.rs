//! SigV4 authentication of AWS KMS.

use std::sync::{Arc, Mutex, PoisonError};

use casemate_aws_wire::sigv4::{Signature, Signer, SigningKey};
use casemate_aws_wire::{Region, Timestamp};
use casemate_crypto::Secret;
use http::request::Parts;

use crate::error::authentication_failed;
use crate::{Error, Result, limits};

const SERVICE: &str = "kms-xks-proxy";

/// A secret that AWS KMS and the proxy share.
pub struct Credential {
    access_key_id: String,
    secret: Secret,
    /// The scope that was used last, and its key.
    derived: Mutex<Option<(String, Arc<SigningKey>)>>,
}

impl Credential {
    /// Fails with the broken rule if AWS would not accept the values.
    pub fn new(access_key_id: &str, secret: &[u8]) -> std::result::Result<Self, &'static str> {
        let is_base32 = |byte| matches!(byte, b'A'..=b'Z' | b'2'..=b'7');
        let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=".contains(byte);
        if !(20..=30).contains(&access_key_id.len()) || !access_key_id.bytes().all(is_base32) {
            return Err("an access key id has 20 to 30 characters from A-Z and 2-7");
        }
        if !(43..=64).contains(&secret.len()) || !secret.iter().all(is_base64) {
            return Err("a secret access key has 43 to 64 characters from A-Z, a-z, 0-9 and +/=");
        }
        let (access_key_id, secret) = (access_key_id.to_owned(), Secret::from_slice(secret));
        Ok(Self { access_key_id, secret, derived: Mutex::default() })
    }

    fn signing_key(&self, scope: &str) -> Arc<SigningKey> {
        let mut derived = self.derived.lock().unwrap_or_else(PoisonError::into_inner);
        derived.take_if(|(known, _)| known != scope);
        let derive = || (scope.to_owned(), Arc::new(SigningKey::derive(&self.secret, scope)));
        Arc::clone(&derived.get_or_insert_with(derive).1)
    }

    pub(crate) fn sign(
        &self,
        request: &mut Parts,
        body: &[u8],
        region: &Region,
        now: Timestamp,
    ) -> Result<()> {
        let Self { access_key_id, secret, .. } = self;
        let signer = Signer { access_key_id, secret, region, service: SERVICE };
        signer.sign_with(request, body, now, |scope| self.signing_key(scope))
    }
}

/// Returns the id of the access key that signed the request.
pub fn authenticate<'a>(
    credentials: &'a [Credential],
    request: &Parts,
    body: &[u8],
    now: Timestamp,
) -> Result<&'a str> {
    let failed = |error: Error| authentication_failed(error.message);
    let signature = Signature::parse(request).map_err(failed)?;
    if signature.service() != SERVICE {
        return Err(authentication_failed(format!("The request must be signed for {SERVICE}.")));
    }
    signature.check_time(now).map_err(failed)?;
    let date = request.headers.get("x-amz-date").and_then(|date| date.to_str().ok());
    let signed = date.and_then(Timestamp::parse);
    let age = signed.map(|signed| now.seconds().seconds_since(signed.seconds()));
    if age.is_none_or(|age| age.abs() > limits::CLOCK_SKEW_SECONDS) {
        let (limit, now) = (limits::CLOCK_SKEW_SECONDS, now.iso8601());
        return Err(authentication_failed(format!(
            "X-Amz-Date is more than {limit} seconds from the proxy's time, {now}."
        )));
    }
    let credential = credentials.iter().find(|it| it.access_key_id == signature.access_key_id());
    let credential =
        credential.ok_or_else(|| authentication_failed("The access key id is unknown."))?;
    let key = credential.signing_key(signature.scope());
    signature.verify(&key, request, body).map_err(failed)?;
    Ok(&credential.access_key_id)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use casemate_aws_wire::UnixMillis;

    use super::*;

    const ID: &str = "ABCDEFGHIJKLMNOPQRST";
    const NOW: Timestamp = Timestamp(UnixMillis(1_800_000_000_000));

    fn accepts(service: &str, age_seconds: i64) -> bool {
        let secret = Secret::from_slice(&[b'a'; 43]);
        let request = http::Request::post("/kms/xks/v1/health").header("host", "xks.example.com");
        let mut request = request.body(()).unwrap().into_parts().0;
        let signer = Signer {
            access_key_id: ID,
            secret: &secret,
            region: &Region::new("eu-west-1"),
            service,
        };
        signer
            .sign(&mut request, b"{}", Timestamp(UnixMillis(NOW.0.0 - age_seconds * 1000)))
            .unwrap();
        let credentials = [Credential::new(ID, secret.expose()).unwrap()];
        authenticate(&credentials, &request, b"{}", NOW) == Ok(ID)
    }

    #[test]
    fn a_remembered_key_serves_only_its_own_day_and_region() {
        let credential = || Credential::new(ID, &[b'a'; 43]).unwrap();
        let signer = credential();
        for (region, days) in [("a", 0), ("a", 0), ("b", 0), ("b", 1)] {
            let now = Timestamp(NOW.0 + Duration::from_hours(days * 24));
            let request = http::Request::post("/").header("host", "xks.example.com");
            let mut request = request.body(()).unwrap().into_parts().0;
            signer.sign(&mut request, b"{}", &Region::new(region), now).unwrap();
            assert_eq!(authenticate(&[credential()], &request, b"{}", now), Ok(ID));
        }
    }

    #[test]
    fn a_signature_is_for_this_service_and_within_five_minutes() {
        assert!(accepts(SERVICE, 300) && accepts(SERVICE, -300));
        assert!(!accepts(SERVICE, 301) && !accepts(SERVICE, -301) && !accepts("kms", 0));
    }
}
