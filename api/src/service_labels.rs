//! Labels of services for addresses, placement and stopping: settings that Docker's API has no field
//! for, and whose change replaces no task.
//!
//! Invariant: earlier versions stored any value, so reading never fails. A port whose label cannot be
//! read is published on no address.

use crate::error::Result;
use crate::feature::Feature;
use crate::labels::{self, COMPOSE, Group, Labels, PLACEMENT, PUBLISH, REBALANCE, STOPPED, VIP};
use crate::shim::Ranges;
use crate::spec::{EndpointMode, PortConfig, PublishMode, ServiceSpec, TaskSpec};
use crate::subnet::Subnet;
use std::net::Ipv4Addr;

impl ServiceSpec {
    /// Returns the newest feature that its own labels need of managers.
    pub fn feature(&self) -> Option<Feature> {
        labels::feature(&self.annotations.labels, &[Group::Service])
    }
}

impl TaskSpec {
    /// Returns the newest feature that its options need of managers and of the tasks' nodes.
    pub fn feature(&self) -> Option<Feature> {
        let driver = self.log_driver.as_ref();
        let is_remote =
            driver.is_some_and(|driver| crate::log::REMOTE_DRIVERS.contains(&&*driver.name));
        (self
            .has_secret_passwords()
            .then_some(Feature::BoundCredentials))
        .or_else(|| self.container.feature())
        .or(is_remote.then_some(Feature::ServiceOptions))
    }
}

pub fn is_binpack(labels: &Labels) -> bool {
    labels.get(PLACEMENT).is_some_and(|it| it == "binpack")
}

pub fn fetches_late(labels: &Labels) -> bool {
    labels
        .get(labels::UPDATE_FETCH)
        .is_some_and(|it| it == "late")
}

pub fn is_compose(labels: &Labels) -> bool {
    labels::is_on(labels, COMPOSE)
}

pub fn is_stopped(labels: &Labels) -> bool {
    labels::is_on(labels, STOPPED)
}

pub fn vips(labels: &Labels) -> impl Iterator<Item = Ipv4Addr> {
    let given = labels.get(VIP).into_iter().flat_map(|it| it.split(','));
    given.filter_map(|address| address.trim().parse().ok())
}

/// Returns the ranges within which a port of the service is published; none for all addresses. A port
/// whose number the swarm chooses has the label of its target.
pub fn addresses(spec: &ServiceSpec, port: &PortConfig) -> Option<Vec<Subnet>> {
    let mut given = spec.endpoint.ports.iter();
    let is_named = port.published != 0
        && given.any(|it| (it.published, it.protocol) == (port.published, port.protocol));
    let number = if is_named {
        port.published
    } else {
        port.target
    };
    let value = spec.annotations.labels.get(&format!("{PUBLISH}{number}"))?;
    Some(Ranges::parse(value).unwrap_or_default().into_subnets())
}

/// Checks the labels against the rest of the spec.
pub fn check(spec: &ServiceSpec) -> Result<()> {
    let own = &spec.annotations.labels;
    labels::check(own, Group::Service)?;
    for (name, value) in own {
        let fault = match name.as_str() {
            PLACEMENT if spec.mode.is_global() => "a global service runs on every node".into(),
            PLACEMENT if is_binpack(own) && own.contains_key(REBALANCE) => {
                format!("the label {REBALANCE} would spread the tasks again")
            }
            STOPPED if spec.mode.is_job() => "a job cannot be stopped; remove it".into(),
            VIP if vips(own).count() != value.split(',').count() => {
                return Err(labels::invalid(name, value));
            }
            VIP if spec.endpoint.mode != EndpointMode::Vip => {
                "a service with the endpoint mode dnsrr has no virtual IP".into()
            }
            _ => match name
                .strip_prefix(PUBLISH)
                .map(|number| check_port(spec, number))
            {
                Some(Err(why)) => why,
                _ => continue,
            },
        };
        return Err(labels::refused(name, fault));
    }
    Ok(())
}

/// Refuses a label without its port: with a typing error, the port would be open on all addresses.
fn check_port(spec: &ServiceSpec, number: &str) -> Result<(), String> {
    let is_meant = |port: &&PortConfig| match port.published {
        0 => port.target.to_string() == number,
        published => published.to_string() == number,
    };
    let mut ports = spec.endpoint.ports.iter().filter(is_meant).peekable();
    if ports.peek().is_none() {
        return Err(format!("the service publishes no port {number}"));
    }
    if ports.any(|port| port.mode == PublishMode::Host) {
        return Err("a port in host mode cannot have an address; use the mode ingress".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Annotations, EndpointSpec, ServiceMode, TaskSpec};

    fn port(published: u16, target: u16) -> PortConfig {
        PortConfig {
            published,
            target,
            ..PortConfig::default()
        }
    }

    fn spec(name: &str, value: &str) -> ServiceSpec {
        ServiceSpec {
            annotations: Annotations {
                name: "web".into(),
                labels: [(name.into(), value.into())].into(),
            },
            task: TaskSpec::default(),
            mode: ServiceMode::Replicated { replicas: 1 },
            update: None,
            rollback: None,
            endpoint: EndpointSpec {
                ports: vec![port(8080, 80), port(0, 81)],
                ..EndpointSpec::default()
            },
            sent: None,
        }
    }

    #[test]
    fn a_port_has_the_label_of_its_number_or_target() {
        let loopback = Some(vec!["127.0.0.1/32".parse().unwrap()]);
        let named = spec("wsw.publish.8080", "127.0.0.1");
        assert_eq!(addresses(&named, &port(8080, 80)), loopback);
        assert_eq!(addresses(&named, &port(30_000, 81)), None);
        let chosen = spec("wsw.publish.81", "127.0.0.1");
        assert_eq!(addresses(&chosen, &port(30_000, 81)), loopback);
        let unreadable = spec("wsw.publish.8080", "localhost");
        assert_eq!(addresses(&unreadable, &port(8080, 80)), Some(Vec::new()));
    }

    #[test]
    fn bad_labels_are_refused_by_name() {
        for (name, value, why) in [
            ("wsw.publish.80", "127.0.0.1", "publishes no port 80"),
            ("wsw.publish.08080", "127.0.0.1", "publishes no port"),
            ("wsw.publish.8080", "", "is not valid"),
            (PLACEMENT, "random", "binpack or spread"),
            (STOPPED, "yes", "true or false"),
            (VIP, "10.0.0.1,::1", "IPv4"),
        ] {
            let error = check(&spec(name, value)).unwrap_err().message;
            assert!(error.contains(name) && error.contains(why), "{error}");
        }
        check(&spec("wsw.publish.8080", "10.0.0.0/8, ::1")).unwrap();
    }
}
