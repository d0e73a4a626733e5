//! `wsw route`: routes of the gateway, and their certificates.

use crate::{
    Session,
    args::{Arity, Command, Flag, Matches, common::go},
    client::escape,
    errors::Error,
    format::table,
    log_stream, output,
    stream::Reader,
    template::Val,
};
use http::Method;
use wsw_engine_types::route::{AddressSummary, RouteList, RouteSummary};

const LS: &[Flag] = &[Flag::string(
    "format",
    "Format output using a Go template, or \"json\"",
)];
const LOGS: &[Flag] = &[
    Flag::boolean("follow", "Follow log output").short('f'),
    Flag::string(
        "since",
        "Show requests since a timestamp, or a relative time such as \"42m\"",
    ),
    Flag::string(
        "tail",
        "Number of lines to show from the end of each node's log",
    )
    .short('n')
    .default("all"),
    Flag::boolean("timestamps", "Show timestamps").short('t'),
];

pub const ROUTE: &[Command] = &[
    Command::leaf(
        "ca",
        "",
        "Print the root certificate of the swarm's internal authority",
        Arity::Exact(0),
        go!(ca),
    ),
    Command::leaf(
        "logs",
        "[OPTIONS] HOST",
        "Show the requests for a host on all nodes",
        Arity::Exact(1),
        go!(logs),
    )
    .flags(&[LOGS]),
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List routes with their tasks and certificates, and floating addresses",
        Arity::Exact(0),
        go!(ls),
    )
    .flags(&[LS]),
    Command::leaf(
        "renew",
        "HOST [HOST...]",
        "Order new certificates now",
        Arity::AtLeast(1),
        go!(renew),
    ),
];

const COLUMNS: table::Columns = table::Columns {
    default: "{{.URL}}\t{{.Backend}}\t{{.Tasks}}\t{{.Weight}}\t{{.Issuer}}\t{{.Expires}}\t{{.Renews}}\t{{.Error}}",
    titles: &[
        ("URL", "URL"),
        ("Name", "NAME"),
        ("Backend", "BACKEND"),
        ("Tasks", "TASKS"),
        ("Weight", "WEIGHT"),
        ("Issuer", "ISSUER"),
        ("Expires", "EXPIRES"),
        ("Renews", "RENEWS"),
        ("Error", "ERROR"),
    ],
    raw: "url: {{.URL}}\nbackend: {{.Backend}}\n",
};

const ADDRESS_COLUMNS: table::Columns = table::Columns {
    default: "{{.Address}}\t{{.Node}}\t{{.Error}}",
    titles: &[("Address", "ADDRESS"), ("Node", "NODE"), ("Error", "ERROR")],
    raw: "",
};

fn address_row(own: &AddressSummary) -> Val {
    let fields = [
        ("Address", &own.address),
        ("Error", &own.error),
        ("Node", &own.node),
    ];
    Val::row(
        "address",
        fields.map(|(name, text)| (name, Val::from(text.replace(char::is_control, " ")))),
    )
}

fn row(route: &RouteSummary) -> Val {
    let own = route.certificate.clone().unwrap_or_default();
    let day = |time: &str| time.split('T').next().unwrap_or_default().to_owned();
    let issuer = match own.issuer.strip_prefix("https://") {
        Some(url) => url.split('/').next().unwrap_or_default(),
        None if own.issuer.is_empty() && route.certificate.is_some() => "pending",
        None => &own.issuer,
    };
    let error = match (route.error.as_str(), own.retry_at.as_str()) {
        ("", "") => own.error.clone(),
        ("", at) => format!("{} (next attempt at {at})", own.error),
        (reason, _) => format!("disabled: {reason}"),
    };
    let backend = match route.port {
        0 => route.service.clone(),
        port => format!("{}:{port}", route.service),
    };
    let tasks = if route.asleep {
        "asleep".into()
    } else {
        route.tasks.to_string()
    };
    let fields = [
        ("Backend", backend),
        ("Error", error),
        ("Expires", day(&own.not_after)),
        ("Issuer", issuer.to_owned()),
        ("Name", route.name.clone()),
        ("Renews", day(&own.renew_at)),
        ("Tasks", tasks),
        ("URL", route.url.clone()),
        ("Weight", route.weight.to_string()),
    ];
    Val::row(
        "route",
        fields.map(|(name, text)| (name, Val::from(text.replace(char::is_control, " ")))),
    )
}

async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let list: RouteList = session.client.get("/wsw/routes", &[]).await?;
    let rows: Vec<Val> = list.routes.iter().map(row).collect();
    let format = table::choose(matches.text("format"), false, &COLUMNS);
    output::print(&table::render(&format, &COLUMNS, &rows)?)?;
    let mut warnings = list.warnings;
    if matches.text("format").is_some() {
        // A format is that of the routes.
        let wrong = list.addresses.iter().filter(|it| !it.error.is_empty());
        warnings.extend(wrong.map(|it| format!("address {}: {}", it.address, it.error)));
    } else if !list.addresses.is_empty() {
        let rows: Vec<Val> = list.addresses.iter().map(address_row).collect();
        let format = table::choose(None, false, &ADDRESS_COLUMNS);
        output::print(&format!(
            "\n{}",
            table::render(&format, &ADDRESS_COLUMNS, &rows)?
        ))?;
    }
    for warning in warnings {
        output::warn(&format!(
            "WARNING: {}",
            warning.replace(char::is_control, " ")
        ));
    }
    Ok(())
}

async fn logs(session: Session, matches: Matches) -> Result<(), Error> {
    let path = format!("/wsw/routes/{}/logs", escape(&matches.args[0]));
    let query = log_stream::query(&matches, &["since"], false)?;
    log_stream::copy(&session, &path, &query, false).await
}

async fn ca(session: Session, _: Matches) -> Result<(), Error> {
    let answer = session
        .client
        .stream(Method::GET, "/wsw/routes/ca", &[], None);
    let mut reader = Reader::new(answer.await?.into_body());
    while let Some(piece) = reader.chunk().await? {
        output::bytes(&piece)?;
    }
    Ok(())
}

async fn renew(session: Session, matches: Matches) -> Result<(), Error> {
    let mut errors = Vec::new();
    for host in &matches.args {
        let path = format!("/wsw/routes/{}/renew", escape(host));
        match session.client.stream(Method::POST, &path, &[], None).await {
            Ok(_) => output::line(host)?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}
