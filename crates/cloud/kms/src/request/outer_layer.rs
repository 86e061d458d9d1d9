//! The outer layer of encryption for keys in an external key store. The store's XKS proxy encrypts
//! the ciphertext from the service cluster a second time.

use casemate_aws_wire::{Error, Result, Tags};
use casemate_sdk::Buffer;
use casemate_xks::client::Failure;
use casemate_xks::client::reply::{self, Reply};
use casemate_xks::{Call, Metadata, Sealed};

use super::Request;
use crate::ciphertext::{Ciphertext, Header, NewBlob, outer_aad};
use crate::errors::invalid_ciphertext;
use crate::external::errors;
use crate::model::key::{KeyState, Origin};
use crate::state::LoadedKey;

impl Request<'_> {
    /// Builds the `requestMetadata` of a call to a proxy: the common members, and those in
    /// `further`.
    pub(crate) fn proxy_metadata<'a>(
        &'a self,
        further: impl IntoIterator<Item = (&'a str, &'a str)>,
    ) -> Metadata {
        let common =
            [("kmsOperation", self.call.operation), ("kmsRequestId", &self.call.origin.request_id)];
        common.into_iter().chain(further).map(|(name, it)| (name.into(), it.into())).collect()
    }

    /// Builds the `CiphertextBlob` from an envelope that the HSM has encrypted. For a key in an
    /// external key store, the proxy first adds the outer layer.
    pub(crate) async fn complete_blob(
        &self,
        key: &LoadedKey,
        header: Header,
        context: &Tags,
        envelope: Buffer,
    ) -> Result<NewBlob> {
        if key.origin != Origin::Xks {
            return Ok(NewBlob { header: Some(header), body: envelope });
        }

        let envelope = &*envelope;
        let aad = &outer_aad(&header, context);
        let call = Call::Encrypt { plaintext: envelope, aad, integrity_value: true };
        let check = |it: Reply<'_>| reply::encryption(it, envelope, aad);
        let sealed = Box::pin(self.use_outer_key(key, call, check)).await?;
        Ok(NewBlob { header: Some(header), body: Buffer::from(&sealed[..]) })
    }

    /// Has the proxy decrypt the outer layer of `blob`, and returns the envelope for the HSM to
    /// decrypt.
    pub(crate) async fn remove_outer_layer(
        &self,
        key: &LoadedKey,
        blob: &Ciphertext<'_>,
        context: &Tags,
    ) -> Result<Buffer> {
        let sealed = Sealed::parse(blob.envelope).ok_or_else(invalid_ciphertext)?;
        let call = Call::Decrypt { sealed, aad: &outer_aad(blob.header, context) };
        Ok(Buffer::from(&*self.use_outer_key(key, call, |it| reply::decryption(it, sealed)).await?))
    }

    async fn use_outer_key<T>(
        &self,
        key: &LoadedKey,
        call: Call<'_>,
        check: impl Fn(Reply<'_>) -> std::result::Result<T, Failure>,
    ) -> Result<T> {
        let (external, caller) = (&self.kms.external, self.call.caller);
        let outer = external.outer_key(key).await?;
        let outer =
            outer.ok_or_else(|| Error::internal(format!("{} has no outer key", key.arn)))?;
        let store = external.connected_store(&outer.store).await?;
        let store = store.ok_or_else(|| key.state_error(KeyState::Unavailable))?;

        // The event of `ReEncrypt` concerns two keys, and their owners must not learn of each
        // other's store.
        if self.call.operation != "ReEncrypt" {
            self.call.record_additional("customKeyStoreId", &outer.store);
            self.call.record_additional("xksKeyId", &outer.xks_key_id);
        }

        let who = [("awsPrincipalArn", caller.aws_principal_arn()), ("kmsKeyArn", &key.arn)];
        let service = caller.via_service.as_deref().map(|it| ("kmsViaService", it));
        let metadata = self.proxy_metadata(who.into_iter().chain(service));
        let answer = external.call(&store, &outer.xks_key_id, call, metadata, check).await?;
        answer.map_err(errors::of_use)
    }
}
