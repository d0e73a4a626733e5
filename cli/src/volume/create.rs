//! `volume create`.

use wsw_api::labels::{MOVE, SCOPE};
use wsw_engine_types::{
    Decode, Empty,
    volume::{NewVolume, Volume},
};

use super::flags::CLUSTER;
use crate::{
    Session,
    args::{Matches, values::pairs},
    errors::Error,
    label_help::warn_of_mistakes,
    output,
    request::part,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    warn_of_mistakes(matches.list("label"), "volume", &[SCOPE, MOVE]);
    let request = NewVolume {
        cluster: matches.any_changed(CLUSTER).then(|| part(&Empty {})),
        driver: Some(matches.text_or("driver", "local").to_owned()),
        options: Some(pairs(matches.list("opt"))),
        labels: Some(pairs(matches.list("label"))),
        name: Some(matches.args.first().cloned().unwrap_or_default()),
    };
    let made = session
        .client
        .post("/volumes/create", &[], Some(&part(&request)))
        .await
        .map(Volume::decode)?;
    output::line(made.name())
}
