//! Lists, members and disks of the previous release.

use std::process::Command;

use casemate_tests::{Build, program};

use super::{Running, create};
use crate::daemon::custody::site::{CUSTOMER, Site};

#[test]
#[ignore = "a slow test, which `make test-all` runs"]
fn its_list_admits_a_new_member_and_its_disks_still_open() {
    let site = Site::new();
    let [first, old, new] = [1, 2, 3].map(|number| site.idle_machine(number, 1));
    site.sign_list(1, &[&first, &old, &new]);
    let sign = format!("cluster accept-list sign list.toml --output list-1.pem {CUSTOMER}");
    let mut previous = Command::new(program(Build::Previous, "casemate"));
    assert!(
        previous
            .args(sign.split(' '))
            .current_dir(site.path(""))
            .output()
            .unwrap()
            .status
            .success()
    );
    let (founder, join) = create(&site, &first, |it| Running::on_tpm(Build::Previous, &first, it));
    let _new = Running::on_tpm(Build::Plain, &new, &join);
    site.user(&new);
    // The new release admits the previous one too.
    let through_new = join.replace(&first.address(2224), &new.address(2224));
    let joined = Running::on_tpm(Build::Previous, &old, &through_new);
    site.user(&old);

    drop((founder, joined));
    let upgraded = [&first, &old].map(|machine| Running::on_tpm(Build::Plain, machine, ""));
    for machine in [&first, &old, &new] {
        site.user(machine);
        assert!(!machine.log().contains("the sealing key does not depend"));
    }

    // The files have kept their form.
    drop(upgraded);
    let _downgraded = [&first, &old].map(|machine| Running::on_tpm(Build::Previous, machine, ""));
    site.user(&first);
}
