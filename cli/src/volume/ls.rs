//! `volume ls`.

use crate::{
    Session,
    args::Matches,
    client::filter_query,
    errors::Error,
    format::{natural, table},
    output,
    template::Val,
};
use wsw_engine_types::volume::{Volume, Volumes};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Driver}}\t{{.Name}}",
    titles: &[
        ("Name", "VOLUME NAME"),
        ("Group", "GROUP"),
        ("Driver", "DRIVER"),
        ("Scope", "SCOPE"),
        ("Availability", "AVAILABILITY"),
        ("Mountpoint", "MOUNTPOINT"),
        ("Labels", "LABELS"),
        ("Links", "LINKS"),
        ("Size", "SIZE"),
        ("Status", "STATUS"),
    ],
    raw: "name: {{.Name}}\ndriver: {{.Driver}}\n",
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    if matches.on("cluster") {
        return super::cluster::ls(session, matches).await;
    }
    let query = filter_query(&matches.filters());
    let answer: Volumes = session.client.get("/volumes", &query).await?;
    let mut volumes: Vec<&Volume> = answer.volumes().iter().collect();
    volumes.sort_by(|a, b| natural::compare(a.name(), b.name()));
    let rows: Vec<Val> = volumes.into_iter().map(row).collect();
    output::print(&table::render(
        &format(&matches, &COLUMNS),
        &COLUMNS,
        &rows,
    )?)
}

/// Returns the template that the flags choose.
pub(super) fn format(matches: &Matches, columns: &table::Columns) -> String {
    let quiet = matches.on("quiet");
    match matches.text("format").unwrap_or_default() {
        "" | "table" if quiet => "{{.Name}}".to_owned(),
        "raw" if quiet => "name: {{.Name}}".to_owned(),
        given => table::choose(Some(given), false, columns),
    }
}

fn row(volume: &Volume) -> Val {
    let labels: Vec<String> = volume
        .labels()
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let none = || Val::from("N/A");
    Val::row(
        "*formatter.volumeContext",
        [
            ("Availability", none()),
            ("Driver", Val::from(volume.driver())),
            ("Group", none()),
            ("Labels", Val::from(labels.join(","))),
            ("Links", none()),
            ("Mountpoint", Val::from(volume.mountpoint())),
            ("Name", Val::from(volume.name())),
            ("Scope", Val::from(volume.scope())),
            ("Size", none()),
            ("Status", none()),
        ],
    )
}
