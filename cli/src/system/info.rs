//! `info`.

use std::fmt::Display;

use serde_json::json;
use wsw_engine_types::{
    Decode,
    swarm::ExternalCa,
    system::{Info, Registries, SwarmInfo},
};

use super::version::client_facts;
use crate::{
    Session,
    args::Matches,
    errors::Error,
    format::{shape, units},
    output,
    request::part,
    template::{Template, Val},
};

const BAD_TEMPLATE: u8 = 64;

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let format = match matches.text_or("format", "") {
        "json" => "{{json .}}",
        other => other,
    };
    if format.is_empty() {
        return print(&session).await;
    }
    let template = Template::parse("", format).map_err(|why| Error::Status {
        code: BAD_TEMPLATE,
        text: format!("template parsing error: {why}"),
    })?;
    let mut client = part(&client_facts(&session, None));
    client["Plugins"] = json!([]);
    let (mut raw, errors) = match session.client.get("/info", &[]).await {
        Ok(info) => (info, Vec::new()),
        Err(error @ Error::Connect(_)) => return Err(error),
        Err(error) => {
            output::warn(&error.to_string());
            (json!({}), vec![error.to_string()])
        }
    };
    raw["ServerErrors"] = json!(errors);
    raw["ClientInfo"] = client;
    let value: Val =
        serde_json::from_str(&raw.to_string()).map_err(|error| Error::Plain(error.to_string()))?;
    let rendered = template.render(&shape::typed::<Info>(&value));
    // docker ends the line before it reports an error of the template.
    output::line(rendered.as_deref().unwrap_or_default())?;
    rendered.map(drop).map_err(Error::Plain)
}

async fn print(session: &Session) -> Result<(), Error> {
    let mut lines = Lines::default();
    lines.add("Client:");
    lines.add(&format!(" Version:    {}", env!("CARGO_PKG_VERSION")));
    lines.add(&format!(" Context:    {}", session.context));
    lines.add(" Debug Mode: false");
    lines.add("\nServer:");
    let info: Info = match session.client.get("/info", &[]).await {
        Ok(info) => info,
        Err(error @ Error::Connect(_)) => {
            output::print(&lines.0)?;
            return Err(error);
        }
        Err(error) => {
            output::print(&lines.0)?;
            output::warn(&format!("ERROR: {error}"));
            return Err(Error::plain("errors pretty printing info"));
        }
    };
    server(&mut lines, &info);
    output::print(&lines.0)?;
    output::warnings(info.warnings());
    Ok(())
}

#[derive(Default)]
struct Lines(String);

impl Lines {
    fn add(&mut self, line: &str) {
        self.0 += line;
        self.0.push('\n');
    }

    /// Adds `title: value`, even if the value is empty.
    fn fact(&mut self, title: &str, value: impl Display) {
        self.add(&format!("{title}: {value}"));
    }

    /// Adds the line unless the value is empty.
    fn known(&mut self, title: &str, value: &str) {
        if !value.is_empty() {
            self.fact(title, value);
        }
    }
}

fn server(lines: &mut Lines, info: &Info) {
    lines.fact(" Containers", info.containers());
    lines.fact("  Running", info.running());
    lines.fact("  Paused", info.paused());
    lines.fact("  Stopped", info.stopped());
    lines.fact(" Images", info.images());
    lines.known(" Server Version", info.server_version());
    lines.known(" Storage Driver", info.driver());
    for [name, value] in info.driver_status() {
        lines.add(&format!("  {name}: {value}"));
    }
    lines.known(" Logging Driver", info.logging_driver());
    lines.known(" Cgroup Driver", info.cgroup_driver());
    lines.known(" Cgroup Version", info.cgroup_version());
    lines.add(" Plugins:");
    let plugins = info.plugins();
    lines.add(&format!("  Volume: {}", plugins.volume().join(" ")));
    lines.add(&format!("  Network: {}", plugins.network().join(" ")));
    if !plugins.authorization().is_empty() {
        lines.add(&format!(
            "  Authorization: {}",
            plugins.authorization().join(" ")
        ));
    }
    lines.add(&format!("  Log: {}", plugins.log().join(" ")));
    list(lines, " CDI spec directories:", info.cdi_directories());
    lines.fact(" Swarm", info.swarm().state());
    swarm(lines, info.swarm());
    let runtimes = info.runtimes();
    if !runtimes.is_empty() {
        lines.add(&format!(
            " Runtimes: {}",
            runtimes.keys().cloned().collect::<Vec<_>>().join(" ")
        ));
        lines.fact(" Default Runtime", info.default_runtime());
    }
    if info.os_type() == "linux" {
        linux(lines, info);
    }
    lines.known(" Kernel Version", info.kernel());
    lines.known(" Operating System", info.operating_system());
    lines.known(" OSType", info.os_type());
    lines.known(" Architecture", info.architecture());
    lines.fact(" CPUs", info.cpus());
    lines.add(&format!(
        " Total Memory: {}",
        units::bytes_size(info.memory() as f64)
    ));
    lines.known(" Name", info.name());
    lines.known(" ID", info.id());
    lines.fact(" Docker Root Dir", info.root_dir());
    lines.fact(" Debug Mode", info.debug());
    if info.debug() {
        lines.fact("  File Descriptors", info.file_descriptors());
        lines.fact("  Goroutines", info.goroutines());
        lines.fact("  System Time", info.system_time());
        lines.fact("  EventsListeners", info.listeners());
    }
    lines.known(" HTTP Proxy", info.http_proxy());
    lines.known(" HTTPS Proxy", info.https_proxy());
    lines.known(" No Proxy", info.no_proxy());
    list(lines, " Labels:", info.labels());
    lines.fact(" Experimental", info.experimental());
    registries(lines, info.registries());
    lines.fact(" Live Restore Enabled", info.live_restore());
    lines.known(" Product License", info.product_license());
    let pools = info.address_pools();
    if !pools.is_empty() {
        lines.add(" Default Address Pools:");
        for pool in pools {
            lines.add(&format!("   Base: {}, Size: {}", pool.base(), pool.size()));
        }
    }
    lines.add("");
}

fn list(lines: &mut Lines, title: &str, values: &[String]) {
    if values.is_empty() {
        return;
    }
    lines.add(title);
    for value in values {
        lines.add(&format!("  {value}"));
    }
}

fn linux(lines: &mut Lines, info: &Info) {
    lines.fact(" Init Binary", info.init_binary());
    lines.fact(" containerd version", info.containerd().id());
    lines.fact(" runc version", info.runc().id());
    lines.fact(" init version", info.init().id());
    let options = info.security();
    if options.is_empty() {
        return;
    }
    lines.add(" Security Options:");
    for option in options {
        // "name=seccomp,profile=builtin"; a single word is a name in the old format.
        for pair in option.split(',') {
            match pair.split_once('=').unwrap_or(("name", pair)) {
                ("name", name) => lines.add(&format!("  {name}")),
                ("profile", profile) => lines.add(&format!("   Profile: {profile}")),
                _ => {}
            }
        }
    }
}

fn registries(lines: &mut Lines, config: &Registries) {
    let (networks, indexes) = (config.insecure(), config.indexes());
    if !networks.is_empty() || !indexes.is_empty() {
        lines.add(" Insecure Registries:");
        for index in indexes.values().filter(|index| !index.secure()) {
            lines.add(&format!("  {}", index.name()));
        }
        for network in networks {
            lines.add(&format!("  {network}"));
        }
    }
    list(lines, " Registry Mirrors:", config.mirrors());
}

fn swarm(lines: &mut Lines, swarm: &SwarmInfo) {
    let state = swarm.state();
    if state == "inactive" || state == "locked" {
        return;
    }
    lines.fact("  NodeID", swarm.node_id());
    lines.known("  Error", swarm.error());
    lines.fact("  Is Manager", swarm.control());
    if swarm.cluster.is_some() && swarm.control() && swarm.error().is_empty() && state != "error" {
        cluster(lines, swarm);
    }
    lines.fact("  Node Address", swarm.node_addr());
    let mut managers: Vec<&str> = swarm
        .managers_known()
        .iter()
        .map(|peer| peer.addr())
        .collect();
    if !managers.is_empty() {
        managers.sort_unstable();
        lines.add("  Manager Addresses:");
        for address in managers {
            lines.add(&format!("   {address}"));
        }
    }
}

fn cluster(lines: &mut Lines, swarm: &SwarmInfo) {
    let cluster = swarm.cluster();
    let spec = cluster.spec();
    lines.fact("  ClusterID", cluster.id());
    lines.fact("  Managers", swarm.managers());
    lines.fact("  Nodes", swarm.nodes());
    if let Some(pools) = &cluster.addr_pool {
        let pools: String = pools.iter().map(|pool| format!("{pool}  ")).collect();
        lines.add(&format!("  Default Address Pool: {pools}"));
        lines.fact("  SubnetSize", cluster.subnet_size());
    }
    if cluster.data_path_port() > 0 {
        lines.fact("  Data Path Port", cluster.data_path_port());
    }
    lines.add("  Orchestration:");
    lines.fact(
        "   Task History Retention Limit",
        spec.orchestration().history_limit(),
    );
    lines.add("  Raft:");
    lines.fact("   Snapshot Interval", spec.raft().snapshot_interval());
    if spec.raft().keep_old_snapshots.is_some() {
        lines.fact(
            "   Number of Old Snapshots to Retain",
            spec.raft().keep_old_snapshots(),
        );
    }
    lines.fact("   Heartbeat Tick", spec.raft().heartbeat_tick());
    lines.fact("   Election Tick", spec.raft().election_tick());
    let human = |nanos: i64| {
        units::human_duration(std::time::Duration::from_nanos(
            nanos.try_into().unwrap_or(0),
        ))
    };
    lines.add("  Dispatcher:");
    lines.add(&format!(
        "   Heartbeat Period: {}",
        human(spec.dispatcher().heartbeat_period())
    ));
    lines.add("  CA Configuration:");
    lines.add(&format!(
        "   Expiry Duration: {}",
        human(spec.ca().node_cert_expiry())
    ));
    lines.fact("   Force Rotate", spec.ca().force_rotate());
    let certificate = spec.ca().signing_ca_cert().trim();
    if !certificate.is_empty() {
        lines.add(&format!("   Signing CA Certificate: \n{certificate}\n"));
    }
    let authorities = Vec::<ExternalCa>::decode(spec.ca().external_cas().clone());
    if !authorities.is_empty() {
        lines.add("   External CAs:");
        for authority in authorities {
            lines.add(&format!(
                "     {}: {}",
                authority.protocol(),
                authority.url()
            ));
        }
    }
    lines.fact("  Autolock Managers", spec.encryption().auto_lock());
    lines.fact("  Root Rotation In Progress", cluster.root_rotation());
}
