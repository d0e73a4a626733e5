//! Networks of a container that is about to start, and of a standalone one of an earlier daemon
//! process.
//!
//! Owns: the order in which a standalone container joins the default bridge and the node's own
//! networks. Tasks of services have their overlay networks and the default bridge, and so have
//! standalone containers in networks of the swarm; the node's own networks come on top there.
//! Invariant: a failed start leaves nothing that [`crate::oci::create`] does not remove.

use crate::executor::TaskRequest;
use crate::oci::Containers;
use crate::oci::bundle::Record;
use crate::process_spec::hostname;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::TaskSpec;
use wsw_api::standalone::{Endpoint, NetworkMode, Settings, Standalone, service_of};
use wsw_api::{NetworkId, TaskId};
use wsw_container_net::ContainerRecord;
use wsw_container_net::etc_files;
use wsw_container_net::overlay::Attachments;

/// moby's prefix of errors about a container's networks.
const SETTING_UP: &str = "failed to set up container networking";

/// Makes a container's network namespace with its interfaces. Returns the address for published
/// connections and the file of the namespace. Blocking.
pub(crate) fn attach(
    oci: &Containers,
    request: &TaskRequest,
    overlay: &Attachments,
    reaches_outside: bool,
) -> Result<(Option<Ipv4Addr>, PathBuf)> {
    let task = request.task;
    // Before the container's first connection. `info` reports a failure once it listens.
    let mut own = request.standalone.iter();
    let has_ports = !request.ports.is_empty() || own.any(|one| !one.settings.bindings().is_empty());
    if has_ports && let Err(error) = oci.ports.show_clients() {
        tracing::debug!(%task, error, "the container does not see the addresses of clients");
    }
    if request
        .spec
        .networks
        .iter()
        .any(|own| own.on_node.is_some())
    {
        return attach_to_lan(oci, request, overlay);
    }
    let container = request.standalone.as_deref();
    let has_endpoints = |settings: &Settings| {
        matches!(
            settings.network,
            NetworkMode::Bridge | NetworkMode::Named(_)
        )
    };
    let Some(container) = container.filter(|container| has_endpoints(&container.settings)) else {
        // Without a network (`--network none`) it has the loopback interface alone.
        let has_none = request.network_mode() == Some(&NetworkMode::None);
        let reaches_outside = reaches_outside && !has_none;
        return oci
            .network
            .attach(task, overlay, reaches_outside, &oci.router);
    };
    if !overlay.is_empty() {
        return attach_to_swarm(oci, request, container, overlay, reaches_outside);
    }
    let none = Attachments::default();
    let (_, path) = oci.network.attach(task, &none, false, &oci.router)?;
    let settings = &container.settings;
    let joined = ContainerRecord {
        is_standalone: true,
        ..described(request, container)
    };
    let bundle = oci.bundles.path(task);
    oci.local.begin(task, joined, bundle, path.clone());
    join(oci, task, settings).map_err(|error| prefixed(SETTING_UP, error))?;
    Ok((oci.local.published_address(task), path))
}

/// Connects the task of a service with macvlan networks. Their gateway gives it outbound access, unless
/// it needs the default bridge for published ports.
fn attach_to_lan(
    oci: &Containers,
    request: &TaskRequest,
    overlay: &Attachments,
) -> Result<(Option<Ipv4Addr>, PathBuf)> {
    let task = request.task;
    let mut specs = request.spec.networks.iter().flat_map(|own| &own.on_node);
    let lacks_way_out =
        specs.all(|spec| spec.internal) && !overlay.is_empty() && !overlay.is_internal();
    let has_bridge = lacks_way_out || !request.ports.is_empty();
    let attached = oci.network.attach(task, overlay, has_bridge, &oci.router)?;
    let joined = ContainerRecord {
        name: request.fields().task_name(),
        hostname: hostname(request),
        dns: request.spec.container.confinement.dns.clone(),
        is_standalone: !has_bridge,
        has_overlay: !overlay.is_empty(),
        ..ContainerRecord::default()
    };
    oci.local
        .begin(task, joined, oci.bundles.path(task), attached.1.clone());
    for own in &request.spec.networks {
        let Some(spec) = &own.on_node else { continue };
        let mut endpoint = Endpoint {
            aliases: own.aliases.clone(),
            options: own.options.clone(),
            ..Endpoint::on(&spec.annotations.name)
        };
        endpoint.aliases.push(request.service_name.clone());
        endpoint
            .check()
            .map_err(|error| Error::Invalid(error.message))?;
        oci.local.connect_task(task, own.network, spec, &endpoint)?;
    }
    Ok(attached)
}

fn described(request: &TaskRequest, container: &Standalone) -> ContainerRecord {
    let settings = &container.settings;
    ContainerRecord {
        name: container.name.clone(),
        hostname: hostname(request),
        domain: settings.host.domain.clone(),
        exposed: settings.exposed.clone(),
        published: settings
            .bindings()
            .iter()
            .map(|binding| binding.container)
            .collect(),
        env: settings.spec.container.env.clone(),
        dns: request.spec.container.confinement.dns.clone(),
        ..ContainerRecord::default()
    }
}

/// Connects a container to its networks in the swarm, and to its other ones.
fn attach_to_swarm(
    oci: &Containers,
    request: &TaskRequest,
    container: &Standalone,
    overlay: &Attachments,
    reaches_outside: bool,
) -> Result<(Option<Ipv4Addr>, PathBuf)> {
    let task = request.task;
    let settings = &container.settings;
    let is_same = |one: &str, other: &str| oci.local.is_same(one, other);
    let mut endpoints = settings.places(&is_same);
    let has_bridge = endpoints.iter().any(Endpoint::is_default_bridge);
    let is_outside = reaches_outside || has_bridge;
    let attached = oci.network.attach(task, overlay, is_outside, &oci.router)?;
    endpoints.retain(|endpoint| {
        let mut veths = overlay.networks.iter();
        let network = endpoint.reference();
        let is_of_swarm =
            oci.local.find(&network).is_none() && veths.any(|veth| veth.network.is_named(&network));
        !is_of_swarm && !endpoint.is_default_bridge()
    });
    if !endpoints.is_empty() {
        let joined = ContainerRecord {
            has_overlay: true,
            ..described(request, container)
        };
        let bundle = oci.bundles.path(task);
        oci.local.begin(task, joined, bundle, attached.1.clone());
    }
    for endpoint in &endpoints {
        let connected = oci.local.connect(task, endpoint);
        connected.map_err(|error| prefixed(SETTING_UP, error))?;
    }
    Ok(attached)
}

fn join(oci: &Containers, task: TaskId, settings: &Settings) -> Result<()> {
    let endpoints = settings.places(&|one, other| oci.local.is_same(one, other));
    for endpoint in &endpoints {
        if endpoint.is_default_bridge() {
            join_bridge(oci, task, endpoint)?;
        } else {
            oci.local.connect(task, endpoint)?;
        }
    }
    Ok(())
}

/// Connects a container to the default bridge.
pub(super) fn join_bridge(oci: &Containers, task: TaskId, endpoint: &Endpoint) -> Result<()> {
    endpoint
        .check()
        .map_err(|error| Error::Invalid(error.message))?;
    let member = oci
        .network
        .join(task, oci.local.free_position(task)?, endpoint)?;
    oci.local.set_bridge(task, Some(member), &endpoint.links)
}

/// Writes `hosts`, `hostname` and `resolv.conf` of a container, also of a service's. `address` is
/// the one for published connections. Blocking.
pub(crate) fn write_files(
    oci: &Containers,
    request: &TaskRequest,
    bundle: &Path,
    address: Option<Ipv4Addr>,
    overlay: &Attachments,
) -> Result<()> {
    let container = &request.spec.container;
    let bridge_endpoint = oci.network.bridge.endpoint(request.task);
    let own = oci.local.gateway(request.task);
    let own = own
        .or(bridge_endpoint.map(|(_, _, gateway)| gateway))
        .map(IpAddr::V4);
    let shared = request.spec.host_network;
    let own = own.or_else(|| shared.then_some(Ipv4Addr::LOCALHOST.into()));
    let own = own.or_else(|| Some(oci.network.bridge.describe()?.gateway.into()));
    let addresses: Vec<Ipv4Addr> = if oci.local.is_standalone(request.task) {
        // They follow with its networks.
        Vec::new()
    } else if overlay.is_empty() {
        address.into_iter().collect()
    } else {
        overlay.addresses().collect()
    };
    let domain = request.host().map_or("", |host| &host.domain);
    let line = |address: Ipv4Addr| etc_files::own_line(address.into(), &hostname(request), domain);
    let lines = addresses.into_iter().map(line).chain(own_names(request));
    let addresses = etc_files::Addresses {
        own: (!shared).then(|| lines.collect()),
        gateway: oci.defaults.host_gateway.or(own),
        has_ipv6: shared || switch_ipv6(oci, request)?,
    };
    etc_files::write(
        bundle,
        &hostname(request),
        &addresses,
        &container.confinement,
        !overlay.is_empty() || oci.local.has_names(request.task),
    )?;
    if request.spec.host_network {
        etc_files::share_resolver(bundle, &container.confinement.dns)?;
    }
    Ok(())
}

/// Turns IPv6 off where the container's sysctls ask for it, so that nobody learns an address that it will
/// not have. Returns true if it keeps the address `::1`. Blocking.
fn switch_ipv6(oci: &Containers, request: &TaskRequest) -> Result<bool> {
    let sysctls = &request.spec.container.confinement.sysctls;
    let Some(has_loopback) = oci.network.switch_ipv6(request.task, sysctls)? else {
        return Ok(true);
    };
    oci.local.follow_ipv6(request.task)?;
    Ok(has_loopback)
}

/// Returns the lines of `hosts` that lead the names of a service to the task itself, as under Compose. The
/// virtual IP would lead to other tasks, and cannot be bound.
fn own_names(request: &TaskRequest) -> impl Iterator<Item = String> {
    let is_compose = wsw_api::service_labels::is_compose(&request.service_labels);
    let attached = request.networks.iter().filter(move |_| is_compose);
    attached.map(|own| {
        let mut asked = request.spec.networks.iter();
        let asked = asked.find(|it| it.network == own.network.id);
        let aliases = asked.into_iter().flat_map(|it| &it.aliases);
        let names = aliases.chain([&request.service_name]).map(String::as_str);
        etc_files::hosts_line(own.address.into(), &names.collect::<Vec<_>>())
    })
}

fn endpoints(request: &TaskRequest) -> impl Iterator<Item = &Endpoint> {
    let container = request.standalone.iter();
    container.flat_map(|container| &container.settings.endpoints)
}

/// Returns the targets and aliases of a container's `--link` options.
pub(crate) fn links(request: &TaskRequest) -> Vec<(String, String)> {
    let links = endpoints(request).flat_map(|endpoint| &endpoint.links);
    links.cloned().collect()
}

/// Returns the options of a container's endpoints in overlay networks and on the default bridge.
pub(crate) fn endpoint_options(
    request: &TaskRequest,
) -> BTreeMap<Option<NetworkId>, BTreeMap<String, String>> {
    let of_service = request.spec.networks.iter();
    let of_service = of_service.map(|own| (Some(own.network), own.options.clone()));
    let own = endpoints(request).filter_map(|endpoint| {
        if endpoint.is_default_bridge() {
            return Some((None, endpoint.options.clone()));
        }
        let reference = endpoint.reference();
        let networks = || request.networks.iter().map(|own| &own.network);
        let named = networks().find(|network| network.name == reference);
        let network = named.or_else(|| networks().find(|network| network.is_named(&reference)))?;
        Some((Some(network.id), endpoint.options.clone()))
    });
    of_service.chain(own).collect()
}

/// Completes the DNS settings of a request with those of the daemon.
pub(crate) fn with_default_dns(oci: &Containers, request: &TaskRequest) -> TaskRequest {
    let mut request = request.clone();
    let dns = &mut Arc::make_mut(&mut request.spec).container.confinement.dns;
    *dns = dns.or(&oci.defaults.network.dns);
    request
}

/// Completes the files of a standalone container, which have been written without its networks.
/// Returns its request with the environment that its links imply; its own settings take precedence.
pub(crate) fn finish(oci: &Containers, request: &TaskRequest) -> Result<TaskRequest> {
    publish_ipv6(oci, request.task);
    oci.local.refresh(request.task)?;
    let on_bridge = endpoints(request).find(|endpoint| endpoint.is_default_bridge());
    let links = on_bridge.map_or(&[][..], |endpoint| &endpoint.links);
    let variables = oci.local.link_variables(request.task, links)?;
    if variables.is_empty() {
        return Ok(request.clone());
    }
    let mut spec = TaskSpec::clone(&request.spec);
    let env = &mut spec.container.env;
    let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    let own: Vec<String> = env.iter().map(|variable| name(variable)).collect();
    let new = variables.into_iter();
    env.extend(new.filter(|variable| !own.contains(&name(variable))));
    Ok(TaskRequest {
        spec: Arc::new(spec),
        ..request.clone()
    })
}

/// Finds the networks of a container again that an earlier daemon process started; they may have
/// changed since its record was written. Returns false if its addresses are those of the record.
pub(crate) fn adopt(oci: &Containers, record: &mut Record) -> bool {
    let task = record.task;
    let bundle = oci.bundles.path(task);
    let namespace = oci.network.namespace(task);
    let joined = oci.local.adopt(task, bundle, namespace);
    let Some(joined) = joined.filter(|joined| joined.is_standalone) else {
        return false;
    };
    if let Some(member) = &joined.bridge {
        oci.network.bridge.adopt(task, member.address);
    }
    record.address = oci.local.published_address(task);
    publish_ipv6(oci, task);
    true
}

/// Leads published connections to the IPv6 address of a standalone container without IPv4.
fn publish_ipv6(oci: &Containers, task: TaskId) {
    let address = oci.local.published_ipv6(task);
    if let Some(address) = address.filter(|_| oci.local.is_standalone(task)) {
        (oci.services).relocate(service_of(task), task, Some(address.into()));
    }
}

fn prefixed(prefix: &str, error: Error) -> Error {
    let text = |text: String| format!("{prefix}: {text}");
    match error {
        Error::Invalid(why) => Error::Invalid(text(why)),
        Error::NotThere(why) => Error::NotThere(text(why)),
        Error::Conflict(why) => Error::Conflict(text(why)),
        Error::Forbidden(why) => Error::Forbidden(text(why)),
        other => other,
    }
}
