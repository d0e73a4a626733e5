//! Refuses labels that restrict a task, in a place where nothing would apply them.

use super::{
    BLOBSTORE, Group, KEYVALUE, LOOPBACK, Labels, MAX_INSTANCES, QUEUE, REQUEST_TIMEOUT, SQLITE,
    group, parse, refused,
};
use crate::error::Result;
use crate::shim::Kind;

const WASM_PREFIX: &str = "wsw.wasm.";
/// Labels of guests that only give them something. Without an effect they leave nothing open.
const GRANTS: [&str; 4] = [LOOPBACK, KEYVALUE, SQLITE, BLOBSTORE];
/// Limits of the requests that the shim hands to an HTTP component.
const OF_REQUESTS: [&str; 3] = [MAX_INSTANCES, QUEUE, REQUEST_TIMEOUT];

/// Checks the labels of a Linux container.
pub fn check_for_container(labels: &Labels) -> Result<()> {
    parse(labels)?;
    let restricts =
        |name: &&String| name.starts_with(WASM_PREFIX) && !GRANTS.contains(&name.as_str());
    labels.keys().find(restricts).map_or(Ok(()), |name| {
        let why = "it applies to WebAssembly programs only, and the image is a Linux container; remove the label";
        Err(refused(name, why))
    })
}

/// Checks the labels of a WebAssembly program.
pub fn check_for_guest(labels: &Labels, kind: Kind) -> Result<()> {
    parse(labels)?;
    let found = OF_REQUESTS
        .into_iter()
        .find(|name| labels.contains_key(*name));
    found.filter(|_| kind != Kind::Http).map_or(Ok(()), |name| {
        let why =
            "it applies to HTTP components only, and this program is a command; remove the label";
        Err(refused(name, why))
    })
}

/// Refuses the labels of containers on a service, except for those that it has already.
pub fn check_for_service(labels: &Labels, current: Option<&Labels>) -> Result<()> {
    let is_misplaced = |(name, value): &(&String, &String)| {
        matches!(group(name), Some(Group::Host | Group::Task | Group::Wasm))
            && current.and_then(|it| it.get(*name)) != Some(value)
    };
    labels
        .iter()
        .find(is_misplaced)
        .map_or(Ok(()), |(name, _)| {
            let why = "set it on the containers (--container-label, labels), not on the service";
            Err(refused(name, why))
        })
}

#[cfg(test)]
mod tests {
    use super::super::{ALLOW_OUTBOUND, CRON, GROUP, NETWORK_MODE, TRUSTED_PROXIES};
    use super::*;

    fn only(name: &str, value: &str) -> Labels {
        Labels::from([(name.into(), value.into())])
    }

    #[test]
    fn a_restriction_needs_a_task_that_obeys_it() {
        for (name, value, is_for_commands) in [
            (ALLOW_OUTBOUND, "", true),
            (TRUSTED_PROXIES, "10.0.0.1", true),
            (GROUP, "own", true),
            (QUEUE, "1", false),
            (REQUEST_TIMEOUT, "1s", false),
        ] {
            let labels = only(name, value);
            assert!(
                check_for_container(&labels)
                    .unwrap_err()
                    .message
                    .contains(name)
            );
            assert_eq!(check_for_guest(&labels, Kind::Http), Ok(()));
            assert_eq!(
                check_for_guest(&labels, Kind::Command).is_ok(),
                is_for_commands
            );
        }
        assert_eq!(check_for_container(&only(LOOPBACK, "true")), Ok(()));
    }

    #[test]
    fn a_service_gets_no_new_label_of_containers() {
        for name in [ALLOW_OUTBOUND, NETWORK_MODE] {
            let labels = only(name, "none");
            assert!(
                check_for_service(&labels, None)
                    .unwrap_err()
                    .message
                    .contains(name)
            );
            assert_eq!(check_for_service(&labels, Some(&labels)), Ok(()));
        }
        assert_eq!(check_for_service(&only(CRON, "@daily"), None), Ok(()));
    }
}
