//! docker's `config.json`, which wsw shares: its path, reading it, and changing its credentials.
//!
//! Owns: the file. Everything that wsw does not change keeps its order and formatting, including
//! unknown keys.
//! Never: replaces a file that it cannot read.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::{Once, OnceLock},
};

use serde::{
    Deserialize, Serialize,
    de::{Deserializer, MapAccess, Visitor},
    ser::Serializer,
};
use serde_json::{
    Value,
    value::{RawValue, to_raw_value},
};
use wsw_gojson::{field, is_field, normalize};

use super::{
    args::Matches,
    errors::Error,
    output,
    template::indent_raw,
    text_file::{self, Unreadable},
};

/// docker indents this file with tabs.
const INDENT: &str = "\t";
const AUTHS: &str = "auths";

/// Directory of `--config`.
static DIRECTORY: OnceLock<PathBuf> = OnceLock::new();

/// Takes the file from this directory from now on.
pub fn use_directory(directory: &str) {
    // The flag is read once.
    let _ = DIRECTORY.set(directory.into());
}

/// Returns the file in the directory of `--config`, in `$DOCKER_CONFIG` or in `~/.docker`.
pub fn path() -> Option<PathBuf> {
    if let Some(directory) = DIRECTORY.get() {
        return Some(directory.join("config.json"));
    }
    let of = |name: &str| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let directory = of("DOCKER_CONFIG").or_else(|| Some(of("HOME")?.join(".docker")))?;
    Some(directory.join("config.json"))
}

/// Reads all settings. As with docker, an unreadable file counts as empty after one warning.
pub fn read() -> Value {
    static WARNED: Once = Once::new();
    let loaded = path()
        .map_or_else(|| Ok(Settings::default()), |path| Settings::load(&path))
        .and_then(|settings| settings.value());
    loaded.unwrap_or_else(|why| {
        WARNED.call_once(|| output::warn(&format!("WARNING: Error {why}")));
        Value::Object(serde_json::Map::new())
    })
}

/// Returns a text setting; empty if it is not set.
pub fn text(name: &str) -> String {
    field(&read(), name).as_str().unwrap_or_default().to_owned()
}

/// The file, opened for changing credentials.
#[derive(Debug, Default)]
pub struct Settings {
    path: PathBuf,
    all: Members,
    auths: Members,
}

impl Settings {
    /// Opens the file; fails if it cannot be read, because a change would destroy its content.
    pub fn open() -> Result<Settings, Error> {
        let path = path().ok_or_else(|| {
            Error::plain("neither DOCKER_CONFIG nor HOME is set: there is no place for credentials")
        })?;
        Settings::load(&path).map_err(|why| {
            Error::Plain(format!(
                "error {why}\nThe file is left as it is: correct or remove it, then try again."
            ))
        })
    }

    /// The error continues a sentence that starts with "error".
    fn load(path: &Path) -> Result<Settings, String> {
        let text = match text_file::read(path) {
            Ok(text) => text,
            Err(Unreadable::Io(error)) if error.kind() == io::ErrorKind::NotFound => String::new(),
            Err(why) => {
                return Err(format!(
                    "loading config file: open {}: {why}",
                    path.display()
                ));
            }
        };
        let wrong = |error: serde_json::Error| {
            format!(
                "parsing config file ({}): {}",
                path.display(),
                without_value(&error)
            )
        };
        // docker reads an empty file as no settings; a full disk leaves one.
        let mut all: Members = if text.trim().is_empty() {
            Members::default()
        } else {
            serde_json::from_str::<Option<_>>(&text)
                .map_err(wrong)?
                .unwrap_or_default()
        };
        for (key, _) in all.0.iter_mut().filter(|(key, _)| is_field(key, AUTHS)) {
            AUTHS.clone_into(key);
        }
        let auths = all
            .get(AUTHS)
            .map_or(Ok(None), |auths| serde_json::from_str(auths.get()))
            .map_err(wrong)?;
        Ok(Settings {
            path: path.to_owned(),
            all,
            auths: auths.unwrap_or_default(),
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns all settings as a value.
    pub fn value(&self) -> Result<Value, String> {
        let read = serde_json::to_string(&self.all).and_then(|text| serde_json::from_str(&text));
        let mut all = read
            .map_err(|error| format!("parsing config file ({}): {error}", self.path.display()))?;
        normalize(&mut all, &[AUTHS, "credsStore", "credHelpers", "proxies"]);
        Ok(all)
    }

    /// Stores the entry of a server; returns false if the file has the same entry already.
    pub fn set_auth(&mut self, server: &str, entry: &Value) -> Result<bool, Error> {
        if self
            .auths
            .get(server)
            .and_then(|known| serde_json::from_str::<Value>(known.get()).ok())
            .as_ref()
            == Some(entry)
        {
            return Ok(false);
        }
        self.auths.set(server, entry)?;
        self.save().map(|()| true)
    }

    /// Removes the entries of all servers for which `keeps` is false.
    pub fn retain_auths(&mut self, keeps: impl Fn(&str) -> bool) -> Result<(), Error> {
        self.auths.0.retain(|(server, _)| keeps(server));
        self.save()
    }

    fn save(&mut self) -> Result<(), Error> {
        let text = self.text()?;
        text_file::replace(&self.path, text.as_bytes()).map_err(|error| {
            Error::Plain(format!(
                "error saving credentials: {}: {error}",
                self.path.display()
            ))
        })
    }

    fn text(&mut self) -> Result<String, Error> {
        self.all.set(AUTHS, &self.auths)?;
        Ok(indent_raw(
            &serde_json::to_string(&self.all).map_err(unwritten)?,
            INDENT,
        ))
    }
}

/// Describes a JSON error in a file with credentials, without the value that the library's text may
/// contain.
fn without_value(error: &serde_json::Error) -> String {
    let text = error.to_string();
    if !text.starts_with("invalid ") {
        return text;
    }
    format!(
        "a value of the wrong type at line {} column {}",
        error.line(),
        error.column()
    )
}

fn unwritten(error: serde_json::Error) -> Error {
    Error::Plain(format!("error saving credentials: {error}"))
}

/// Members of a JSON object in their order, each value as it was written.
#[derive(Debug, Default)]
struct Members(Vec<(String, Box<RawValue>)>);

impl Members {
    /// Returns the last member of this name, as every JSON reader does.
    fn get(&self, key: &str) -> Option<&RawValue> {
        self.0
            .iter()
            .rfind(|(name, _)| name == key)
            .map(|(_, value)| &**value)
    }

    fn set(&mut self, key: &str, value: &impl Serialize) -> Result<(), Error> {
        let value = to_raw_value(value).map_err(unwritten)?;
        match self.0.iter_mut().rfind(|(name, _)| name == key) {
            Some((_, known)) => *known = value,
            None => self.0.push((key.to_owned(), value)),
        }
        Ok(())
    }
}

impl Serialize for Members {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Object;

        impl<'de> Visitor<'de> for Object {
            type Value = Members;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }

        deserializer.deserialize_map(Object)
    }
}

/// Returns a list's `--format`, or else this setting (such as `psFormat`) unless only IDs are printed.
pub fn list_format(matches: &Matches, key: &str) -> Option<String> {
    let given = matches.text("format").filter(|given| !given.is_empty());
    match given {
        Some(given) => Some(given.to_owned()),
        None if matches.on("quiet") => None,
        None => Some(text(key)).filter(|format| !format.is_empty()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn load(text: &str) -> Result<Settings, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        Settings::load(file.path())
    }

    #[test]
    fn a_change_keeps_everything_else() {
        let text = r#"{
  "psFormat": "table {{.ID}}  {{.Names}}\t<b>",
  "zeta": {"b": 1.50, "a": [ ], "big": 123456789012345678901234567890},
  "auths": {"z.test": {"auth": "dTpw", "email": "a  b"}, "a.test": {}},
  "experimental": "  "
}"#;
        let mut settings = load(text).unwrap();
        settings
            .auths
            .set("new.test", &json!({"auth": "bjpu"}))
            .unwrap();
        let expected = "{\n\t\"psFormat\": \"table {{.ID}}  {{.Names}}\\t<b>\",\n\
             \t\"zeta\": {\n\t\t\"b\": 1.50,\n\t\t\"a\": [],\n\t\t\"big\": 123456789012345678901234567890\n\t},\n\
             \t\"auths\": {\n\t\t\"z.test\": {\n\t\t\t\"auth\": \"dTpw\",\n\t\t\t\"email\": \"a  b\"\n\t\t},\n\t\t\"a.test\": {},\n\
             \t\t\"new.test\": {\n\t\t\t\"auth\": \"bjpu\"\n\t\t}\n\t},\n\t\"experimental\": \"  \"\n}";
        let written = settings.text().unwrap();
        assert_eq!(written, expected);
        assert_eq!(load(&written).unwrap().text().unwrap(), expected);
    }

    #[test]
    fn refuses_invalid_files_without_quoting_values() {
        for text in [
            "{\"psFormat\": \"x",
            "[]",
            "{} x",
            "{\"auths\": []}",
            "{\"auths\": \"s3cret\"}",
        ] {
            let why = load(text).unwrap_err();
            assert!(
                why.starts_with("parsing config file (/") && !why.contains("s3cret"),
                "{text}: {why}"
            );
        }
        for text in ["", " \n", "{}", "null", "{\"Auths\": null}"] {
            assert_eq!(
                load(text).unwrap().text().unwrap(),
                "{\n\t\"auths\": {}\n}",
                "{text}"
            );
        }
    }
}
