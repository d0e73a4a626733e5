//! `wsw context`: named addresses of daemons with their certificates, shared with docker's client.

mod archive;
mod files;

pub use files::{Context, DEFAULT, Keys, find};

use crate::{
    Session,
    args::{
        Arity, Command, Flag, Matches,
        common::{FORMAT, go},
    },
    errors::{Error, os_text},
    format::table,
    output,
    template::Val,
};
use std::{fs::File, io};

const LS: &[Flag] = &[
    FORMAT,
    Flag::boolean("quiet", "Only show context names").short('q'),
];

pub const CONTEXT: &[Command] = &[
    Command::leaf(
        "import",
        "CONTEXT FILE|-",
        "Import a context from a tar file",
        Arity::Exact(2),
        go!(import),
    )
    .offline(),
    Command::leaf("ls", "[OPTIONS]", "List contexts", Arity::None, go!(ls))
        .flags(&[LS])
        .aliases(&["list"], &["context ls", "context list"])
        .offline(),
    Command::leaf(
        "rm",
        "CONTEXT [CONTEXT...]",
        "Remove one or more contexts",
        Arity::AtLeast(1),
        go!(rm),
    )
    .aliases(&["remove"], &["context rm", "context remove"])
    .offline(),
];

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Name}}\t{{.Description}}\t{{.DockerEndpoint}}",
    titles: &[
        ("Name", "NAME"),
        ("Description", "DESCRIPTION"),
        ("DockerEndpoint", "DOCKER ENDPOINT"),
    ],
    raw: "",
};

async fn import(_: Session, matches: Matches) -> Result<(), Error> {
    let (name, path) = (&matches.args[0], &matches.args[1]);
    let read = match path.as_str() {
        "-" => Context::unpack(io::stdin()),
        path => File::open(path).and_then(Context::unpack),
    };
    let context = read.map_err(|error| Error::Plain(format!("{path}: {}", os_text(&error))))?;
    Context::check_name(name, None)?;
    context.save(name)?;
    output::line(name)
}

async fn ls(_: Session, matches: Matches) -> Result<(), Error> {
    let row = |(name, context): (String, Context)| {
        let fields = [
            ("Description", table::printable(&context.description)),
            ("DockerEndpoint", table::printable(&context.host)),
            ("Name", table::printable(&name)),
        ];
        Val::row("context", fields)
    };
    let rows: Vec<Val> = files::list().into_iter().map(row).collect();
    let quiet = matches.on("quiet").then_some("{{.Name}}");
    let format = table::choose(matches.text("format").or(quiet), false, &COLUMNS);
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

async fn rm(_: Session, matches: Matches) -> Result<(), Error> {
    let removed = |name: &String| files::remove(name).and_then(|()| output::line(name));
    let errors = matches.args.iter().filter_map(|name| removed(name).err());
    Error::join(errors.collect())
}
