//! Grants, their constraints and their tokens.

use casemate_aws_wire::{Arn, Error, Result, Tags, ids, validate};
use casemate_iam::policy::PrincipalIds;
use serde::{Deserialize, Serialize};

use super::algorithms::{Spec, Usage};
use super::key::{Key, is_key_id};
use super::{path, record};
use crate::wire::Member;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Grant {
    pub(crate) id: String,
    pub(crate) region: String,
    pub(crate) key_id: String,
    pub(crate) key_arn: String,
    pub(crate) created: i64,
    pub(crate) terms: Terms,
    #[serde(default)]
    pub(crate) principal_ids: PrincipalIds,
}
record!(Grant, "kms_grants", |it| id: it.id.clone(), scope: path(&it.region, &it.key_id));

/// A copy of a grant, listed under its retiring principal. All accounts share a service principal,
/// so the key's account follows it, except in the copies that release 0.3.0 wrote.
#[derive(Serialize, Deserialize)]
pub(crate) struct Retirable(pub(crate) Grant);
record!(Retirable, "kms_retirable_grants", |it| id: it.0.id.clone(), scope: {
    let Grant { region, key_arn, terms, .. } = &it.0;
    match &terms.retiring_service_principal {
        Some(service) => service_scope(Arn::parse(key_arn).map_or("", |arn| arn.account), region, service),
        None => path(region, terms.retiring_principal.as_deref().unwrap_or_default()),
    }
});

pub(crate) fn service_scope(account: &str, region: &str, service: &str) -> String {
    format!("{account}:{}", path(region, service))
}

/// Two named grants with equal terms are the same grant.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Terms {
    pub(crate) name: String,
    pub(crate) issuing_account: String,
    pub(crate) grantee_principal: Option<String>,
    pub(crate) grantee_service_principal: Option<String>,
    pub(crate) retiring_principal: Option<String>,
    pub(crate) retiring_service_principal: Option<String>,
    pub(crate) operations: Vec<String>,
    pub(crate) constraints: Option<Constraints>,
}

impl Terms {
    /// `context` is unset for operations that take no encryption context.
    pub(crate) fn permit(&self, operation: &str, context: Option<&Tags>) -> bool {
        // No caller has a source ARN, so a grant that requires one never applies.
        let satisfied = |it: &Constraints| {
            it.source_arn.is_none() && context.is_none_or(|context| it.accept(context))
        };
        self.operations.iter().any(|it| it == operation) && self.constraints.iter().all(satisfied)
    }

    /// Whether `child` permits nothing that this grant does not.
    pub(crate) fn cover(&self, child: &Self) -> bool {
        let [own, other] = [self, child].map(|terms| terms.constraints.clone().unwrap_or_default());
        let stricter = match &other.equals {
            Some(exact) => own.accept(exact),
            None => own.equals.is_none() && own.accept(&other.subset.unwrap_or_default()),
        };
        stricter && child.operations.iter().all(|it| self.operations.contains(it))
    }
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Constraints {
    #[serde(rename = "EncryptionContextEquals")]
    pub(crate) equals: Option<Tags>,
    #[serde(rename = "EncryptionContextSubset")]
    pub(crate) subset: Option<Tags>,
    #[serde(rename = "SourceArn")]
    pub(crate) source_arn: Option<String>,
}

impl Constraints {
    /// OpenTofu sends the constraint that it does not use as an empty map beside the other.
    pub(crate) fn normalized(mut self) -> Self {
        self.subset.take_if(|pairs| pairs.is_empty());
        self.equals.take_if(|pairs| pairs.is_empty() && self.subset.is_some());
        self
    }

    pub(super) fn accept(&self, context: &Tags) -> bool {
        self.equals.iter().all(|exact| exact == context)
            && self.subset.iter().flatten().all(|(key, value)| context.get(key) == Some(value))
    }

    pub(crate) fn context(&self) -> Option<&Tags> {
        self.equals.as_ref().or(self.subset.as_ref())
    }
}

impl Member for Constraints {
    fn check(&self, name: &str) -> Result<()> {
        for pairs in self.equals.iter().chain(&self.subset) {
            validate::length(name, pairs.len(), 0..=8)?;
            let mut texts = pairs.keys().chain(pairs.values());
            texts.try_for_each(|text| validate::length(name, text.chars().count(), 0..=384))?;
        }
        self.source_arn.iter().try_for_each(|arn| validate::length(name, arn.len(), 20..=512))
    }
}

/// Whether `operation` can be granted on `key`.
pub(crate) fn is_grantable(operation: &str, key: &Key) -> bool {
    match operation {
        "DescribeKey" | "CreateGrant" | "RetireGrant" => true,
        "GetPublicKey" => key.spec.pair().is_some(),
        "Encrypt" | "Decrypt" | "ReEncryptFrom" | "ReEncryptTo" => key.usage == Usage::Encrypt,
        "GenerateDataKey"
        | "GenerateDataKeyWithoutPlaintext"
        | "GenerateDataKeyPair"
        | "GenerateDataKeyPairWithoutPlaintext" => key.spec == Spec::Symmetric,
        "Sign" | "Verify" => key.usage == Usage::Sign,
        "GenerateMac" | "VerifyMac" => key.usage == Usage::Mac,
        "DeriveSharedSecret" => key.usage == Usage::Agree,
        "Encapsulate" | "Decapsulate" => key.usage == Usage::Encapsulate,
        _ => false,
    }
}

/// Names a grant. It is not secret and confers nothing by itself.
#[derive(Serialize, Deserialize)]
pub(crate) struct GrantToken(String);

impl GrantToken {
    pub(crate) fn new(grant: &Grant) -> Self {
        Self(format!("{}_{}_{}", grant.key_id, grant.id, ids::hex("", 16)))
    }

    /// The key id and the grant id.
    pub(crate) fn ids(&self) -> Result<(&str, &str)> {
        match self.0.splitn(3, '_').collect::<Vec<_>>()[..] {
            [key, grant, nonce] if is_key_id(key) && grant.len() == 64 && nonce.len() == 16 => {
                Ok((key, grant))
            }
            _ => Err(Error::new("InvalidGrantTokenException", "The grant token is invalid.")),
        }
    }
}

impl Member for GrantToken {
    fn check(&self, _name: &str) -> Result<()> {
        self.ids().map(drop)
    }
}

#[derive(Serialize, Deserialize)]
#[serde(from = "Option<Vec<GrantToken>>")]
pub(crate) struct GrantTokens(pub(crate) Vec<GrantToken>);

impl From<Option<Vec<GrantToken>>> for GrantTokens {
    fn from(tokens: Option<Vec<GrantToken>>) -> Self {
        Self(tokens.unwrap_or_default())
    }
}

impl Member for GrantTokens {
    fn check(&self, name: &str) -> Result<()> {
        validate::length(name, self.0.len(), 0..=10)?;
        self.0.check(name)
    }

    fn is_hidden(&self) -> bool {
        true
    }
}
