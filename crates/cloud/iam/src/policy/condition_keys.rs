//! The `aws:`, `kms:` and `sts:` condition keys that a request can have, in lower case and without
//! their prefixes. Policy warnings and access reviews use the lists to recognize keys that are
//! never set.

use super::evaluation::selects_by_name;

const AWS: &str = "calledvia calledviafirst calledvialast currenttime epochtime federatedprovider \
    multifactorauthage multifactorauthpresent principalaccount principalarn \
    principalisawsservice principaltype referer requestedregion resourceaccount \
    securetransport sourceidentity sourceip tagkeys tokenissuetime useragent \
    userid username viaawsservice";
const KMS: &str = "bypasspolicylockoutsafetycheck calleraccount customermasterkeyspec \
    customermasterkeyusage datakeypairspec encapsulationalgorithm \
    encryptionalgorithm encryptioncontextkeys expirationmodel \
    grantconstraintsourcearn grantconstrainttype granteeprincipal \
    granteeserviceprincipal grantisforawsresource grantoperations \
    keyagreementalgorithm keyorigin keyspec keyusage macalgorithm messagetype \
    multiregion multiregionkeytype policyname primaryregion reencryptonsamekey \
    replicaregion requestalias resourcealiases retiringprincipal \
    retiringserviceprincipal rotationperiodindays \
    schedulekeydeletionpendingwindowindays signingalgorithm \
    trailingdayswithoutkeyusage validto viaservice wrappingalgorithm \
    wrappingkeyspec";
const STS: &str = "externalid roleauthorizedbyidp rolesessionname sourceidentity \
    transitivetagkeys";

/// Whether no request can have the condition key `key`: it has no prefix, or it has one of the
/// three prefixes above but is not a known key. Keys with other prefixes are assumed to exist.
pub(crate) fn is_never_set(key: &str) -> bool {
    let (known, name) = match key.split_once(':') {
        Some(("aws", name)) => (AWS, name),
        Some(("kms", name)) => (KMS, name),
        Some(("sts", name)) => (STS, name),
        other => return other.is_none(),
    };
    !selects_by_name(key) && !known.split(' ').any(|it| it == name)
}
