//! `secret update` and `config update`, which docker does not have: new content under the same name.

use base64::{Engine, engine::general_purpose::STANDARD};
use wsw_api::payload::{PayloadKind, VERSION_OF};
use wsw_engine_types::payload::{Secret, SecretSpec};

use super::{content, create, path};
use crate::{Session, args::Matches, errors::Error};

pub async fn run(session: Session, matches: Matches, kind: PayloadKind) -> Result<(), Error> {
    let (name, file) = (&matches.args[0], &matches.args[1]);
    let bytes = content::read(kind, file).map_err(|why| create::unreadable(kind, file, why))?;
    let current: Secret = session.client.get(&path(kind, name), &[]).await?;
    let current = current.spec.unwrap_or_default();
    create::send(&session, kind, &next_version(current, &bytes)).await
}

/// Builds the request for the next version: new content, and everything else as it is.
fn next_version(current: SecretSpec, bytes: &[u8]) -> SecretSpec {
    let mut labels = current.labels.unwrap_or_default();
    labels.insert(
        VERSION_OF.to_owned(),
        current.name.clone().unwrap_or_default(),
    );
    SecretSpec {
        labels: Some(labels),
        data: Some(STANDARD.encode(bytes)),
        ..current
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::{body, read};

    #[test]
    fn next_version_keeps_name_and_labels() {
        let current = json!({"Name": "db", "Labels": {"a": "b", "wsw.version-of": "first"}, "Data": "b2xk", "Templating": {"Name": "golang"}});
        let current: SecretSpec = read(&current).unwrap().unwrap();
        assert_eq!(
            body(&next_version(current, b"new")),
            json!({"Name": "db", "Labels": {"a": "b", "wsw.version-of": "db"}, "Data": "bmV3", "Templating": {"Name": "golang"}})
        );
    }
}
