//! `events`.

use http::Method;
use wsw_engine_types::system::Event;

use crate::{
    Session,
    args::{Matches, moment},
    client::filter_query,
    errors::Error,
    format::{shape, time},
    output,
    stream::Reader,
    template::{Template, Val},
};

const BAD_TEMPLATE: u8 = 64;

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let template = match matches.text_or("format", "") {
        "" => None,
        "json" => Some(Template::parse("", "{{json .}}")),
        given => Some(Template::parse("", given)),
    };
    let refused = |why: String| Error::Status {
        code: BAD_TEMPLATE,
        text: format!("Error parsing format: {why}"),
    };
    let template = template.transpose().map_err(refused)?;
    if let Some(template) = &template {
        // Report unknown fields before the first event.
        let checked = template.render(&shape::typed::<Event>(&Val::Nil));
        checked.map_err(|why| refused(why.replace("events.Message", "*events.Message")))?;
    }
    let mut query = Vec::new();
    for name in ["since", "until"] {
        if let Some(given) = matches.text(name).filter(|given| !given.is_empty()) {
            query.push((name, moment::timestamp(given).map_err(Error::Plain)?));
        }
    }
    query.extend(filter_query(&matches.filters()));
    let answer = session
        .client
        .stream(Method::GET, "/events", &query, None)
        .await?;
    let mut events = Reader::new(answer.into_body());
    let Some(template) = template else {
        while let Some(event) = events.message().await? {
            output::line(&plain(&event))?;
        }
        return Ok(());
    };
    while let Some(event) = events.json::<Val>().await? {
        output::line(
            &template
                .render(&shape::typed::<Event>(&event))
                .map_err(Error::Plain)?,
        )?;
    }
    Ok(())
}

fn plain(event: &Event) -> String {
    let when = match (event.time_nanos(), event.time()) {
        (0, 0) => String::new(),
        (0, seconds) => time::nanos_fixed(i128::from(seconds) * 1_000_000_000) + " ",
        (nanos, _) => time::nanos_fixed(nanos.into()) + " ",
    };
    let attributes = event.actor().attributes();
    let listed: Vec<_> = attributes
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    let behind = if listed.is_empty() {
        String::new()
    } else {
        format!(" ({})", listed.join(", "))
    };
    format!(
        "{when}{} {} {}{behind}",
        event.kind(),
        event.action(),
        event.actor().id()
    )
}
