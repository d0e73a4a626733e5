//! Registry credentials: from `$DOCKER_AUTH_CONFIG`, from docker's `config.json` (`auths`), and
//! from the helper programs that it names (`credsStore`, `credHelpers`).
//!
//! Owns: the lookup for an image's registry, the `X-Registry-Auth` header, and the changes of
//! `login` and `logout`.
//! Never: prints a credential.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::Once;

use base64::{Engine, engine::general_purpose::STANDARD, engine::general_purpose::URL_SAFE};
use serde::Deserialize;
use serde_json::{Value, json};
use wsw_api::reference::{DEFAULT_DOMAIN, Parts};
use wsw_engine_types::system::AuthConfig;
use wsw_gojson::field;

use super::{
    errors::Error,
    json::text,
    output,
    request::set,
    settings::{self, Settings},
};

/// docker's key for Docker Hub.
pub const DOCKER_HUB: &str = "https://index.docker.io/v1/";
/// Variable with credentials, as CI systems set it.
const VARIABLE: &str = "DOCKER_AUTH_CONFIG";

/// Returns the registry of an image as `config.json` names it.
pub fn server_of(image: &str) -> String {
    match Parts::split(image).domain_and_path() {
        (DEFAULT_DOMAIN, _) => DOCKER_HUB.to_owned(),
        (domain, _) => domain.to_owned(),
    }
}

/// Extracts the host from a key of the file: old files have whole URLs.
fn host(key: &str) -> &str {
    let key = key
        .strip_prefix("https://")
        .or_else(|| key.strip_prefix("http://"))
        .unwrap_or(key);
    key.split('/').next().unwrap_or_default()
}

/// Returns the helper that stores the credentials of a server.
fn helper(config: &Value, server: &str) -> Option<String> {
    let own = config["credHelpers"]
        .get(server)
        .or_else(|| config["credHelpers"].get(host(server)))
        .and_then(Value::as_str);
    own.or_else(|| config["credsStore"].as_str())
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
}

/// Runs `docker-credential-<name> <verb>` with `input` and returns its output, or docker's error
/// text.
fn run_helper(name: &str, verb: &str, input: &str) -> Result<String, String> {
    let program = format!("docker-credential-{name}");
    let failed = |why: &str, output: &str| format!("{why}, out: `{}`", output.trim());
    if name.contains('/') {
        return Err(failed(
            &format!("exec: {program:?}: no name of a helper"),
            "",
        ));
    }
    let spawned = Command::new(&program)
        .arg(verb)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .spawn();
    let mut child = spawned.map_err(|error| match error.kind() {
        std::io::ErrorKind::NotFound => failed(
            &format!("exec: {program:?}: executable file not found in $PATH"),
            "",
        ),
        _ => failed(&format!("exec: {program:?}: {error}"), ""),
    })?;
    if let Some(mut stdin) = child.stdin.take() {
        // Ignore errors: a helper may exit without reading its input.
        let _ = stdin.write_all(input.as_bytes());
    }
    let done = child
        .wait_with_output()
        .map_err(|error| failed(&error.to_string(), ""))?;
    let output = String::from_utf8_lossy(&done.stdout).into_owned();
    // Go's text has no "code".
    if done.status.success() {
        Ok(output)
    } else {
        Err(failed(
            &done
                .status
                .to_string()
                .replace("exit status: ", "exit status "),
            &output,
        ))
    }
}

/// Content of the variable. Unknown fields would be lost silently, so they are refused, as docker
/// does.
#[derive(Deserialize, Default)]
#[serde(deny_unknown_fields)]
struct Environment {
    #[serde(default)]
    auths: Option<BTreeMap<String, EnvironmentEntry>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EnvironmentEntry {
    #[serde(default)]
    auth: String,
}

/// Finds the credentials of a server in the variable's text.
fn in_environment(given: &str, server: &str) -> Result<Option<AuthConfig>, String> {
    if given.trim().is_empty() {
        return Ok(None);
    }
    let environment: Option<Environment> =
        wsw_gojson::from_str(given).map_err(|error| match error {
            // Such a reason quotes the value.
            wsw_gojson::Error::Value { path, reason } if reason.starts_with("invalid ") => {
                format!("a value of the wrong type at {path:?}")
            }
            wsw_gojson::Error::Value { reason, .. } => reason,
            error => error.to_string(),
        })?;
    let mut found = None;
    for (address, EnvironmentEntry { auth }) in
        environment.unwrap_or_default().auths.unwrap_or_default()
    {
        if auth.is_empty() {
            return Err(format!(
                "{VARIABLE} environment variable is missing key `auth` for {address}"
            ));
        }
        let (user, password) = pair(&auth)
            .filter(|(user, _)| !user.is_empty())
            .ok_or_else(|| format!("invalid auth configuration for {address}"))?;
        if address == server {
            found = Some(basic(server, &user, &password));
        }
    }
    Ok(found)
}

/// Splits an `auth` value into user and password.
fn pair(auth: &str) -> Option<(String, String)> {
    let decoded = String::from_utf8(STANDARD.decode(auth).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some((user.to_owned(), password.trim_matches('\0').to_owned()))
}

/// Returns the credentials of a server in the API's form, or an empty object without any. The
/// environment has precedence. When a helper fails, the registry is accessed anonymously, as docker
/// does.
pub fn find(server: &str) -> AuthConfig {
    static WARNED: Once = Once::new();
    let given = std::env::var(VARIABLE).unwrap_or_default();
    match in_environment(&given, server) {
        Ok(Some(found)) => return found,
        Ok(None) => {}
        Err(why) => WARNED.call_once(|| {
            output::warn(&format!(
                "Failed to create credential store from {VARIABLE}:  {why}"
            ))
        }),
    }
    let config = settings::read();
    if let Some(helper) = helper(&config, server) {
        let output = run_helper(&helper, "get", server).unwrap_or_default();
        let found = wsw_gojson::from_str::<Value>(&output).unwrap_or_default();
        return match (
            text(field(&found, "Username")),
            text(field(&found, "Secret")),
        ) {
            ("", _) => AuthConfig::default(),
            ("<token>", secret) => AuthConfig {
                identity_token: Some(secret.into()),
                server: Some(server.into()),
                ..AuthConfig::default()
            },
            (user, secret) => basic(server, user, secret),
        };
    }
    let auths = config["auths"].as_object();
    let found = auths.and_then(|auths| {
        auths.get(server).or_else(|| {
            auths
                .iter()
                .find(|(key, _)| host(key) == host(server))
                .map(|(_, value)| value)
        })
    });
    found.map_or_else(AuthConfig::default, |entry| of_entry(entry, server))
}

/// Builds the credentials for a login with a password.
pub fn basic(server: &str, user: &str, password: &str) -> AuthConfig {
    AuthConfig {
        user: Some(user.into()),
        password: Some(password.into()),
        server: Some(server.into()),
        ..AuthConfig::default()
    }
}

fn of_entry(entry: &Value, server: &str) -> AuthConfig {
    let given = |key| set(text(field(entry, key)).to_owned());
    let (user, password) = pair(text(field(entry, "auth"))).unzip();
    let mut found = AuthConfig {
        user: given("username").or(user),
        password: given("password").or(password),
        server: None,
        identity_token: given("identitytoken"),
        registry_token: given("registrytoken"),
    };
    if found != AuthConfig::default() {
        found.server = Some(server.into());
    }
    found
}

/// Builds `X-Registry-Auth` for an image; without credentials docker sends an empty object.
pub fn header(image: &str) -> (&'static str, String) {
    (
        "x-registry-auth",
        URL_SAFE.encode(json!(find(&server_of(image))).to_string()),
    )
}

/// Builds `X-Registry-Config`: the credentials of all registries that the file or the variable names, for a build with
/// several base images.
pub fn all() -> (&'static str, String) {
    let config = settings::read();
    let mut servers: BTreeMap<&str, AuthConfig> = BTreeMap::new();
    for section in ["auths", "credHelpers"] {
        let known = config[section].as_object().into_iter().flatten();
        servers.extend(known.map(|(server, _)| (server.as_str(), find(server))));
    }
    let given: Value =
        serde_json::from_str(&std::env::var(VARIABLE).unwrap_or_default()).unwrap_or_default();
    let named = given["auths"].as_object().into_iter().flatten();
    servers.extend(named.map(|(server, _)| (server.as_str(), find(server))));
    servers.retain(|_, found| *found != AuthConfig::default());
    (
        "x-registry-config",
        URL_SAFE.encode(json!(servers).to_string()),
    )
}

/// Stores credentials in the helper if the file names one (the file then has an empty entry), else
/// in the file. Returns the file's path when they are new in it in plain text.
pub fn keep(server: &str, user: &str, password: &str) -> Result<Option<PathBuf>, Error> {
    let mut settings = Settings::open()?;
    let helper = helper(&settings.value().map_err(Error::Plain)?, server);
    let entry = match &helper {
        Some(helper) => {
            let stored = run_helper(
                helper,
                "store",
                &json!({"ServerURL": server, "Username": user, "Secret": password}).to_string(),
            );
            stored.map_err(|why| {
                Error::Plain(format!(
                    "Error saving credentials: error storing credentials - err: {why}"
                ))
            })?;
            json!({})
        }
        None => json!({"auth": STANDARD.encode(format!("{user}:{password}"))}),
    };
    let is_new = settings.set_auth(server, &entry)?;
    Ok((is_new && helper.is_none()).then(|| settings.path().to_owned()))
}

/// Removes the credentials of a server under all names that the file has had for it.
pub fn forget(server: &str) -> Result<(), Error> {
    let mut settings = Settings::open()?;
    if let Some(helper) = helper(&settings.value().map_err(Error::Plain)?, server) {
        // As with docker, a failing helper is ignored and the file stays unchanged.
        if run_helper(&helper, "erase", server).is_err() {
            return Ok(());
        }
    }
    settings.retain_auths(|known| host(known) != host(server))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_registries_by_dockers_names() {
        for (image, server) in [
            ("app", DOCKER_HUB),
            ("me/app:1", DOCKER_HUB),
            ("docker.io/me/app", DOCKER_HUB),
            ("localhost:5000/app", "localhost:5000"),
            ("reg.example/a/b@sha256:00", "reg.example"),
        ] {
            assert_eq!(server_of(image), server, "{image}");
        }
        assert_eq!(host("https://reg.example/v2/"), "reg.example");
        let config = json!({"credsStore": "all", "credHelpers": {"reg.example": "one"}});
        assert_eq!(helper(&config, "reg.example").as_deref(), Some("one"));
        assert_eq!(helper(&config, "other").as_deref(), Some("all"));
        assert_eq!(helper(&json!({}), "other"), None);
    }

    #[test]
    fn converts_entries_to_the_apis_form() {
        assert_eq!(
            json!(of_entry(&json!({"auth": "dTpwOng="}), "s")),
            json!({"username": "u", "password": "p:x", "serveraddress": "s"})
        );
        assert_eq!(
            json!(of_entry(&json!({"identitytoken": "t"}), "s")),
            json!({"identitytoken": "t", "serveraddress": "s"})
        );
        assert_eq!(json!(of_entry(&json!({}), "s")), json!({}));
    }

    #[test]
    fn reads_the_environment_like_docker() {
        let given = r#"{"auths": {"r.test": {"auth": "dTpwOng="}, "s.test": {"auth": "dTpw"}}}"#;
        assert_eq!(
            json!(in_environment(given, "r.test").unwrap()),
            json!({"username": "u", "password": "p:x", "serveraddress": "r.test"})
        );
        for (given, server) in [
            (given, "other.test"),
            ("", "r.test"),
            (" ", "r.test"),
            ("null", "r.test"),
            ("{}", "r.test"),
            (r#"{"auths": null}"#, "r.test"),
        ] {
            assert_eq!(in_environment(given, server), Ok(None), "{given}");
        }
        for (given, why) in [
            (
                r#"{"auths": {"r.test": {}}}"#,
                "missing key `auth` for r.test",
            ),
            (
                r#"{"auths": {"r.test": {"auth": "dTpw", "email": ""}}}"#,
                "unknown field `email`",
            ),
            (r#"{"psFormat": "x"}"#, "unknown field `psFormat`"),
            (
                r#"{"auths": {"r.test": {"auth": "!"}}}"#,
                "invalid auth configuration for r.test",
            ),
            (
                r#"{"auths": {"r.test": {"auth": "OnA="}}}"#,
                "invalid auth configuration for r.test",
            ),
            (
                r#"{"auths": {"r.test": "s3cret"}}"#,
                "a value of the wrong type at ",
            ),
            ("{} {}", "trailing characters"),
        ] {
            let refused = in_environment(given, "r.test").unwrap_err();
            assert!(
                refused.contains(why) && !refused.contains("s3cret"),
                "{given}: {refused}"
            );
        }
    }
}
