//! `wsw volume`.

mod backups;
pub mod cluster;
pub mod commands;
pub mod contents;
mod create;
pub mod flags;
mod ls;
mod moving;
mod prune;
mod standby;
pub mod transfer;

pub use backups::{back_up, back_up_since, outcome, recover, restore, snapshots};
pub use cluster::{claim, release};
pub use create::run as create;
pub use ls::run as ls;
pub use moving::{cancel, run as move_to};
pub use prune::run as prune;
pub use standby::promote;

use crate::{
    Session,
    args::Matches,
    client::escape,
    errors::Error,
    format::inspect::{Inspection, Inspector},
    output,
};

/// Runs `volume inspect`.
pub async fn inspect(session: Session, matches: Matches) -> Result<(), Error> {
    let mut inspector = Inspector::new(matches.text("format"))?;
    for volume in &matches.args {
        inspector.add(
            session
                .client
                .get_text(&format!("/volumes/{}", escape(volume)), &[])
                .await
                .map(Inspection::Raw),
        );
    }
    inspector.finish()
}

/// Runs `volume rm`.
pub async fn rm(session: Session, matches: Matches) -> Result<(), Error> {
    let query = if matches.on("force") {
        vec![("force", "1".to_owned())]
    } else {
        Vec::new()
    };
    let mut errors = Vec::new();
    for volume in &matches.args {
        match session
            .client
            .delete(&format!("/volumes/{}", escape(volume)), &query)
            .await
        {
            Ok(_) => output::line(volume)?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}

/// Runs `volume update`, which applies to volumes of CSI plugins only; wsw has none.
pub async fn update(session: Session, matches: Matches) -> Result<(), Error> {
    let name = matches.args.first().map(String::as_str).unwrap_or_default();
    session
        .client
        .get_text(&format!("/volumes/{}", escape(name)), &[])
        .await?;
    Err(Error::plain("can only update cluster volumes"))
}
