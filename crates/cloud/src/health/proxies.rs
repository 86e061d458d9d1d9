//! XKS proxies that fail this front end's calls.

use super::finding::{Findings, Severity};
use super::observation::Observation;

pub(super) fn judge(seen: &Observation, found: &mut Findings) {
    for (proxy, cause) in &seen.failing_proxies {
        let action = "Have its owner repair it, or remove it from `addresses` in `xks_endpoints`. \
                      Calls go to the endpoint's other addresses, if it has any.";
        found.add(Severity::Warning, format!("The XKS proxy {proxy} fails."), Some(cause), action);
    }
}
