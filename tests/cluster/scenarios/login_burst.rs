//! Many processes log in at once, as the workers of a forking server do.

mod slow {
    use casemate_tests::{Build, Cluster, PASSWORD_ROUNDS, USER_PASSWORD};

    #[test]
    #[ignore = "a slow test, which `make test-all` runs"]
    fn two_hundred_processes_log_in_within_the_default_deadline() {
        let mut cluster = Cluster::empty(Build::Plain).unwrap();
        cluster.unset_environment(PASSWORD_ROUNDS.0);
        cluster.up(&["--hsms", "3"]).unwrap();
        cluster.become_user("crypto-user", &format!("app:{USER_PASSWORD}"));
        std::thread::scope(|scope| {
            for _ in 0..200 {
                scope.spawn(|| cluster.casemate(&["key", "list"]).unwrap());
            }
        });
    }
}
