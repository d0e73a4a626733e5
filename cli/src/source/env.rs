//! `wsw source env`: single variables of a source's project, which take precedence over its secret.

use super::{DETACH, path, plain, wait};
use crate::{
    Session,
    args::{Arity, Command, Matches, common::go},
    errors::Error,
    output,
    request::part,
};
use std::collections::BTreeMap;
use wsw_engine_types::source::SourceSummary;

pub(super) const ENV: &[Command] = &[
    Command::leaf(
        "ls",
        "STACK",
        "List the names of the variables that were set",
        Arity::Exact(1),
        go!(ls),
    )
    .aliases(&["list"], &["source env ls", "source env list"]),
    Command::leaf(
        "rm",
        "[OPTIONS] STACK NAME [NAME...]",
        "Remove variables, and deploy that",
        Arity::AtLeast(2),
        go!(remove),
    )
    .flags(&[&[DETACH]])
    .aliases(&["remove"], &["source env rm", "source env remove"]),
    Command::leaf(
        "set",
        "[OPTIONS] STACK NAME[=VALUE] [NAME[=VALUE]...]",
        "Set variables, and deploy them; a name alone takes its value from your environment",
        Arity::AtLeast(2),
        go!(set),
    )
    .flags(&[&[DETACH]]),
];

async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let source: SourceSummary = session.client.get(&path(&matches, ""), &[]).await?;
    if !source.env_secret.is_empty() {
        let secret = plain(&source.env_secret);
        output::warn(&format!("Further variables are in the secret {secret}."));
    }
    (source.variables.iter()).try_for_each(|name| output::line(&plain(name)))
}

async fn set(session: Session, matches: Matches) -> Result<(), Error> {
    let variable = |text: &String| match text.split_once('=') {
        Some((name, value)) => Ok((name.to_owned(), Some(value.to_owned()))),
        None => match std::env::var(text) {
            Ok(value) => Ok((text.clone(), Some(value))),
            Err(_) => Err(Error::Plain(format!(
                "{text} is not in your environment; write {text}=VALUE"
            ))),
        },
    };
    let all = matches.args.iter().skip(1).map(variable);
    change(&session, &matches, all.collect::<Result<_, _>>()?).await
}

async fn remove(session: Session, matches: Matches) -> Result<(), Error> {
    let all = matches.args.iter().skip(1).map(|name| (name.clone(), None));
    change(&session, &matches, all.collect()).await
}

async fn change(
    session: &Session,
    matches: &Matches,
    variables: BTreeMap<String, Option<String>>,
) -> Result<(), Error> {
    let body = part(&variables);
    (session.client)
        .post(&path(matches, "/env"), &[], Some(&body))
        .await?;
    wait(session, matches).await
}
