//! `casemate key import certificate`: stores a chain where PKCS#11 and JCE clients look for it.

use std::path::PathBuf;

use casemate_keyfile::Chain;
use casemate_sdk::{AttributeType, Attributes, Client, Object, ObjectClass, Search};
use clap::Args;
use serde_json::{Value, json};

use crate::error::{Result, failed, file_error};
use crate::input::key_filter::reference;
use crate::input::prompt::key_reader;
use crate::keys::{Keys, key_identifier, public_key_bytes};
use crate::output::Output;

/// The data object in which the JCE KeyStore keeps the chain of an alias.
const JCE_CHAIN: &str = "JCE certificate chain";

#[derive(Debug, Args)]
pub(crate) struct Certificate {
    /// The certificate with any of its issuers (PEM, DER, PKCS#7 or PKCS#12)
    #[arg(long)]
    path: PathBuf,
    /// Label of the certificate
    #[arg(long)]
    label: String,
    /// File with the passphrase of a PKCS#12 file; prompted for if omitted
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<PathBuf>,
}

/// New objects, which are destroyed again unless the whole import succeeds.
pub(super) struct Batch<'a> {
    client: &'a Client,
    objects: Vec<Object>,
}

impl<'a> Batch<'a> {
    pub(super) const fn new(client: &'a Client) -> Self {
        Self { client, objects: Vec::new() }
    }

    fn add(&mut self, created: casemate_sdk::Result<Object>) -> Result<Object> {
        let object = created?;
        self.objects.push(object.clone());
        Ok(object)
    }

    pub(super) fn commit(mut self) {
        self.objects.clear();
    }

    /// Creates an object unless the user has one that matches `known`.
    pub(super) fn unless_present(
        &mut self,
        known: Attributes,
        create: impl FnOnce() -> casemate_sdk::Result<Object>,
    ) -> Result<Object> {
        owned(self.client, known)?.pop().map_or_else(|| self.add(create()), Ok)
    }

    /// Stores a chain, leaf first. PKCS#11 clients find the leaf by `id` and its issuers by subject.
    pub(super) fn chain(&mut self, chain: &Chain, label: &str, id: &[u8]) -> Result<Vec<Object>> {
        let (client, mut objects) = (self.client, Vec::new());
        for (depth, der) in chain.all().enumerate() {
            let (known, new) = if depth == 0 {
                let leaf = Attributes::new().label(label).id(id);
                (leaf.clone(), leaf)
            } else {
                let id = identifier(&public_key_of(der)?)?;
                (Attributes::new(), Attributes::new().label(&format!("{label} CA {depth}")).id(id))
            };
            let known = known.class(ObjectClass::Certificate).with_bytes(AttributeType::Value, der);
            objects.push(
                self.unless_present(known, || client.import_certificate(der, new.token(true)))?,
            );
        }
        Ok(objects)
    }

    /// Stores the chain for the JCE KeyStore, and returns the objects that this supersedes.
    pub(super) fn key_store_chain(
        &mut self,
        chain: Option<&Chain>,
        label: &str,
    ) -> Result<Vec<Object>> {
        let entry = Attributes::new().class(ObjectClass::Data).label(label);
        let entry = entry.with_bytes(AttributeType::Application, JCE_CHAIN);
        let entry = entry.with_flag(AttributeType::Private, true);
        let superseded = owned(self.client, entry.clone())?;
        // The KeyStore finds a lone certificate by its ID.
        if let Some(chain) = chain.filter(|chain| chain.all().count() > 1) {
            let value: Vec<u8> = chain.all().flatten().copied().collect();
            self.add(self.client.create_data_object(&value, entry.token(true)))?;
        }
        Ok(superseded)
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        for object in &self.objects {
            // The error that ended the import is the one to report.
            let _destroyed = self.client.destroy(object).is_ok();
        }
    }
}

/// Finds the user's own objects, ignoring public and shared ones of others.
fn owned(client: &Client, filter: Attributes) -> Result<Vec<Object>> {
    let mut search = Search::new(filter).with_attributes(&[AttributeType::Label]);
    let (user, mut objects) = (client.user().unwrap_or_default(), Vec::new());
    while !search.is_done() {
        let page = search.next_page(client, usize::MAX)?.into_iter();
        objects.extend(page.filter(|found| found.owner == user).map(|found| found.object));
    }
    Ok(objects)
}

/// Returns a private key and then its modifiable public halves, whatever their labels, each with its id.
fn halves(client: &Client, key: &Object) -> Result<Vec<(Object, Vec<u8>)>> {
    let spki = client.attribute(key, AttributeType::PublicKeyInfo)?;
    let filter = Attributes::new().class(ObjectClass::PublicKey);
    let filter = filter.with_flag(AttributeType::Modifiable, true);
    let public = owned(client, filter.with_bytes(AttributeType::PublicKeyInfo, spki.to_vec()))?;

    let with_id = |half: Object| {
        let id = client.attribute(&half, AttributeType::Id)?.to_vec();
        Ok((half, id))
    };
    [key.clone()].into_iter().chain(public).map(with_id).collect()
}

/// The SubjectPublicKeyInfo of a certificate.
fn public_key_of(der: &[u8]) -> Result<Vec<u8>> {
    let parsed = x509_parser::parse_x509_certificate(der);
    Ok(parsed
        .map_err(|error| failed(format!("invalid certificate: {error}")))?
        .1
        .public_key()
        .raw
        .into())
}

/// The `CKA_ID` that links a key with its certificate.
pub(super) fn identifier(spki: &[u8]) -> Result<Vec<u8>> {
    Ok(key_identifier(&public_key_bytes(spki).ok_or_else(|| failed("invalid public key"))?))
}

pub(super) fn references(certificates: &[Object]) -> Value {
    certificates.iter().map(|object| json!({ "key-reference": reference(object) })).collect()
}

impl Certificate {
    pub(super) fn run(self, keys: &Keys<'_>, output: &Output) -> Result {
        let (client, label) = (keys.client, self.label.as_str());
        let chain = key_reader(self.passphrase_file.as_deref()).chain(&self.path, &[])?;
        let spki = public_key_of(chain.all().next().unwrap_or_default())?;
        let key = self.private_key(client, &spki)?;
        let halves = key.as_ref().map(|key| halves(client, key)).transpose()?.unwrap_or_default();
        let own_id = halves.iter().map(|(_, id)| id).find(|id| !id.is_empty());
        let id = own_id.map_or_else(|| identifier(&spki), |id| Ok(id.clone()))?;

        let mut batch = Batch::new(client);
        let stored = batch.chain(&chain, label, &id)?;
        let mut superseded = Vec::new();
        if key.is_some() {
            superseded = batch.key_store_chain(Some(&chain), label)?;
            superseded.extend(self.of_same_key(client, ObjectClass::Certificate, &spki)?);
            superseded.retain(|old| stored.iter().all(|new| new.reference() != old.reference()));
        }
        for (mut half, _) in halves.into_iter().filter(|(_, id)| id.is_empty()) {
            client.set_attributes(&mut half, Attributes::new().id(id.as_slice())).map_err(
                |error| {
                    failed(format!(
                        "cannot give key {} the certificate's id: {error}",
                        reference(&half)
                    ))
                },
            )?;
        }
        batch.commit();
        superseded.iter().try_for_each(|old| client.destroy(old))?;

        let mut data = json!({
            "certificates": references(&stored),
            "message": "Successfully imported certificate",
        });
        let mut text = format!("imported a chain of {} certificate(s)", stored.len());
        if let Some(key) = key.as_ref().map(reference) {
            text = format!("{text} for private key {key}");
            data["key-reference"] = key.into();
        }
        output.result(&text, data);
        Ok(())
    }

    /// The private key with this label, if there is one. It must belong to the certificate.
    fn private_key(&self, client: &Client, spki: &[u8]) -> Result<Option<Object>> {
        let labelled = Attributes::new().class(ObjectClass::PrivateKey).label(&self.label);
        let key = self.of_same_key(client, ObjectClass::PrivateKey, spki)?.pop();
        if key.is_none() && !owned(client, labelled)?.is_empty() {
            let cause = format!("the certificate is not for the private key {:?}", self.label);
            return Err(file_error(&self.path, cause));
        }
        Ok(key)
    }

    /// The objects of a class that have this label and this public key.
    fn of_same_key(&self, client: &Client, class: ObjectClass, spki: &[u8]) -> Result<Vec<Object>> {
        let mut matches = Vec::new();
        for object in owned(client, Attributes::new().class(class).label(&self.label))? {
            let own = if class == ObjectClass::Certificate {
                public_key_of(&client.attribute(&object, AttributeType::Value)?).ok()
            } else {
                let attributes = client.attributes(&object, &[AttributeType::PublicKeyInfo])?;
                attributes.bytes(AttributeType::PublicKeyInfo).map(<[u8]>::to_vec)
            };
            if own.is_some_and(|own| public_key_bytes(&own) == public_key_bytes(spki)) {
                matches.push(object);
            }
        }
        Ok(matches)
    }
}
