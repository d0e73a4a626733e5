//! `node ls`.

use wsw_api::object::PATH_LABEL;
use wsw_engine_types::{
    node::{Node, TlsInfo},
    system::{Info, SwarmInfo},
};

use crate::{
    Session,
    args::Matches,
    client::filter_query,
    errors::Error,
    format::{natural, pretty, table},
    output, settings,
    template::Val,
};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}} {{if .Self}}*{{else}} {{ end }}\t{{.Hostname}}\t{{.Status}}\t{{.Availability}}\t{{.ManagerStatus}}\t{{.EngineVersion}}",
    titles: &[
        ("ID", "ID"),
        ("Self", ""),
        ("Hostname", "HOSTNAME"),
        ("Status", "STATUS"),
        ("Availability", "AVAILABILITY"),
        ("ManagerStatus", "MANAGER STATUS"),
        ("EngineVersion", "ENGINE VERSION"),
        ("TLSStatus", "TLS STATUS"),
        ("Path", "PATH"),
    ],
    raw: "node_id: {{.ID}}\nhostname: {{.Hostname}}\nstatus: {{.Status}}\navailability: {{.Availability}}\nmanager_status: {{.ManagerStatus}}\n",
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let quiet = matches.on("quiet");
    let mut nodes: Vec<Node> = session
        .client
        .get("/nodes", &filter_query(&matches.filters()))
        .await?;

    let info = if nodes.is_empty() || quiet {
        Info::default()
    } else {
        session.client.get("/info", &[]).await?
    };
    nodes.sort_by(|a, b| natural::compare(a.description().hostname(), b.description().hostname()));
    let given = settings::list_format(&matches, "nodesFormat");
    let mut format = table::choose(given.as_deref(), quiet, &COLUMNS);
    // Without NAT the output is docker's.
    let has_nat = nodes.iter().any(|node| path(node).is_some());
    if has_nat && format.ends_with(COLUMNS.default) {
        format += "\t{{.Path}}";
    }
    let has_path = has_nat || format.contains(".Path");
    let rows: Vec<Val> = nodes
        .iter()
        .map(|node| row(node, info.swarm(), has_path))
        .collect();
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

fn path(node: &Node) -> Option<&str> {
    let labels = node.description().engine().labels();
    labels.get(PATH_LABEL).map(String::as_str)
}

fn row(node: &Node, swarm: &SwarmInfo, has_path: bool) -> Val {
    let manager = node.manager();
    let reachability = if manager.leader() {
        "Leader"
    } else {
        manager.reachability()
    };
    Val::row(
        "*node.nodeContext",
        [
            ("ID", Val::from(node.id())),
            ("Self", Val::from(node.id() == swarm.node_id())),
            ("Hostname", Val::from(node.description().hostname())),
            ("Status", Val::from(pretty(node.status().state()))),
            (
                "Availability",
                Val::from(pretty(node.spec().availability())),
            ),
            ("ManagerStatus", Val::from(pretty(reachability))),
            (
                "EngineVersion",
                Val::from(node.description().engine().version()),
            ),
            (
                "TLSStatus",
                Val::from(tls_status(node.description().tls(), swarm.cluster().tls())),
            ),
        ]
        .into_iter()
        .chain(has_path.then(|| ("Path", Val::from(path(node).unwrap_or("direct"))))),
    )
}

fn tls_status(node: &TlsInfo, cluster: &TlsInfo) -> &'static str {
    let absent = |info: &TlsInfo| *info == TlsInfo::default();
    match (absent(node) || absent(cluster), node == cluster) {
        (true, _) => "Unknown",
        (false, true) => "Ready",
        (false, false) => "Needs Rotation",
    }
}
