//! Number of replicas in force, which differs from the specification's while a service follows its
//! load or was scaled by hand.
//!
//! Owns: the stored decisions and the rule that combines them with the specification.
//! Invariants: the service itself and its version stay as its user wrote them; a decision by load
//! never replaces one by hand; a decision counts only while the service has a scaling rule.

use super::{ChangeSet, Store};
use std::borrow::Cow;
use std::sync::Arc;
use wsw_api::automation::{Automation, Scale, ScaleRule};
use wsw_api::feature::Feature;
use wsw_api::id::ServiceId;
use wsw_api::object::Service;
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::{PublishMode, ServiceMode, ServiceSpec};

/// Beginning of the reason of a service that sleeps again because none of its tasks became ready.
pub(crate) const NOT_READY: &str = "no task became ready";

impl Store {
    /// Decisions of all services that have one.
    pub(crate) fn scales(&self) -> impl Iterator<Item = (&ServiceId, &Arc<Scale>)> + '_ {
        self.scales.iter()
    }

    /// Number of replicas that a replicated service should have now; zero for other modes.
    pub fn replicas(&self, service: &Service) -> u64 {
        let ServiceMode::Replicated { replicas } = service.spec.mode else {
            return 0;
        };
        if is_stopped(&service.spec.annotations.labels) {
            return 0;
        }
        let Some(rule) = self.scale_rule(service) else {
            return replicas;
        };
        match self.scale(&service.id) {
            Some(scale) if scale.is_manual => scale.replicas,
            Some(scale) => clamp(&rule, scale.replicas),
            None => clamp(&rule, replicas),
        }
    }

    /// Decision that replaces the specification's number of replicas; it may belong to a rule that
    /// the service no longer has ([`Store::replicas`] ignores it then).
    pub fn scale(&self, service: &ServiceId) -> Option<&Arc<Scale>> {
        self.scales.get(service)
    }

    /// True if the service has no replicas until a request arrives. A service that was scaled to
    /// zero by hand does not sleep.
    pub fn is_asleep(&self, service: &Service) -> bool {
        let is_manual = self.scale(&service.id).is_some_and(|scale| scale.is_manual);
        let has_rule = self.scale_rule(service).is_some();
        !is_manual && has_rule && self.can_wake(service) && self.replicas(service) == 0
    }

    /// Reason for which a service sleeps although a request has woken it: none of its tasks became
    /// ready.
    pub fn wake_failure(&self, service: &Service) -> Option<&str> {
        let scale = self.scale(&service.id)?;
        let has_failed = scale.reason.starts_with(NOT_READY);
        (has_failed && self.is_asleep(service)).then_some(&*scale.reason)
    }

    /// True if requests reach the service through a published port, a VIP or a route, where nodes hold them
    /// until a replica runs.
    pub(crate) fn can_wake(&self, service: &Service) -> bool {
        let mut ports = service.ports.iter();
        !service.vips.is_empty()
            || ports.any(|port| port.mode == PublishMode::Ingress)
            || self.is_routed(&service.spec)
    }

    /// Returns what the labels of a service automate. Only a service that is not the stored one, such as
    /// that of a write, is parsed.
    pub(crate) fn automation(&self, service: &Service) -> Cow<'_, Automation> {
        let stored = self.services.get(&service.id);
        if !stored.is_some_and(|stored| std::ptr::eq(&**stored, service)) {
            return Cow::Owned(Automation::of_stored(&service.spec.annotations.labels));
        }
        let indexed = self.automations.get(&service.id);
        indexed.map_or(Cow::Owned(Automation::NONE), |own| Cow::Borrowed(&**own))
    }

    /// Scaling rule of a replicated service; none before every manager knows such rules.
    pub fn scale_rule(&self, service: &Service) -> Option<ScaleRule> {
        let rule = self.automation(service).scale;
        rule.filter(|_| self.can_scale(&service.spec))
    }

    pub(crate) fn can_scale(&self, spec: &ServiceSpec) -> bool {
        matches!(spec.mode, ServiceMode::Replicated { .. })
            && self.knows(Feature::Scaling)
            && !is_stopped(&spec.annotations.labels)
    }

    pub(super) fn set_scale(
        &mut self,
        service: &ServiceId,
        scale: Option<&Scale>,
        touched: &mut ChangeSet,
    ) {
        if !self.services.contains_key(service) {
            return;
        }
        let old = self.scales.get(service).cloned();
        let is_taken =
            |scale: &Scale| !scale.is_manual && old.as_ref().is_some_and(|old| old.is_manual);
        match scale {
            Some(scale) if is_taken(scale) => return,
            Some(scale) => drop(self.scales.insert(*service, Arc::new(scale.clone()))),
            None => drop(self.scales.remove(service)),
        }
        if self.scales.get(service) != old.as_ref() {
            touched.services.insert(*service);
            touched.endpoints.insert(*service);
        }
    }
}

pub(crate) fn clamp(rule: &ScaleRule, replicas: u64) -> u64 {
    replicas.min(rule.max.into()).max(rule.min.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::scale::{follow_load, scale};
    use crate::fixture::{World, attachments, spec};
    use wsw_api::control::Write;
    use wsw_api::entry::Change;
    use wsw_api::spec::EndpointMode;
    use wsw_api::time::Time;

    fn web(world: &mut World) -> ServiceId {
        let mut spec = spec("web", 1);
        follow_load(&mut spec, 2, 9, "rate=10");
        world.create(spec)
    }

    fn set(world: &mut World, service: ServiceId, scale: Scale) -> u64 {
        let scale = Some(scale);
        world.apply(vec![Change::SetScale { service, scale }]);
        let service = world.store.service(&service).unwrap();
        world.store.replicas(service)
    }

    #[test]
    fn number_in_force_respects_the_rule() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        let service = world.store.service(&id).unwrap().clone();
        assert_eq!(world.store.replicas(&service), 2, "the minimum");
        assert_eq!(set(&mut world, id, scale(5, Time(1))), 5);
        assert_eq!(set(&mut world, id, scale(50, Time(2))), 9);
        let manual = Scale {
            is_manual: true,
            ..scale(12, Time(3))
        };
        assert_eq!(set(&mut world, id, manual), 12);
        let late = set(&mut world, id, scale(3, Time(4)));
        assert_eq!(late, 12, "a number by hand stays");
        let after = world.store.service(&id).unwrap();
        assert_eq!(after.meta, service.meta, "clients see no new version");
        world.update(id, |spec| spec.annotations.labels.clear());
        let service = world.store.service(&id).unwrap();
        assert_eq!(world.store.replicas(service), 1, "no rule any more");
    }

    #[test]
    fn services_sleep_behind_a_virtual_ip() {
        let mut world = World::latest(1);
        let front = world.create_network("front", &[]);
        for (name, mode, is_asleep) in [
            ("api", EndpointMode::Vip, true),
            ("peers", EndpointMode::DnsRoundRobin, false),
        ] {
            let mut wanted = spec(name, 0);
            follow_load(&mut wanted, 0, 3, "inflight=20");
            wanted.task.networks = attachments(&[front]);
            wanted.endpoint.mode = mode;
            let id = world.create(wanted);
            world.settle();
            let service = world.store.service(&id).unwrap();
            assert_eq!(world.store.replicas(service), 0);
            assert_eq!(world.store.is_asleep(service), is_asleep, "{name}");
        }
    }

    #[test]
    fn snapshots_keep_decisions_until_the_service_is_removed() {
        let mut world = World::latest(1);
        let id = web(&mut world);
        world.settle();
        let old = rmp_serde::to_vec(&world.store.to_snapshot()).unwrap();
        set(&mut world, id, scale(5, Time(1)));
        let bytes = rmp_serde::to_vec(&world.store.to_snapshot()).unwrap();
        assert_ne!(old.first(), bytes.first(), "a longer array");
        let read = crate::fixture::stored(&world.store);
        let copy = Store::from_snapshot(read).unwrap();
        assert_eq!(copy.scale(&id), world.store.scale(&id));
        world.write(Write::RemoveService { id }).unwrap();
        world.settle();
        assert!(world.store.scales.is_empty());
        let again = rmp_serde::to_vec(&world.store.to_snapshot()).unwrap();
        assert_eq!(
            old.first(),
            again.first(),
            "the form that all managers read"
        );
    }
}
