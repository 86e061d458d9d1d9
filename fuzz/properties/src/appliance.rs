//! The provider's configuration of an appliance.

use casemate_appliance::Configuration;

const PLAIN: &str = "network.address = '192.0.2.1/24'
provider = { ca = '-----BEGIN ', certificate = '-----BEGIN ', key = '-----BEGIN ' }";

/// Whatever is accepted changes only addresses and Raft's timeouts in the daemon's configuration.
pub fn appliance(input: &[u8]) {
    match Configuration::parse(input) {
        Ok(accepted) => {
            let plain = Configuration::parse(PLAIN.as_bytes()).unwrap();
            assert_eq!(fixed_settings(&accepted), fixed_settings(&plain));
        }
        Err(error) => assert!(!error.to_string().contains(char::is_control)),
    }
}

fn fixed_settings(configuration: &Configuration) -> Vec<String> {
    let is_variable = |line: &str| match line.split_once(" = ") {
        Some(("listen" | "peer_listen", value)) => {
            value.trim_matches('"').parse::<std::net::SocketAddr>().is_ok()
        }
        Some((key, value)) => key.ends_with("_ms") && value.parse::<u16>().is_ok(),
        None => false,
    };
    configuration
        .hsmd_toml()
        .lines()
        .filter(|line| !is_variable(line))
        .map(Into::into)
        .collect()
}
