//! Tests that every member of IAM's stored records is listed here, and that no released member is
//! removed. During an upgrade, front ends of two releases read and rewrite the same records.

use casemate_database::Members;

use crate::federation::Provider;
use crate::instance_profiles::InstanceProfile;
use crate::quotas::Override;
use crate::records::{AccessKey, Account, Entity};
use crate::revocation::Cutoff;
use crate::stored_bytes::StoredBytes;
use crate::uses::LastUse;

const RELEASED: &str = "\
access_keys.session.mfa: authenticated
access_keys.session.source: access_key_id owner steps holder
access_keys.session: name token_sha256 issued expires policy policy_arns policy_ids tags transitive_tags source_identity web_identity_keys mfa source suspensions
access_keys: id account owner secret active deactivations created session via_service
account_bytes: account bytes charges
account_quotas: account quota value
accounts.state.Closed: delete_at
accounts: id name created state suspensions resumed
iam_cutoffs: id time
iam_entities.versions.by_id: document created
iam_entities.versions: by_id default issued
iam_entities: kind account name path unique_id created description tags inline attached boundary groups trust_policy trusted_ids max_session_seconds versions linked_service
iam_instance_profiles: account name path unique_id created tags role
iam_last_uses: id account time service region
iam_oidc_providers: account name client_ids thumbprints tags created
";

#[test]
fn every_member_is_listed_and_none_is_removed() {
    Members::default()
        .and::<Account>()
        .and::<Entity>()
        .and::<AccessKey>()
        .and::<Provider>()
        .and::<InstanceProfile>()
        .and::<Override>()
        .and::<StoredBytes>()
        .and::<Cutoff>()
        .and::<LastUse>()
        .assert_released(RELEASED);
}
