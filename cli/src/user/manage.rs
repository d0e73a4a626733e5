//! The commands with which an administrator manages users.

use super::certificate::{self, Key};
use crate::{
    Session,
    args::{Matches, moment, values},
    client::escape,
    errors::Error,
    format::table,
    output, platform,
    request::{part, set},
    template::Val,
    text_file,
};
use wsw_engine_types::access::{Credentials, LoginOptions, UserRequest, UserSummary};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Name}}\t{{.Role}}\t{{.Stacks}}\t{{.ExpiresAt}}\t{{.Login}}",
    titles: &[
        ("Name", "NAME"),
        ("Role", "ROLE"),
        ("Stacks", "STACKS"),
        ("CreatedAt", "CREATED"),
        ("ExpiresAt", "EXPIRES"),
        ("Login", "LOGIN"),
    ],
    raw: "",
};

fn path(user: &str, action: &str) -> String {
    format!("/wsw/users/{}{action}", escape(user))
}

fn request(matches: &Matches) -> Result<UserRequest, Error> {
    let text = |flag| matches.text(flag).map(str::to_owned);
    // The text is shown to everybody who logs in.
    let read = |path: &str| {
        let why = match text_file::read(path) {
            Ok(text) if text.contains("PRIVATE KEY") => "it contains a private key".to_owned(),
            Ok(text) if certificate::authority(&text).is_ok() => return Ok(text),
            Ok(_) => "it contains no certificate".to_owned(),
            Err(why) => why.to_string(),
        };
        Err(Error::Plain(format!("--issuer-ca {path}: {why}")))
    };
    let stacks = matches.list("stack").iter().flat_map(|it| it.split(','));
    let claims = values::pairs(matches.list("claim"));
    if claims.len() < matches.list("claim").len() {
        return Err(Error::plain(
            "--claim: name each claim once; another value needs another user",
        ));
    }
    Ok(UserRequest {
        name: Some(matches.args[0].clone()),
        role: text("role"),
        stacks: set(stacks.map(str::to_owned).collect()),
        lifetime: matches.text("expires").and_then(moment::period),
        certificate_request: None,
        issuer: text("issuer"),
        issuer_ca: matches.text("issuer-ca").map(read).transpose()?,
        client_id: text("client-id"),
        claims: set(claims),
    })
}

pub async fn create(session: Session, matches: Matches) -> Result<(), Error> {
    let logs_in = matches.changed("issuer");
    issue(&session, "/wsw/users/create", &matches, logs_in).await
}

pub async fn renew(session: Session, matches: Matches) -> Result<(), Error> {
    let name = &matches.args[0];
    let users: Vec<UserSummary> = session.client.get("/wsw/users", &[]).await?;
    let gets_context = |it: &UserSummary| it.name == *name && it.issuer.is_empty();
    let logs_in = !users.iter().any(gets_context);
    issue(&session, &path(name, "/renew"), &matches, logs_in).await
}

/// Prints a context, or the command with which the user logs in.
async fn issue(
    session: &Session,
    path: &str,
    matches: &Matches,
    logs_in: bool,
) -> Result<(), Error> {
    let name = &matches.args[0];
    if !logs_in && output::stdout_is_terminal() {
        return Err(Error::Plain(format!(
            "the context is a tar file with a key, so redirect the output: > {name}.dockercontext"
        )));
    }
    let key = Key::new()?;
    let body = part(&UserRequest {
        certificate_request: Some(key.request.clone()),
        ..request(matches)?
    });
    let answer: Credentials = session.client.post_with(path, &[], &body, &[]).await?;
    if answer.certificate.is_empty() {
        let (_, digest) = certificate::authority(&answer.authority)?;
        output::warn(&format!(
            "User {name} logs in with ID tokens for the audience {}:",
            answer.audience
        ));
        return output::line(&format!("wsw user login {} --ca {digest}", answer.host));
    }
    let host = answer.host.clone();
    let archive = key.into_context(answer, name.clone()).pack(name)?;
    platform::make_output_private();
    output::bytes(&archive).map_err(|error| {
        Error::Plain(format!(
            "the context was not written: {error}\nFor a new one: wsw user renew {name}"
        ))
    })?;
    output::warn(&format!(
        "This is the context of {name} for {host}. Keep it like a password, and use it with:\n  wsw context import NAME FILE"
    ));
    Ok(())
}

pub async fn update(session: Session, matches: Matches) -> Result<(), Error> {
    if !matches.any_changed(&["role", "stack"]) {
        return Err(Error::plain("name what to change: --role or --stack"));
    }
    let (name, body) = (&matches.args[0], part(&request(&matches)?));
    let path = path(name, "/update");
    session.client.post(&path, &[], Some(&body)).await?;
    output::line(name)
}

pub async fn rm(session: Session, matches: Matches) -> Result<(), Error> {
    let mut errors = Vec::new();
    for name in &matches.args {
        match session.client.delete(&path(name, ""), &[]).await {
            Ok(_) => output::line(name)?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}

fn row(user: &UserSummary) -> Val {
    let claims = user.claims.iter();
    let claims = claims.map(|(name, value)| format!(" {name}={value}"));
    let login = user.issuer.clone() + &claims.collect::<String>();
    let fields = [
        ("CreatedAt", &user.created_at),
        ("ExpiresAt", &user.expires_at),
        ("Login", &login),
        ("Name", &user.name),
        ("Role", &user.role),
        ("Stacks", &user.stacks.join(",")),
    ];
    Val::row("user", fields.map(|(key, it)| (key, table::printable(it))))
}

pub async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let users: Vec<UserSummary> = session.client.get("/wsw/users", &[]).await?;
    let format = table::choose(matches.text("format"), false, &COLUMNS);
    let rows: Vec<Val> = users.iter().map(row).collect();
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

pub async fn whoami(session: Session, _: Matches) -> Result<(), Error> {
    let user: UserSummary = session.client.get("/wsw/user", &[]).await?;
    // A swarm without a port for users has no authority to show.
    let options = session.client.get::<LoginOptions>("/wsw/login", &[]).await;
    let options = options.unwrap_or_default();
    let digest = certificate::authority(&options.authority).map(|(_, digest)| digest);
    let lines = [
        ("User", user.name),
        ("Role", user.role),
        ("Stacks", user.stacks.join(", ")),
        ("Expires", user.expires_at),
        ("Authority", digest.unwrap_or_default()),
        ("Audience", options.audience),
    ];
    let mut shown = lines.iter().filter(|(_, value)| !value.is_empty());
    shown.try_for_each(|(key, value)| output::line(&format!("{key}: {value}")))
}
