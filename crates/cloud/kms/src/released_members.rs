//! Tests that no stored record type gains or loses a field unnoticed. During an upgrade, front ends
//! of two releases rewrite the same records.

use casemate_database::Members;

use crate::inventory::remarks::Remarked;
use crate::model::deadline::RefusedCall;
use crate::model::external::ExternalStore;
use crate::model::grant::Grant;
use crate::model::key::Key;
use crate::model::records::{Alias, Disposal, KeyCount, LastUse, Store};
use crate::object_counts::ObjectCount;

const RELEASED: &str = "\
kms_aliases: name account region key_id created updated
kms_disposals: id location due started expires
kms_external_stores.proxy: endpoint path access_key_id secret
kms_external_stores: id account region name created state error_code proxy
kms_grants.terms.Constraints: EncryptionContextEquals EncryptionContextSubset SourceArn
kms_grants.terms: Name IssuingAccount GranteePrincipal GranteeServicePrincipal RetiringPrincipal RetiringServicePrincipal Operations Constraints
kms_grants: id region key_id key_arn created terms principal_ids
kms_key_counts: owner keys
kms_keys.deletion: window_days at
kms_keys.imports.wrapping_key: location id reference
kms_keys.imports: wrapping_key algorithm valid_to
kms_keys.materials.object: location id reference
kms_keys.materials: id object public_key description valid_to rotated
kms_keys.pending_material.object: location id reference
kms_keys.pending_material: id object public_key description valid_to rotated
kms_keys.regions: primary replicas
kms_keys.rotation: period_days next
kms_keys: id account region spec usage origin aws_managed store created description policy principal_ids tags aliases enabled deletion rotation regions materials pending_material imports timer
kms_last_uses: key operation time request_id
kms_object_counts: account objects changes
kms_refused_calls: key deletion operation caller time
kms_remarks: location material remark
kms_stores: id account region name created cluster_id lineage trust_anchor state error_code password next_password
";

#[test]
fn every_member_is_listed_and_none_is_removed() {
    Members::default()
        .and::<Key>()
        .and::<Alias>()
        .and::<Grant>()
        .and::<Store>()
        .and::<ExternalStore>()
        .and::<Disposal>()
        .and::<KeyCount>()
        .and::<ObjectCount>()
        .and::<LastUse>()
        .and::<RefusedCall>()
        .and::<Remarked>()
        .assert_released(RELEASED);
}
