//! `network inspect`, `rm`, `prune`, `connect` and `disconnect`.

use wsw_engine_types::create::Connection;

use crate::{
    Session,
    args::Matches,
    client::{escape, filter_query},
    container::create::networks::{self, Network},
    errors::Error,
    format::inspect::{Inspection, Inspector},
    output,
    prune::{self, Report},
    request::part,
};

pub async fn inspect(session: Session, matches: Matches) -> Result<(), Error> {
    let mut inspector = Inspector::new(matches.text("format"))?;
    let query = if matches.on("verbose") {
        vec![("verbose", "true".to_owned())]
    } else {
        Vec::new()
    };
    for network in &matches.args {
        inspector.add(
            session
                .client
                .get_text(&format!("/networks/{}", escape(network)), &query)
                .await
                .map(Inspection::Raw),
        );
    }
    inspector.finish()
}

pub async fn rm(session: Session, matches: Matches) -> Result<(), Error> {
    let mut failed = false;
    for network in &matches.args {
        match session
            .client
            .delete(&format!("/networks/{}", escape(network)), &[])
            .await
        {
            Ok(_) => output::line(network)?,
            Err(error) if matches.on("force") && error.is_not_found() => {}
            Err(error) => {
                output::warn(&error.to_string());
                failed = true;
            }
        }
    }
    // docker 28 prints this as the last line.
    if failed {
        Err(Error::plain("exit status 1"))
    } else {
        Ok(())
    }
}

pub async fn prune(session: Session, matches: Matches) -> Result<(), Error> {
    prune::ask(
        matches.on("force"),
        "WARNING! This will remove all custom networks not used by at least one container.",
    )?;
    let report = session
        .client
        .post("/networks/prune", &filter_query(&matches.filters()), None)
        .await?;
    Report::networks(report).print().map(drop)
}

pub async fn connect(session: Session, matches: Matches) -> Result<(), Error> {
    let endpoint = endpoint(&matches).map_err(Error::Plain)?;
    let body = Connection {
        container: Some(matches.args[1].clone()),
        endpoint: Some(endpoint.endpoint()),
        force: None,
    };
    act(&session, &matches, "connect", &body).await
}

/// Settings of the container in the network.
fn endpoint(matches: &Matches) -> Result<Network, String> {
    let separated = |flag: &str| -> Vec<String> {
        let values = matches.list(flag).iter().flat_map(|value| value.split(','));
        values.map(str::to_owned).collect()
    };
    let mut endpoint = Network {
        aliases: separated("alias"),
        links: matches.list("link").to_vec(),
        ipv4: matches.text_or("ip", "").to_owned(),
        ipv6: matches.text_or("ip6", "").to_owned(),
        link_local: separated("link-local-ip"),
        gateway_priority: matches.int("gw-priority").unwrap_or(0),
        ..Network::default()
    };
    for option in separated("driver-opt") {
        let (key, value) =
            networks::option(&option).ok_or("invalid key/value pair format in driver options")?;
        endpoint.options.insert(key, value);
    }
    Ok(endpoint)
}

pub async fn disconnect(session: Session, matches: Matches) -> Result<(), Error> {
    let body = Connection {
        container: Some(matches.args[1].clone()),
        endpoint: None,
        force: Some(matches.on("force")),
    };
    act(&session, &matches, "disconnect", &body).await
}

async fn act(
    session: &Session,
    matches: &Matches,
    verb: &str,
    body: &Connection,
) -> Result<(), Error> {
    let path = format!("/networks/{}/{verb}", escape(&matches.args[0]));
    session
        .client
        .post(&path, &[], Some(&part(body)))
        .await
        .map(drop)
}
