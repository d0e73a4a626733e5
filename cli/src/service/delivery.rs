//! `service promote` and `service refresh`.

use crate::{Session, args::Matches, client::escape, errors::Error, output};
use http::Method;
use std::time::Duration;
use wsw_engine_types::source::FollowedImage;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub async fn promote(session: Session, matches: Matches) -> Result<(), Error> {
    let name = &matches.args[0];
    let path = format!("/wsw/services/{}/promote", escape(name));
    session
        .client
        .stream(Method::POST, &path, &[], None)
        .await?;
    output::line(name)
}

/// Returns once the registry has answered, and any release has begun.
pub async fn refresh(session: Session, matches: Matches) -> Result<(), Error> {
    let path = format!("/wsw/services/{}/image", escape(&matches.args[0]));
    session
        .client
        .stream(Method::POST, &path, &[], None)
        .await?;
    loop {
        let image: FollowedImage = session.client.get(&path, &[]).await?;
        match image.error.replace(char::is_control, " ") {
            _ if image.is_asking => tokio::time::sleep(POLL_INTERVAL).await,
            error if error.is_empty() => {
                return output::line(&format!("{} {}.", image.name, image.status));
            }
            error => return Err(Error::Plain(format!("{}: {error}", image.name))),
        }
    }
}
