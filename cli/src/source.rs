//! `wsw source`: the Git repositories that stacks follow.

mod env;

use crate::{
    Session,
    args::{
        Arity, Command, Flag, Matches,
        common::{FORMAT, go},
        values,
    },
    client::escape,
    errors::Error,
    format::{table, time, units},
    log_stream, output,
    request::part,
    service::progress::{Display, Line},
    template::Val,
    text_file,
};
use http::Method;
use std::time::{Duration, Instant};
use wsw_engine_types::source::{SourceRequest, SourceState, SourceSummary};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Time for which the daemon may be unreachable or without a leader.
const OUTAGE: Duration = Duration::from_secs(120);
/// Digits of a commit's id in a table.
const SHORT_COMMIT: usize = 7;

const DETACH: Flag = Flag::boolean("detach", "Do not wait for the deployment").short('d');
const SETTINGS: &[Flag] = &[
    DETACH,
    Flag::string(
        "env-secret",
        "Secret with the project's variables, in the form of .env",
    ),
    Flag::list(
        "file",
        "Compose file in the repository (default: those that wsw deploy finds)",
    )
    .short('f'),
    Flag::duration(
        "interval",
        "Time between two requests to the repository (default 1m)",
    ),
    Flag::string(
        "known-hosts",
        "File with the keys of the SSH server (default: those of the first contact)",
    ),
    Flag::list(
        "login-for",
        "Also send the login to submodules at or below this address",
    ),
    Flag::string(
        "login-secret",
        "Secret with a token, USER:PASSWORD, or a deploy key for SSH",
    ),
    Flag::string("max-size", "Largest size of a checkout (default 2g)"),
    Flag::list("profile", "Also deploy the services of this profile"),
    Flag::string(
        "registry-secret",
        "Secret with logins for registries, in the form of Docker's config.json",
    ),
];
const LOGS: &[Flag] = &[
    Flag::boolean("follow", "Follow log output").short('f'),
    Flag::string(
        "release",
        "Show the output of the deployment that made this release",
    ),
    Flag::string(
        "since",
        "Show logs since a timestamp, or a relative time such as \"42m\" (default: the last commit)",
    ),
    Flag::boolean("timestamps", "Show timestamps").short('t'),
];
const FORCE: Flag = Flag::boolean(
    "force",
    "Deploy even if a service leaves its data behind and starts empty",
);

pub const SOURCE: &[Command] = &[
    Command::leaf(
        "add",
        "[OPTIONS] STACK URL[#BRANCH[:DIRECTORY]]",
        "Deploy each commit of a branch or tag to a stack",
        Arity::Exact(2),
        go!(add),
    )
    .flags(&[SETTINGS]),
    Command::group(
        "env",
        "Manage single variables of a source's project",
        env::ENV,
    ),
    Command::leaf(
        "logs",
        "[OPTIONS] STACK",
        "Show the output of the last deployment",
        Arity::Exact(1),
        go!(logs),
    )
    .flags(&[LOGS]),
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List sources with their commits, errors and drift",
        Arity::Exact(0),
        go!(ls),
    )
    .flags(&[&[FORMAT]])
    .aliases(&["list"], &["source ls", "source list"]),
    Command::leaf(
        "pause",
        "STACK",
        "Stop deploying the commits of a source",
        Arity::Exact(1),
        go!(pause),
    ),
    Command::leaf(
        "resume",
        "STACK",
        "Deploy the commits of a paused source again",
        Arity::Exact(1),
        go!(resume),
    ),
    Command::leaf(
        "rm",
        "STACK",
        "Remove a source, and leave its stack as it is",
        Arity::Exact(1),
        go!(remove),
    )
    .aliases(&["remove"], &["source rm", "source remove"]),
    Command::leaf(
        "sync",
        "[OPTIONS] STACK",
        "Deploy the current commit now, even if it was tried before",
        Arity::Exact(1),
        go!(sync),
    )
    .flags(&[&[DETACH, FORCE]]),
    Command::leaf(
        "update",
        "[OPTIONS] STACK [URL[#BRANCH[:DIRECTORY]]]",
        "Change a source, and deploy it; an empty value removes a setting",
        Arity::Between(1, 2),
        go!(update),
    )
    .flags(&[SETTINGS]),
];

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Stack}}\t{{.Address}}\t{{.State}}\t{{.Commit}}\t{{.Release}}\t{{.Since}}\t{{.Drift}}\t{{.Error}}",
    titles: &[
        ("Stack", "STACK"),
        ("Address", "ADDRESS"),
        ("State", "STATE"),
        ("Commit", "COMMIT"),
        ("Release", "RELEASE"),
        ("Since", "SINCE"),
        ("Drift", "DRIFT"),
        ("Error", "ERROR"),
        ("Webhook", "WEBHOOK"),
        ("KnownHosts", "KNOWN HOSTS"),
        ("Options", "OPTIONS"),
    ],
    raw: "stack: {{.Stack}}\naddress: {{.Address}}\nstate: {{.State}}\n",
};

fn path(matches: &Matches, rest: &str) -> String {
    format!("/wsw/stacks/{}/source{rest}", escape(&matches.args[0]))
}

fn plain(text: &str) -> String {
    text.trim().replace(char::is_control, " ")
}

/// Returns the settings as the flags that set them.
fn options(source: &SourceSummary) -> String {
    let interval =
        wsw_api::template::numbers::duration(source.interval.try_into().unwrap_or(i64::MAX));
    let max_size = source.max_size.to_string();
    let single = [
        ("login-secret", &source.login_secret),
        ("env-secret", &source.env_secret),
        ("registry-secret", &source.registry_secret),
        ("interval", &interval),
        ("max-size", &max_size),
    ];
    let all = (single.into_iter().filter(|(_, value)| !value.is_empty()))
        .chain(source.login_for.iter().map(|it| ("login-for", it)))
        .chain(source.files.iter().map(|it| ("file", it)))
        .chain(source.profiles.iter().map(|it| ("profile", it)));
    Vec::from_iter(all.map(|(flag, value)| format!("--{flag}={value}"))).join(" ")
}

fn row(source: &SourceSummary) -> Val {
    let since = Some(&source.since).filter(|it| !it.is_empty());
    let since = since.map(|it| format!("{} ago", units::human_duration(time::since(it))));
    let release = Some(source.release).filter(|number| *number > 0);
    let fields = [
        ("Address", source.address.clone()),
        ("Commit", source.commit.chars().take(SHORT_COMMIT).collect()),
        ("Drift", source.drift.join(", ")),
        ("Error", source.error.clone()),
        ("KnownHosts", source.known_hosts.clone()),
        ("Options", options(source)),
        (
            "Release",
            release.map(|it| it.to_string()).unwrap_or_default(),
        ),
        ("Since", since.unwrap_or_default()),
        ("Stack", source.stack.clone()),
        ("State", source.state.as_str().to_owned()),
        ("Webhook", source.webhook.clone()),
    ];
    Val::row(
        "source",
        fields.map(|(name, text)| (name, Val::from(plain(&text)))),
    )
}

async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let all: Vec<SourceSummary> = session.client.get("/wsw/sources", &[]).await?;
    let format = table::choose(matches.text("format"), false, &COLUMNS);
    output::print(&table::render(
        &format,
        &COLUMNS,
        &Vec::from_iter(all.iter().map(row)),
    )?)
}

fn request(matches: &Matches) -> Result<SourceRequest, Error> {
    let text = |flag| matches.text(flag).map(str::to_owned);
    let list = |flag| {
        let values = matches.list(flag).iter().filter(|it| !it.is_empty());
        matches.changed(flag).then(|| values.cloned().collect())
    };
    let size =
        |text| values::size(text).ok_or_else(|| Error::plain("--max-size: use a size such as 2g"));
    let keys = |path: &str| match path {
        "" => Ok(String::new()),
        path => text_file::read(path)
            .map_err(|why| Error::Plain(format!("--known-hosts: {path}: {why}"))),
    };
    let request = SourceRequest {
        address: matches.args.get(1).cloned(),
        login_secret: text("login-secret"),
        env_secret: text("env-secret"),
        registry_secret: text("registry-secret"),
        login_for: list("login-for"),
        files: list("file"),
        profiles: list("profile"),
        interval: matches
            .nanos("interval")
            .map(|it| it.try_into().unwrap_or(0)),
        max_size: matches.text("max-size").map(size).transpose()?,
        known_hosts: matches
            .text("known-hosts")
            .map(keys)
            .transpose()?
            .map(|it| it.replace('\r', "")),
    };
    if request.address().starts_with("http://") && !request.login_secret().is_empty() {
        output::warn("WARNING: over http:// the login and the code travel without encryption");
    }
    Ok(request)
}

async fn add(session: Session, matches: Matches) -> Result<(), Error> {
    let (client, body) = (&session.client, part(&request(&matches)?));
    client.post(&path(&matches, ""), &[], Some(&body)).await?;
    let source: SourceSummary = client.get(&path(&matches, ""), &[]).await?;
    output::line(&format!(
        "Webhook: POST {} at any host of the swarm's routes",
        source.webhook
    ))?;
    wait(&session, &matches).await
}

async fn update(session: Session, matches: Matches) -> Result<(), Error> {
    let body = part(&request(&matches)?);
    session
        .client
        .post(&path(&matches, "/update"), &[], Some(&body))
        .await?;
    wait(&session, &matches).await
}

async fn sync(session: Session, matches: Matches) -> Result<(), Error> {
    let (path, query) = (
        path(&matches, "/sync"),
        [("force", matches.on("force").to_string())],
    );
    session
        .client
        .stream(Method::POST, &path, &query, None)
        .await?;
    wait(&session, &matches).await
}

async fn act(
    session: &Session,
    matches: &Matches,
    method: Method,
    rest: &str,
) -> Result<(), Error> {
    session
        .client
        .stream(method, &path(matches, rest), &[], None)
        .await?;
    output::line(&matches.args[0])
}

async fn pause(session: Session, matches: Matches) -> Result<(), Error> {
    act(&session, &matches, Method::POST, "/pause").await
}

async fn resume(session: Session, matches: Matches) -> Result<(), Error> {
    act(&session, &matches, Method::POST, "/resume").await
}

async fn remove(session: Session, matches: Matches) -> Result<(), Error> {
    act(&session, &matches, Method::DELETE, "").await
}

async fn logs(session: Session, matches: Matches) -> Result<(), Error> {
    let mut query = log_stream::query(&matches, &["since"], false)?;
    query.extend(matches.text("release").map(|it| ("release", it.to_owned())));
    log_stream::copy(&session, &path(&matches, "/logs"), &query, false).await
}

/// Shows the state of the deployment that was asked for, until it has an outcome.
async fn wait(session: &Session, matches: &Matches) -> Result<(), Error> {
    let stack = &matches.args[0];
    let (mut display, mut answered) = (Display::new(false), Instant::now());
    while !matches.on("detach") {
        let source: SourceSummary = match session.client.get(&path(matches, ""), &[]).await {
            Err(Error::Connect(_) | Error::Daemon { status: 503, .. })
                if answered.elapsed() < OUTAGE =>
            {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            source => source?,
        };
        answered = Instant::now();
        let (commit, error) = (
            source.commit.get(..SHORT_COMMIT).unwrap_or_default(),
            plain(&source.error),
        );
        let advice = match source.state {
            SourceState::Current if source.release == 0 => {
                return output::line(&format!("{stack} is as commit {commit} says."));
            }
            SourceState::Current => {
                return output::line(&format!(
                    "{stack} runs commit {commit}, as release {}.",
                    source.release
                ));
            }
            SourceState::Pending => {
                return output::line(&format!(
                    "Commit {commit} is pending, as release {}: {error}",
                    source.release
                ));
            }
            SourceState::Paused => {
                let note = if error.is_empty() { "" } else { " Note: " };
                return output::line(&format!("The source of {stack} is paused.{note}{error}"));
            }
            SourceState::Retrying => format!(
                "The swarm tries again by itself. To change the source: wsw source update {stack}"
            ),
            SourceState::Failed | SourceState::RolledBack => format!(
                "Commit {commit} is not deployed; see wsw source logs {stack}. Push a correction, or run wsw source sync {stack}"
            ),
            state => {
                let reason = if error.is_empty() {
                    error
                } else {
                    format!("; {error}")
                };
                display.show(Line::action(stack, format!("{}{reason}", state.as_str())))?;
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        return Err(Error::Plain(format!("{error}\n{advice}")));
    }
    Ok(())
}
