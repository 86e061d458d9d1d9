//! The settings with which a cluster that is older than a rule of FIPS mode adopts it.

use casemate_protocol::messages::{Answer, Ask, ChangeSettings, Empty};
use casemate_protocol::{Error, Role};

use crate::Settings;
use crate::state::State;
use crate::tests::one_hsm::{Hsm, expect_error};

/// A setting's option, its feature level, the change that turns it on, and its place in the state.
type Switch = (&'static str, u32, ChangeSettings, fn(&mut State) -> &mut bool);

fn switches() -> [Switch; 2] {
    let digests = ChangeSettings { approved_digests_only: Some(true), ..ChangeSettings::default() };
    let list = ChangeSettings { fips_allow_list: Some(true), ..ChangeSettings::default() };
    [
        ("--approved-digests-only", 6, digests, |state| &mut state.approved_digests_only),
        ("--fips-allow-list", 7, list, |state| &mut state.fips_allow_list),
    ]
}

fn ask(hsm: &mut Hsm, ask: Ask) -> Answer {
    hsm.log_in("admin", Role::Admin).ask(hsm, ask)
}

fn warning(hsm: &mut Hsm, option: &str) -> Option<String> {
    let Answer::Status(status) = ask(hsm, Ask::Status(Empty {})) else { panic!() };
    status.warnings.into_iter().find(|warning| warning.contains(option))
}

#[test]
fn an_existing_cluster_warns_until_its_admin_switches() {
    for (option, level, change, is_on) in switches() {
        let settings = Settings { fips_mode: true, password_rounds: 10, ..Settings::default() };
        let mut hsm = Hsm::active_with(settings);
        assert!(*is_on(&mut hsm.applier.state), "{option}");
        assert_eq!(warning(&mut hsm, option), None);
        *is_on(&mut hsm.applier.state) = false;
        hsm.applier.state.level = level - 1;
        hsm.applier.publish();
        assert!(warning(&mut hsm, option).unwrap().contains("raise the feature level"));
        expect_error(ask(&mut hsm, Ask::ChangeSettings(change.clone())), Error::FeatureLevel);
        hsm.applier.state.level = level;
        hsm.applier.publish();
        let text = warning(&mut hsm, option).unwrap();
        // Clients take a warning that begins otherwise for bad health.
        assert!(text.starts_with("FIPS mode, but") && !text.contains("raise the feature level"));
        let answer = ask(&mut hsm, Ask::ChangeSettings(change));
        assert!(
            matches!(answer, Answer::Settings(it) if it.approved_digests_only && it.fips_allow_list)
        );
        assert_eq!(warning(&mut hsm, option), None);
        assert!(*is_on(&mut hsm.restart(true).applier.state), "{option}");
    }
}

#[test]
fn the_settings_need_fips_mode() {
    let mut hsm = Hsm::active();
    for (option, _, change, _) in switches() {
        expect_error(ask(&mut hsm, Ask::ChangeSettings(change)), Error::SettingInvalid);
        assert_eq!(warning(&mut hsm, option), None);
    }
}
