//! Who changes the `public_objects` setting. Below feature level 4 nobody does, or the replicas of release 0.4 would
//! diverge.

use casemate_crypto::{ec, hybrid};
use casemate_protocol::identity::Incarnation;
use casemate_protocol::messages::provider::{Bind, Change};
use casemate_protocol::messages::{Answer, Ask, ChangeSettings};
use casemate_protocol::{Error, Role};

use super::one_hsm::{Hsm, expect_error};
use crate::commands::provider;
use crate::state::settings::Settings;

fn closed() -> Settings {
    Settings { password_rounds: 10, ..Settings::default() }
}

#[test]
fn an_admin_changes_the_setting_from_level_4() {
    let set = |on| {
        Ask::ChangeSettings(ChangeSettings {
            public_objects: Some(on),
            ..ChangeSettings::default()
        })
    };
    let mut hsm = Hsm::active_with(closed());
    expect_error(hsm.log_in("app", Role::CryptoUser).ask(&mut hsm, set(true)), Error::RoleRefused);
    let mut admin = hsm.log_in("admin", Role::Admin);
    for on in [true, false] {
        let Answer::Settings(settings) = admin.ask(&mut hsm, set(on)) else { panic!() };
        assert_eq!(
            [settings.public_objects, hsm.restart(true).applier.state.public_objects()],
            [on; 2]
        );
    }
    hsm.applier.state.level = 3;
    hsm.applier.publish();
    expect_error(admin.ask(&mut hsm, set(true)), Error::FeatureLevel);
}

#[test]
fn a_new_customers_cluster_starts_with_it() {
    let key = ec::PrivateKey::generate(ec::Curve::P256).unwrap();
    let authority = key.public_key().unwrap().to_spki().unwrap();
    let escrow_key = hybrid::PrivateKey::generate().unwrap().public_key().to_vec();
    let binding = Bind { authority, escrow_key, managed: true, service: false };
    for (level, service, expected) in [(4, false, true), (4, true, false), (3, false, false)] {
        let mut state = Hsm::with(closed()).applier.state;
        state.level = level;
        let bind = Change::Bind(Bind { service, ..binding.clone() });
        assert!(provider::apply(&mut state, bind, Incarnation::from_bytes([9; 16])).is_ok());
        assert_eq!(state.public_objects(), expected);
    }
}
