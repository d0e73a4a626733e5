//! `wsw stack grant`, `revoke` and `grants`: what stacks may ask of hosts, names, ports and other stacks.

use crate::{
    Session,
    args::{
        Arity, Command, Flag, Matches,
        common::{FORMAT, go},
    },
    client::escape,
    confirm,
    errors::Error,
    format::table,
    output,
    request::{part, set},
    template::Val,
};
use wsw_api::access::{self, Grant};
use wsw_engine_types::{
    Updated,
    access::{GrantChange, StackGrants},
};

/// One flag for each kind of grant.
const KINDS: &[Flag] = &[
    Flag::list("backup-to", "Place for the backups of volumes"),
    Flag::list("bind", "Bind mount of exactly this PATH, or PATH:ro"),
    Flag::list("host", "Routes for HOST, HOST/PATH or *.DOMAIN"),
    Flag::string("memory", "Limit of the sum of the tasks' memory limits"),
    Flag::boolean("metadata", "Connections to the metadata service of a cloud"),
    Flag::list(
        "own",
        "Ownership of an existing volume:NAME, store:NAME or image:NAME",
    ),
    Flag::list("port", "Published port, such as 5432, 53/udp or 8000-8010"),
    Flag::boolean(
        "privileged",
        "Capabilities, devices and all else that gives control of a node",
    ),
    Flag::list("registry", "Images only from this HOST or HOST/PATH"),
    Flag::list(
        "share",
        "Use of another stack's object: NAME, or KIND:NAME such as network:proxy",
    ),
];
const CURRENT: &[Flag] = &[
    Flag::boolean("current", "Also grant what the stack's services use now"),
    Flag::boolean("force", "Do not prompt for --current").short('f'),
];
const ALL: &[Flag] = &[Flag::boolean(
    "all",
    "Remove the record of grants: the stack has no limits, and only administrators change it",
)];

pub const GRANT: Command = Command::leaf(
    "grant",
    "[OPTIONS] STACK",
    "Open a stack to users, and allow what it may ask for",
    Arity::Exact(1),
    go!(grant),
)
.flags(&[KINDS, CURRENT]);

pub const GRANTS: Command = Command::leaf(
    "grants",
    "[OPTIONS] [STACK]",
    "List the grants of stacks",
    Arity::AtMost(1),
    go!(ls),
)
.flags(&[&[FORMAT]]);

pub const REVOKE: Command = Command::leaf(
    "revoke",
    "[OPTIONS] STACK",
    "Withdraw grants of a stack",
    Arity::Exact(1),
    go!(revoke),
)
.flags(&[KINDS, ALL]);

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Stack}}\t{{.Grant}}",
    titles: &[("Stack", "STACK"), ("Grant", "GRANT")],
    raw: "",
};

fn path(stack: &str) -> Result<String, Error> {
    super::check_name(stack)?;
    Ok(format!("/wsw/stacks/{}/grants", escape(stack)))
}

/// Returns the grants of the flags, in the form of the API.
fn given(matches: &Matches) -> Vec<String> {
    let values = |flag: &Flag| match flag.is_boolean() {
        true => Vec::from_iter(matches.on(flag.long).then(String::new)),
        false => matches.list(flag.long).to_vec(),
    };
    let texts = KINDS.iter().flat_map(|flag| {
        let values = values(flag).into_iter();
        values.map(|value| format!("{}={value}", flag.long))
    });
    texts.collect()
}

fn read(text: &str) -> wsw_api::Result<Grant> {
    let (flag, value) = text.split_once('=').unwrap_or((text, ""));
    Grant::parse(flag, value)
}

/// Returns a grant of the API as its flag. One of a later version stays as it is.
fn shown(text: &str) -> String {
    read(text).map_or_else(|_| format!("--{text:?}"), |grant| grant.to_string())
}

async fn change(session: &Session, stack: &str, change: GrantChange) -> Result<(), Error> {
    let (path, body) = (path(stack)?, part(&change));
    let answer: Updated = session.client.post_with(&path, &[], &body, &[]).await?;
    for warning in answer.warnings() {
        output::warn(&format!("WARNING: {warning}"));
    }
    output::line(stack)
}

async fn grant(session: Session, matches: Matches) -> Result<(), Error> {
    let (stack, mut add) = (&matches.args[0], given(&matches));
    if matches.on("current") {
        let known: StackGrants = session.client.get(&path(stack)?, &[]).await?;
        let missing = known.missing.iter().map(|text| read(text));
        let missing = missing.collect::<Result<Vec<_>, _>>();
        let missing = missing.map_err(|error| Error::Plain(error.message))?;
        let command = access::command(stack, &missing);
        match matches.on("force") {
            _ if missing.is_empty() => {}
            true => output::warn(&command),
            false => confirm::require(&format!("This will run: {command}"))?,
        }
        add.extend(known.missing);
    }
    let (add, remove) = (set(add), None);
    change(&session, stack, GrantChange { add, remove }).await
}

async fn revoke(session: Session, matches: Matches) -> Result<(), Error> {
    let stack = &matches.args[0];
    match (matches.on("all"), set(given(&matches))) {
        (true, None) => {
            session.client.delete(&path(stack)?, &[]).await?;
            output::line(stack)
        }
        (false, remove @ Some(_)) => {
            change(&session, stack, GrantChange { add: None, remove }).await
        }
        _ => Err(Error::plain("name either the grants to withdraw, or --all")),
    }
}

async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let mut all: Vec<StackGrants> = session.client.get("/wsw/grants", &[]).await?;
    if let Some(stack) = matches.args.first() {
        all.retain(|it| it.stack == *stack);
        if all.is_empty() {
            return Err(Error::Plain(format!("stack {stack} has no grants")));
        }
    }
    let mut rows = Vec::new();
    for StackGrants { stack, grants, .. } in &all {
        // A stack with a record and no grant has a line, too.
        let none = grants.is_empty().then(String::new);
        for grant in grants.iter().map(|text| shown(text)).chain(none) {
            let fields = [
                ("Grant", Val::from(grant)),
                ("Stack", table::printable(stack)),
            ];
            rows.push(Val::row("grant", fields));
        }
    }
    let format = table::choose(matches.text("format"), false, &COLUMNS);
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}
