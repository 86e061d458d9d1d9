//! Below feature level 3, quorums are decided as release 0.3 decides them, or the replicas would diverge.

use casemate_protocol::Error;
use casemate_protocol::identity::{HsmId, ObjectNumber};
use casemate_protocol::messages::MtlsChange;
use casemate_protocol::quorum::Service;

use super::{ADMIN, ALICE, Bench, NOW, SECOND_ADMIN, author, command};
use crate::commands::Change;
use crate::commands::members::MemberChange;
use crate::commands::quorum::QuorumChange;
use crate::state::quorum::tokens::Token;

#[test]
fn the_rules_against_vetoes_and_opened_keys_wait_for_level_3() {
    let quorum = |change| Change::Quorum(Box::new(change));
    for level in [2, 3] {
        let required = Err(Error::QuorumRequired);
        for (user, change, before, after) in [
            (
                ADMIN,
                quorum(QuorumChange::SetValue(Service::User, 3)),
                Err(Error::QuorumValueInvalid),
                required,
            ),
            (ADMIN, quorum(QuorumChange::DeleteTokens { all: true }), Ok(()), required),
            (ADMIN, Change::Mtls(MtlsChange::Enforce(false)), Ok(()), required),
            (
                ADMIN,
                Change::Member(MemberChange::Remove(HsmId::from_bytes([9; 10]))),
                Err(Error::HsmNotFound),
                required,
            ),
            (
                ALICE,
                quorum(QuorumChange::CloseKey(ObjectNumber(1))),
                Err(Error::FeatureLevel),
                Err(Error::KeyHandleInvalid),
            ),
        ] {
            let mut bench = Bench::new();
            let state = &mut bench.applier.state;
            (state.level, state.quorum.settings.user) = (level, 2);
            let expires = NOW.after_ms(1_000);
            let token =
                Token { service: Service::User, key: ObjectNumber(0), expires, used: false };
            state.quorum.tokens.issue((SECOND_ADMIN, [0; 32]), token, NOW).unwrap();
            let entry = bench.seal(&command(Some(author(user)), change));
            assert_eq!(bench.apply(&entry), if level == 2 { before } else { after });
        }
    }
}
