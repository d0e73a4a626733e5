//! `secret create` and `config create`.

use base64::{Engine, engine::general_purpose::STANDARD};
use wsw_api::payload::PayloadKind;
use wsw_engine_types::{Created, Decode, Driver, payload::SecretSpec};

use super::{content, list_path};
use crate::{
    Session,
    args::{Matches, values::pairs},
    errors::Error,
    output,
    request::{body, set},
};

pub async fn run(session: Session, matches: Matches, kind: PayloadKind) -> Result<(), Error> {
    let spec = spec(kind, &matches)?;
    send(&session, kind, &spec).await
}

/// Creates the object and prints its ID. A config has the same JSON as a secret without a driver.
pub async fn send(session: &Session, kind: PayloadKind, spec: &SecretSpec) -> Result<(), Error> {
    let path = format!("{}/create", list_path(kind));
    let made = session
        .client
        .post(&path, &[], Some(&body(spec)))
        .await
        .map(Created::decode)?;
    output::line(made.id())
}

fn spec(kind: PayloadKind, matches: &Matches) -> Result<SecretSpec, Error> {
    let argument = |at: usize| matches.args.get(at).cloned().unwrap_or_default();
    let file = argument(1);
    let driver = |flag: &str| {
        let name = set(matches.text_or(flag, "").to_owned())?;
        Some(Driver {
            name: Some(name),
            options: None,
        })
    };
    let mut spec = SecretSpec {
        name: set(argument(0)),
        labels: Some(pairs(matches.list("label"))),
        data: None,
        driver: driver("driver"),
        templating: driver("template-driver"),
    };
    if spec.driver.is_none() {
        let bytes = content::read(kind, &file).map_err(|why| unreadable(kind, &file, why))?;
        spec.data = Some(STANDARD.encode(bytes));
    } else if !file.is_empty() {
        return Err(Error::plain(
            "When using secret driver secret data must be empty",
        ));
    }
    Ok(spec)
}

/// Error for content that cannot be read; docker has another text for configs.
pub fn unreadable(kind: PayloadKind, file: &str, why: String) -> Error {
    Error::Plain(match kind {
        PayloadKind::Secret => why,
        PayloadKind::Config => format!("Error reading content from {file:?}: {why}"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        args::{Outcome, parse},
        commands,
    };

    fn request(kind: PayloadKind, words: &[&str]) -> Result<serde_json::Value, String> {
        let mut all = vec![kind.as_str().to_owned(), "create".to_owned()];
        all.extend(words.iter().map(|word| (*word).to_owned()));
        let Ok(Outcome::Run { leaf, .. }) = parse(&commands::ROOT, &all) else {
            panic!("{words:?} is refused");
        };
        let spec = spec(kind, &leaf).map_err(|error| error.to_string())?;
        Ok(body(&spec))
    }

    #[test]
    fn sends_what_docker_sends() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "hi").unwrap();
        let path = file.path().to_str().unwrap();
        let words = ["-l", "a=b", "-l", "c", "--template-driver", "golang"];
        assert_eq!(
            request(PayloadKind::Secret, &[&words[..], &["x", path]].concat()),
            Ok(
                json!({"Name": "x", "Labels": {"a": "b", "c": ""}, "Data": "aGk=", "Templating": {"Name": "golang"}})
            )
        );
        assert_eq!(
            request(PayloadKind::Config, &["y", path]),
            Ok(json!({"Name": "y", "Labels": {}, "Data": "aGk="}))
        );
        assert_eq!(
            request(PayloadKind::Secret, &["-d", "drv", "x"]),
            Ok(json!({"Name": "x", "Labels": {}, "Driver": {"Name": "drv"}}))
        );
    }

    #[test]
    fn refuses_content_as_docker_does() {
        assert_eq!(
            request(PayloadKind::Secret, &["x"]).unwrap_err(),
            "secret file is required"
        );
        assert_eq!(
            request(PayloadKind::Secret, &["-d", "drv", "x", "-"]).unwrap_err(),
            "When using secret driver secret data must be empty"
        );
        assert_eq!(
            request(PayloadKind::Config, &["x", ""]).unwrap_err(),
            "Error reading content from \"\": config file is required"
        );
    }
}
