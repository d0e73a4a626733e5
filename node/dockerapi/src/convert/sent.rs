//! Optional parts of a service's spec whose presence has no effect: empty objects, and values that
//! equal the default.
//!
//! Tools such as Terraform compare what they have sent with what comes back, and Docker returns
//! these parts only if they were sent.
//! Invariant: the numbers of the parts are stored in `ServiceSpec::sent` and never change.

use wsw_api::spec;
use wsw_engine_types::service::{ServiceSpec, UpdateConfig};
use wsw_engine_types::task::{RestartPolicy, SeLinux};

#[derive(Clone, Copy)]
enum Part {
    Dns = 0,
    Privileges = 1,
    SeLinux = 2,
    SeLinuxDisabled = 3,
    Seccomp = 4,
    AppArmor = 5,
    Resources = 6,
    Limits = 7,
    UnlimitedPids = 8,
    Reservations = 9,
    Restart = 10,
    RestartDelay = 11,
    RestartWindow = 12,
    Placement = 13,
    UpdateMonitor = 14,
    RollbackMonitor = 15,
    Endpoint = 16,
}

/// Returns the parts that a spec has.
pub fn read(spec: &ServiceSpec) -> Option<u32> {
    let task = spec.task.as_ref()?;
    let container = task.container.as_ref()?;
    let privileges = container.privileges.as_ref();
    let selinux = privileges.and_then(|it| it.selinux.as_ref());
    let (resources, restart) = (task.resources.as_ref(), task.restart.as_ref());
    let limits = resources.and_then(|it| it.limits.as_ref());
    let monitors =
        |config: &Option<UpdateConfig>| config.as_ref().is_some_and(|it| it.monitor > Some(0));
    let parts = [
        (Part::Dns, container.dns.is_some()),
        (Part::Privileges, privileges.is_some()),
        (Part::SeLinux, selinux.is_some()),
        (
            Part::SeLinuxDisabled,
            selinux.is_some_and(|it| it.disable == Some(true)),
        ),
        (
            Part::Seccomp,
            privileges.is_some_and(|it| it.seccomp.is_some()),
        ),
        (
            Part::AppArmor,
            privileges.is_some_and(|it| it.apparmor.is_some()),
        ),
        (Part::Resources, resources.is_some()),
        (Part::Limits, limits.is_some()),
        (
            Part::UnlimitedPids,
            limits.is_some_and(|it| it.pids == Some(-1)),
        ),
        (
            Part::Reservations,
            resources.is_some_and(|it| it.reservations.is_some()),
        ),
        (Part::Restart, restart.is_some()),
        (
            Part::RestartDelay,
            restart.is_some_and(|it| it.delay.is_some()),
        ),
        (
            Part::RestartWindow,
            restart.is_some_and(|it| it.window.is_some()),
        ),
        (Part::Placement, task.placement.is_some()),
        (Part::UpdateMonitor, monitors(&spec.update)),
        (Part::RollbackMonitor, monitors(&spec.rollback)),
        (Part::Endpoint, spec.endpoint.is_some()),
    ];
    Some(
        parts
            .iter()
            .map(|(part, has)| u32::from(*has) << *part as u32)
            .sum(),
    )
}

/// Gives `out` the parts that were sent and, with `defaults`, those that Docker inserts. Does nothing
/// to a spec that an earlier version has stored.
pub fn restore(spec: &spec::ServiceSpec, defaults: bool, out: &mut ServiceSpec) -> Option<()> {
    let sent = spec.sent?;
    let has = |part: Part| sent & (1 << part as u32) != 0;
    let omits = |part: Part| !defaults && !has(part);
    out.endpoint.take_if(|_| !has(Part::Endpoint));
    for (config, part) in [
        (&mut out.update, Part::UpdateMonitor),
        (&mut out.rollback, Part::RollbackMonitor),
    ] {
        if let Some(config) = config {
            config.monitor.take_if(|_| omits(part));
        }
    }
    let task = out.task.as_mut()?;
    // The daemon adds the platforms of the image.
    task.placement
        .take_if(|it| omits(Part::Placement) && it.platforms.is_none());
    let resources = task.resources.as_mut()?;
    if has(Part::UnlimitedPids) {
        resources.limits.as_mut()?.pids = Some(-1);
    }
    resources.limits.take_if(|_| !has(Part::Limits));
    resources.reservations.take_if(|_| !has(Part::Reservations));
    task.resources.take_if(|_| omits(Part::Resources));
    if has(Part::Restart) {
        let full = super::task_spec::write_restart(&spec.task.restart);
        task.restart = Some(RestartPolicy {
            delay: full.delay.filter(|_| !omits(Part::RestartDelay)),
            window: full.window.or(has(Part::RestartWindow).then_some(0)),
            ..full
        });
    }
    let container = task.container.as_mut()?;
    container.dns.take_if(|_| omits(Part::Dns));
    if has(Part::Privileges) {
        let privileges = container.privileges.get_or_insert_default();
        privileges.no_new_privileges.get_or_insert(false);
        privileges.selinux = has(Part::SeLinux).then(|| SeLinux {
            disable: Some(has(Part::SeLinuxDisabled)),
            user: Some(String::new()),
            role: Some(String::new()),
            kind: Some(String::new()),
            level: Some(String::new()),
        });
        if has(Part::Seccomp) {
            let seccomp = privileges.seccomp.get_or_insert_default();
            seccomp.mode.get_or_insert_with(|| "default".into());
        }
        if has(Part::AppArmor) {
            let apparmor = privileges.apparmor.get_or_insert_default();
            apparmor.mode.get_or_insert_with(|| "default".into());
        }
    }
    Some(())
}
