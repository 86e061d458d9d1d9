//! The `approved_digests_only` setting in a cluster that is older than it.

use casemate_protocol::messages::{Answer, Ask, ChangeSettings, Empty};
use casemate_protocol::{Error, Role};

use super::one_hsm::{Hsm, expect_error};
use crate::Settings;

fn ask(hsm: &mut Hsm, ask: Ask) -> Answer {
    hsm.log_in("admin", Role::Admin).ask(hsm, ask)
}

fn switch_on(hsm: &mut Hsm) -> Answer {
    let change = ChangeSettings { approved_digests_only: Some(true), ..ChangeSettings::default() };
    ask(hsm, Ask::ChangeSettings(change))
}

fn warning(hsm: &mut Hsm) -> Option<String> {
    let Answer::Status(status) = ask(hsm, Ask::Status(Empty {})) else { panic!() };
    status.warnings.into_iter().find(|warning| warning.contains("SHA-1"))
}

#[test]
fn an_existing_cluster_warns_until_its_admin_switches() {
    let mut hsm =
        Hsm::active_with(Settings { fips_mode: true, password_rounds: 10, ..Settings::default() });
    assert_eq!(warning(&mut hsm), None);
    (hsm.applier.state.level, hsm.applier.state.approved_digests_only) = (5, false);
    hsm.applier.publish();
    assert!(warning(&mut hsm).unwrap().contains("raise the feature level"));
    expect_error(switch_on(&mut hsm), Error::FeatureLevel);
    hsm.applier.state.level = 6;
    hsm.applier.publish();
    assert!(!warning(&mut hsm).unwrap().contains("raise the feature level"));
    assert!(matches!(switch_on(&mut hsm), Answer::Settings(it) if it.approved_digests_only));
    assert_eq!(warning(&mut hsm), None);
    assert!(hsm.restart(true).applier.state.approved_digests_only);
}

#[test]
fn the_setting_needs_fips_mode() {
    let mut hsm = Hsm::active();
    expect_error(switch_on(&mut hsm), Error::SettingInvalid);
    assert_eq!(warning(&mut hsm), None);
}
