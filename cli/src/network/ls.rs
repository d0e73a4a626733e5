//! `network ls`.

use wsw_engine_types::network::Network;

use crate::{
    Session,
    args::Matches,
    client::filter_query,
    errors::Error,
    format::{natural, short_id, table, time},
    output, settings,
    template::Val,
};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}",
    titles: &[
        ("ID", "NETWORK ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("IPv4", "IPV4"),
        ("IPv6", "IPV6"),
        ("Internal", "INTERNAL"),
        ("Labels", "LABELS"),
        ("CreatedAt", "CREATED AT"),
    ],
    raw: "network_id: {{.ID}}\nname: {{.Name}}\ndriver: {{.Driver}}\nscope: {{.Scope}}\n",
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let quiet = matches.on("quiet");
    let mut networks: Vec<Network> = session
        .client
        .get("/networks", &filter_query(&matches.filters()))
        .await?;

    networks.sort_by(|a, b| natural::compare(a.name(), b.name()));
    let rows: Vec<Val> = networks
        .iter()
        .map(|network| row(network, !matches.on("no-trunc")))
        .collect();
    let given = settings::list_format(&matches, "networksFormat");
    let format = match table::choose(given.as_deref(), quiet, &COLUMNS) {
        raw if given.as_deref() == Some("raw") && quiet => raw.lines().take(1).collect(),
        format => format,
    };
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

fn row(network: &Network, truncate: bool) -> Val {
    let id = network.id();
    Val::row(
        "*network.networkContext",
        [
            ("ID", Val::from(if truncate { short_id(id) } else { id })),
            ("Name", Val::from(network.name())),
            ("Driver", Val::from(network.driver())),
            ("Scope", Val::from(network.scope())),
            ("IPv4", Val::from(network.ipv4().to_string())),
            ("IPv6", Val::from(network.ipv6().to_string())),
            ("Internal", Val::from(network.internal().to_string())),
            ("Labels", table::label_list(network.labels())),
            ("CreatedAt", Val::from(time::go_string(network.created()))),
            table::label_field(network.labels()),
        ],
    )
}
