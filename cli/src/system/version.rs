//! `version`.

use ::time::macros::format_description;
use serde_json::json;
use wsw_engine_types::{
    client::ClientVersion,
    system::{Component, VersionInfo, Versions},
};

use crate::{
    Session,
    args::Matches,
    client::{API_VERSION, at_least},
    errors::Error,
    format::{shape, table, time},
    output,
    template::{Template, Val},
};

const BAD_TEMPLATE: u8 = 64;
/// Cells of this table are at least twenty columns wide, including one space.
const WIDTH: usize = 20;

/// Describes this client; `api` is the negotiated API version.
pub fn client_facts(session: &Session, api: Option<&str>) -> ClientVersion {
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    ClientVersion {
        version: Some(env!("CARGO_PKG_VERSION").into()),
        api_version: api.map(String::from),
        default_api_version: Some(API_VERSION.into()),
        os: Some(std::env::consts::OS.into()),
        arch: Some(architecture.into()),
        context: Some(session.context.clone()),
        ..ClientVersion::default()
    }
}

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let template = match matches.text_or("format", "") {
        "" => None,
        "json" => Some(Template::parse("version", "{{json .}}")),
        given => Some(Template::parse("version", given)),
    };
    let template = template.transpose().map_err(|why| Error::Status {
        code: BAD_TEMPLATE,
        text: format!("template parsing error: {why}"),
    })?;
    let api = session
        .client
        .version()
        .await
        .unwrap_or(API_VERSION)
        .to_owned();
    let client = client_facts(&session, Some(&api));
    let answer = session.client.get("/version", &[]).await;
    let (server, failed) = match answer {
        Ok(server) => (Some(with_engine(with_own_version(server))), None),
        Err(error) => (None, Some(error)),
    };
    let shown = match template {
        None => format!("{}\n", describe(&client, server.as_ref())),
        Some(template) => {
            let both = serde_json::from_str::<Val>(
                &json!({"Client": client, "Server": server}).to_string(),
            )
            .map_err(|error| Error::Plain(error.to_string()))?;
            format!(
                "{}\n",
                template
                    .render(&shape::typed::<Versions>(&both))
                    .map_err(Error::Plain)?
            )
        }
    };
    output::print(&table::align(&shown, WIDTH - 1, 1))?;
    failed.map_or(Ok(()), Err)
}

/// Shows wsw's own version. For Docker's tools, a wsw daemon reports the version of the compatible
/// engine, and its own version as a component. The component is left out unless it has details.
fn with_own_version(mut server: VersionInfo) -> VersionInfo {
    let components = server.components.get_or_insert_default();
    let Some(own) = components.iter().find(|own| own.name() == "wsw") else {
        return server;
    };
    server.version = own.version.clone();
    components.retain(|component| component.name() != "wsw" || !component.details().is_empty());
    for engine in components.iter_mut().filter(|found| is_engine(found)) {
        engine.version = server.version.clone();
    }
    server
}

fn is_engine(component: &Component) -> bool {
    component.name() == "Engine"
}

/// Adds the component "Engine" for daemons that report no components.
fn with_engine(mut server: VersionInfo) -> VersionInfo {
    let components = server.components.iter_mut().flatten();
    for engine in components.filter(|found| is_engine(found)) {
        if let Some(details) = &mut engine.details
            && let Some(built) = details.get_mut("BuildTime")
        {
            *built = ansi_c(built);
        }
    }
    if !server.components().iter().any(is_engine) {
        let experimental = server.experimental().to_string();
        let details = [
            ("ApiVersion", server.api_version()),
            ("MinAPIVersion", server.min_api_version()),
            ("GitCommit", server.git_commit()),
            ("GoVersion", server.go_version()),
            ("Os", server.os()),
            ("Arch", server.arch()),
            ("BuildTime", server.build_time()),
            ("Experimental", &experimental),
        ];
        let details = details.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let engine = Component {
            name: Some("Engine".into()),
            version: server.version.clone(),
            details: Some(details.into()),
        };
        server.components.get_or_insert_default().push(engine);
    }
    server
}

/// Formats a time like "Mon Jan  2 15:04:05 2006"; other texts stay unchanged.
fn ansi_c(text: &str) -> String {
    let layout = format_description!(
        "[weekday repr:short] [month repr:short] [day padding:space] [hour]:[minute]:[second] [year]"
    );
    time::parse(text)
        .and_then(|at| at.format(layout).ok())
        .unwrap_or_else(|| text.to_owned())
}

fn describe(client: &ClientVersion, server: Option<&VersionInfo>) -> String {
    let (api, own) = (client.api_version(), client.default_api_version());
    let downgraded = if api != own && at_least(own, api) {
        format!(" (downgraded from {own})")
    } else {
        String::new()
    };
    let mut lines = vec![
        "Client:".to_owned(),
        format!(" Version:\t{}", client.version()),
        format!(" API version:\t{api}{downgraded}"),
        format!(" OS/Arch:\t{}/{}", client.os(), client.arch()),
        format!(" Context:\t{}", client.context()),
    ];
    let Some(server) = server else {
        return lines.join("\n");
    };
    let platform = server.platform().name();
    lines.push(format!(
        "\nServer:{}{platform}",
        if platform.is_empty() { "" } else { " " }
    ));
    for component in server.components() {
        lines.push(format!(" {}:", component.name()));
        lines.push(format!("  Version:\t{}", component.version()));
        let details = component.details();
        let detail = |key: &str| details.get(key).map_or("", String::as_str);
        if !is_engine(component) {
            lines.extend(
                details
                    .iter()
                    .map(|(key, value)| format!("  {key}:\t{value}")),
            );
            continue;
        }
        lines.push(format!(
            "  API version:\t{} (minimum version {})",
            detail("ApiVersion"),
            detail("MinAPIVersion")
        ));
        for (title, key) in [
            ("Go version", "GoVersion"),
            ("Git commit", "GitCommit"),
            ("Built", "BuildTime"),
        ] {
            lines.push(format!("  {title}:\t{}", detail(key)));
        }
        lines.push(format!("  OS/Arch:\t{}/{}", detail("Os"), detail("Arch")));
        lines.push(format!("  Experimental:\t{}", detail("Experimental")));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use wsw_engine_types::Decode;

    use super::*;

    #[test]
    fn shows_features_that_a_daemon_lacks() {
        let shown = |details: Value| {
            let engine = json!({"Name": "Engine", "Version": "28.2.2+wsw", "Details": {}});
            let own = json!({"Name": "wsw", "Version": "0.1.0", "Details": details});
            let server =
                with_own_version(VersionInfo::decode(json!({"Components": [engine, own]})));
            describe(&ClientVersion::default(), Some(&server))
        };
        let reduced = shown(json!({"BuiltWithout": "containers"}));
        assert!(
            reduced.ends_with(" wsw:\n  Version:\t0.1.0\n  BuiltWithout:\tcontainers"),
            "{reduced}"
        );
        assert!(!shown(json!({})).contains(" wsw:"));
    }
}
