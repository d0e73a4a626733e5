//! `swarm confirm`, and the last step of each restore, which says what is suspended.

use super::unlock;
use super::update::{self, Rotate};
use crate::{
    Session,
    args::{Flag, Matches},
    errors::Error,
    format::table,
    output,
    request::part,
    template::Val,
};
use wsw_engine_types::swarm::{ConfirmRequest, Suspended, SuspendedList};

pub(super) const FLAGS: &[Flag] = &[Flag::boolean("all", "Confirm everything that is suspended")];

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Name}}\t{{.Rights}}",
    titles: &[("Name", "SUSPENDED"), ("Rights", "RIGHTS")],
    raw: "",
};

async fn fetch(session: &Session) -> Result<SuspendedList, Error> {
    session.client.get("/wsw/swarm/suspended", &[]).await
}

fn render(items: &[Suspended]) -> Result<String, Error> {
    let row = |it: &Suspended| {
        let fields = [("Name", &it.name), ("Rights", &it.rights)];
        Val::row(
            "suspension",
            fields.map(|(key, it)| (key, table::printable(it))),
        )
    };
    let rows: Vec<Val> = items.iter().map(row).collect();
    table::render(&table::choose(None, false, &COLUMNS), &COLUMNS, &rows)
}

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let names = match (matches.on("all"), matches.args.is_empty()) {
        (true, false) => {
            return Err(Error::plain(
                "--all: name either everything or single objects",
            ));
        }
        (true, true) => vec!["*".to_owned()],
        (false, _) => matches.args.clone(),
    };
    if !names.is_empty() {
        let body = part(&ConfirmRequest { names: Some(names) });
        session
            .client
            .post("/wsw/swarm/confirm", &[], Some(&body))
            .await?;
    }
    match fetch(&session).await?.items.as_slice() {
        [] => output::line("Nothing is suspended."),
        items => output::print(&render(items)?),
    }
}

/// Replaces the unlock key of the backup, and says what waits for an administrator. The daemon leaves the key to
/// the client, because a key that nobody has seen would lock the manager and its later backups for good.
pub(super) async fn after_restore(session: &Session) -> Result<(), Error> {
    let list = match fetch(session).await {
        // A daemon of an earlier version suspends nothing.
        Err(Error::Daemon { status: 404, .. }) => return Ok(()),
        list => list?,
    };
    if list.has_old_unlock_key {
        let rotate = Rotate {
            unlock_key: true,
            ..Rotate::default()
        };
        update::rewrite(session, rotate, |_| Ok(())).await?;
        output::line("The swarm has a new unlock key. Earlier backups still need the old one.")?;
        unlock::print_command(&unlock::fetch_key(session).await?)?;
    }
    if !list.items.is_empty() {
        output::warn(&format!(
            "A backup does not know what was withdrawn after it was made, so these are suspended:\n\n{}\n\
             Remove, renew, demote or revoke again what was withdrawn, and replace again the secrets or the root certificate that were \
             replaced. Then run:\n  wsw swarm confirm --all",
            render(&list.items)?
        ));
    }
    Ok(())
}
