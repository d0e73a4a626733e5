//! Passwords in the options of log drivers and volumes.
//!
//! Owns: where they are in an option, the form in which they are shown, and the form `secret:NAME`, which
//! takes one from a secret of the service.
//! Invariants: a hidden password is put back only into the options that it was hidden in, so it never reaches
//! another server. No error quotes an option's value.

use crate::error::{Error, Result};
use crate::payload::{PayloadKind, PayloadRef};
use crate::spec::{ContainerSpec, Mount, TaskSpec};
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

/// What is shown in place of a password.
pub const HIDDEN: &str = "********";
/// The only option of log drivers that can have a password.
pub const LOKI_URL: &str = "loki-url";
/// Beginning of a password that names a secret.
const SECRET: &str = "secret:";

pub type Options = BTreeMap<String, String>;
/// Returns the password in the secret of this name.
pub type Secrets<'a> = &'a dyn Fn(&str) -> Result<String, String>;

/// The driver that reads the options.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Of {
    Log,
    Volume,
}

/// The syntax around a password, which decides how it is escaped.
#[derive(Debug, Clone, Copy)]
enum Syntax {
    Plain,
    Url,
    /// Options of `mount`, in which two commas stand for one.
    List,
}

type Place = (Range<usize>, Syntax);

/// True for names such as `password2`, `sftp-pass` and `secretAccessKey`. Plugins choose their own.
fn names_password(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let mut words = name.split(|it: char| !it.is_ascii_alphabetic());
    words.any(|word| {
        ["pass", "pwd"].contains(&word)
            || word.ends_with("key")
            || (["password", "passwd", "passphrase", "secret", "token"].iter())
                .any(|part| word.contains(part))
    })
}

/// Finds the passwords of a URL or of `//SERVER/SHARE`; none for another text.
fn in_url(text: &str) -> Option<Vec<Place>> {
    let (scheme, rest) = text.split_once("//")?;
    let is_scheme = |name: &str| name.chars().all(|it| it.is_alphanumeric() || it == '+');
    if !scheme.is_empty() && !scheme.strip_suffix(':').is_some_and(is_scheme) {
        return None;
    }

    // A password may have an unescaped `/` or `@`.
    let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
    let start = text.len() - text.split_once("//")?.1.len();
    let password = match login.find(':') {
        Some(colon) => Some(start + colon + 1..start + login.len()),
        // The user's name is a token then.
        None => scheme
            .starts_with("http")
            .then(|| start..start + login.len()),
    };
    let mut places = Vec::from_iter(password);

    let query = rest.split_once('?').map_or("", |(_, query)| query);
    let mut at = text.len() - query.len();
    for parameter in query.split('&') {
        if let Some((name, _)) = parameter.split_once('=').filter(|it| names_password(it.0)) {
            places.push(at + name.len() + 1..at + parameter.len());
        }
        at += parameter.len() + 1;
    }
    Some(places.into_iter().map(|it| (it, Syntax::Url)).collect())
}

/// Finds the passwords in options such as `username=me,password=a,,b,ro`.
fn in_list(text: &str) -> Vec<Place> {
    let (mut places, mut at) = (Vec::new(), 0);
    while let Some(rest) = text.get(at..) {
        let word = rest.split(',').next().unwrap_or_default();
        let (name, value) = word.split_once('=').unwrap_or_default();
        let start = match name {
            _ if names_password(name) => Some(name.len() + 1),
            "user" | "username" => word.find('%').map(|sign| sign + 1),
            _ => None,
        };
        let Some(start) = start else {
            let inner = in_url(value).into_iter().flatten();
            let base = at + name.len() + 1;
            places.extend(inner.map(|(it, syntax)| (base + it.start..base + it.end, syntax)));
            at += word.len() + 1;
            continue;
        };
        let end = escaped_length(rest);
        places.push((at + start..at + end, Syntax::List));
        at += end + 1;
    }
    places
}

/// Returns the length of the text before the first comma that is not doubled.
fn escaped_length(text: &str) -> usize {
    let mut commas = text.match_indices(',').map(|it| it.0).peekable();
    while let Some(at) = commas.next() {
        if commas.next_if_eq(&(at + 1)).is_none() {
            return at;
        }
    }
    text.len()
}

/// Returns the passwords of one option, each with its place, in their order.
fn find<'a>(
    of: Of,
    name: &str,
    value: &'a str,
) -> impl Iterator<Item = (&'a str, Place)> + use<'a> {
    let places = match of {
        Of::Log if name == LOKI_URL => in_url(value).unwrap_or_default(),
        Of::Log => Vec::new(),
        Of::Volume if names_password(name) => vec![(0..value.len(), Syntax::Plain)],
        Of::Volume => in_url(value).unwrap_or_else(|| in_list(value)),
    };
    let places = places.into_iter().filter(|(range, _)| !range.is_empty());
    places.filter_map(|place| Some((value.get(place.0.clone())?, place)))
}

fn passwords(of: Of, options: &Options) -> impl Iterator<Item = (&String, &str)> {
    let all = options.iter();
    all.flat_map(move |(name, value)| find(of, name, value).map(move |it| (name, it.0)))
}

/// Returns the value of an option as it is shown. The name of a secret stays.
pub fn hide_value(of: Of, name: &str, value: &str) -> String {
    let mut shown = value.to_owned();
    let found = Vec::from_iter(find(of, name, value));
    for (password, (range, _)) in found.into_iter().rev() {
        if !password.starts_with(SECRET) {
            shown.replace_range(range, HIDDEN);
        }
    }
    shown
}

/// Returns options as they are shown.
pub fn hide(of: Of, options: &Options) -> Options {
    let all = options.iter();
    all.map(|(name, value)| (name.clone(), hide_value(of, name, value)))
        .collect()
}

/// True if the options take a password from a secret.
pub fn names_secret(of: Of, options: &Options) -> bool {
    passwords(of, options).any(|(_, password)| password.starts_with(SECRET))
}

/// Returns the options with the content of the secrets that they name.
pub fn resolve(of: Of, options: &Options, secrets: Secrets<'_>) -> Result<Options, String> {
    let mut resolved = Options::new();
    for (name, value) in options {
        let mut own = value.clone();
        let found = Vec::from_iter(find(of, name, value));
        for (password, (range, syntax)) in found.into_iter().rev() {
            if let Some(secret) = password.strip_prefix(SECRET) {
                let content = secrets(secret).map_err(|why| format!("option {name}: {why}"))?;
                own.replace_range(range, &escape(&content, syntax));
            }
        }
        resolved.insert(name.clone(), own);
    }
    Ok(resolved)
}

fn escape(password: &str, syntax: Syntax) -> String {
    match syntax {
        Syntax::Plain => password.to_owned(),
        Syntax::List => password.replace(',', ",,"),
        Syntax::Url => password.bytes().fold(String::new(), |mut text, byte| {
            let _ = match byte.is_ascii_alphanumeric() {
                true => text.write_char(byte.into()),
                false => write!(text, "%{byte:02X}"),
            };
            text
        }),
    }
}

/// Stands for the secrets of something that is not a service.
pub fn no_secrets(_: &str) -> Result<String, String> {
    Err("only a service can take a password from a secret".into())
}

/// Finds a secret of a service by its name or its target.
pub fn secret<'a>(container: &'a ContainerSpec, name: &str) -> Result<&'a PayloadRef, String> {
    let found = container.payloads.iter().find(|it| {
        let target = it.file.target.as_str();
        it.kind == PayloadKind::Secret
            && (it.name == name
                || target == name
                || target.strip_prefix("/run/secrets/") == Some(name))
    });
    found.ok_or_else(|| format!("the service has no secret {name:?}; add it with --secret"))
}

fn volume_options(mount: &Mount) -> Option<&Options> {
    Some(&mount.volume.as_ref()?.driver.as_ref()?.options)
}

impl TaskSpec {
    fn driver_options(&self) -> impl Iterator<Item = (Of, &Options)> {
        let log = self.log_driver.iter().map(|it| (Of::Log, &it.options));
        let volumes = self.container.mounts.iter().filter_map(volume_options);
        log.chain(volumes.map(|options| (Of::Volume, options)))
    }

    /// True if its log driver or a volume takes a password from a secret.
    pub fn has_secret_passwords(&self) -> bool {
        (self.driver_options()).any(|(of, options)| names_secret(of, options))
    }

    /// True if it was copied from an answer that hides a password.
    pub fn has_hidden_passwords(&self) -> bool {
        (self.driver_options()).any(|(of, options)| hidden_option(of, options).is_some())
    }

    /// Refuses a password that names a secret which the task does not get.
    pub fn check_secret_passwords(&self) -> Result<()> {
        let has = |name: &str| secret(&self.container, name).map(|_| String::new());
        for (of, options) in self.driver_options() {
            resolve(of, options, &has).map_err(Error::invalid)?;
        }
        Ok(())
    }
}

fn hidden_option(of: Of, options: &Options) -> Option<&String> {
    let mut all = passwords(of, options);
    all.find(|(_, password)| *password == HIDDEN).map(|it| it.0)
}

/// Refuses options in which a password is still hidden.
pub fn refuse_hidden(of: Of, options: &Options) -> Result<()> {
    hidden_option(of, options).map_or(Ok(()), |name| {
        Err(Error::invalid(format!(
            "option {name}: {HIDDEN} stands for a password only while the options stay as they are; give the password again"
        )))
    })
}

/// Options that a client may have seen with their passwords hidden. Earlier ones take precedence.
#[derive(Default)]
pub struct Known {
    logs: Vec<Options>,
    /// With the volume's name, and the target of its mount.
    volumes: Vec<(String, String, Options)>,
}

impl Known {
    pub fn add_task(&mut self, task: &TaskSpec) {
        (self.logs).extend(task.log_driver.iter().map(|it| it.options.clone()));
        for mount in &task.container.mounts {
            let own =
                |options: &Options| (mount.source.clone(), mount.target.clone(), options.clone());
            self.volumes.extend(volume_options(mount).map(own));
        }
    }

    pub fn add_log(&mut self, options: Options) {
        self.logs.push(options);
    }

    pub fn add_volume(&mut self, name: String, options: Options) {
        self.volumes.push((name, String::new(), options));
    }

    /// Puts the passwords back into a spec. Refuses one whose password is not known.
    pub fn restore(&self, task: &mut TaskSpec) -> Result<()> {
        if let Some(driver) = &mut task.log_driver {
            if let Some(url) = driver.options.get_mut(LOKI_URL) {
                let mut known = self.logs.iter().filter_map(|it| it.get(LOKI_URL));
                if let Some(own) = known.find(|it| hide_value(Of::Log, LOKI_URL, it) == *url) {
                    url.clone_from(own);
                }
            }
            refuse_hidden(Of::Log, &driver.options)?;
        }

        for mount in &mut task.container.mounts {
            let Some(driver) = mount.volume.as_mut().and_then(|it| it.driver.as_mut()) else {
                continue;
            };
            let same = self.volumes.iter().filter(|(name, _, options)| {
                *name == mount.source && hide(Of::Volume, options) == driver.options
            });
            if let Some((.., own)) = same.min_by_key(|(_, target, _)| *target != mount.target) {
                driver.options.clone_from(own);
            }
            refuse_hidden(Of::Volume, &driver.options)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{LogDriver, MountKind, VolumeDriver, VolumeOptions};
    use proptest::prelude::*;

    fn one(name: &str, value: &str) -> Options {
        [(name.to_owned(), value.to_owned())].into()
    }

    fn task(url: &str, device: &str, password: &str) -> TaskSpec {
        let mut options = one("o", &format!("username=me,password={password}"));
        options.insert("device".into(), device.into());
        let mut task = TaskSpec {
            log_driver: Some(LogDriver {
                name: "loki".into(),
                options: one(LOKI_URL, url),
            }),
            ..TaskSpec::default()
        };
        task.container.mounts.push(Mount {
            kind: MountKind::Volume,
            source: "media".into(),
            target: "/media".into(),
            read_only: false,
            consistency: String::new(),
            bind: None,
            tmpfs: None,
            volume: Some(VolumeOptions {
                driver: Some(VolumeDriver {
                    name: String::new(),
                    options,
                }),
                ..VolumeOptions::default()
            }),
        });
        task
    }

    #[test]
    fn hides_passwords_and_nothing_else() {
        for (of, name, value, shown) in [
            (
                Of::Log,
                LOKI_URL,
                "https://me:a@b/c@h/p",
                "https://me:#@h/p",
            ),
            (
                Of::Log,
                LOKI_URL,
                "http://t@h:1/?a=b&token=c",
                "http://#@h:1/?a=b&token=#",
            ),
            (Of::Log, LOKI_URL, "http://h:1/p", "http://h:1/p"),
            (
                Of::Log,
                LOKI_URL,
                "http://me:secret:a@h",
                "http://me:secret:a@h",
            ),
            (Of::Log, "syslog-tls-key", "/key", "/key"),
            (
                Of::Volume,
                "o",
                "user=me,,pass=a,,b,ro,password2=c",
                "user=me,,pass=#,ro,password2=#",
            ),
            (
                Of::Volume,
                "o",
                "username=me%a,secret=b=",
                "username=me%#,secret=#",
            ),
            (
                Of::Volume,
                "o",
                "addr=nas,url=dav://me:a@h",
                "addr=nas,url=dav://me:#@h",
            ),
            (Of::Volume, "o", "size=10%,password=", "size=10%,password="),
            (Of::Volume, "device", "//me:a@nas/share", "//me:#@nas/share"),
            (Of::Volume, "secretAccessKey", "a,b", "#"),
            (Of::Volume, "sshcmd", "me@host:/a", "me@host:/a"),
        ] {
            assert_eq!(hide_value(of, name, value), shown.replace('#', HIDDEN));
        }
    }

    #[test]
    fn a_secret_is_escaped_for_its_place() {
        let secrets = |name: &str| Ok(format!("{name},@"));
        for (of, name, value, resolved) in [
            (
                Of::Log,
                LOKI_URL,
                "http://me:secret:a@h",
                "http://me:a%2C%40@h",
            ),
            (Of::Volume, "o", "password=secret:a,ro", "password=a,,@,ro"),
            (Of::Volume, "password", "secret:a", "a,@"),
        ] {
            assert_eq!(
                resolve(of, &one(name, value), &secrets),
                Ok(one(name, resolved))
            );
        }
        let error = task("http://h", "//nas/a", "secret:nas").check_secret_passwords();
        assert!(error.unwrap_err().message.contains("no secret \"nas\""));
    }

    #[test]
    fn a_hidden_password_returns_only_for_its_own_server() {
        let stored = task("http://me:one@h/p", "//nas/a", "two");
        let mut known = Known::default();
        known.add_task(&stored);
        let restored = |mut task: TaskSpec| known.restore(&mut task).map(|()| task);

        let url = |host: &str| format!("http://me:{HIDDEN}@{host}/p");
        assert_eq!(restored(task(&url("h"), "//nas/a", HIDDEN)), Ok(stored));
        let new = task("http://me:three@h/p", "//nas/a", "four");
        assert_eq!(restored(new.clone()), Ok(new));

        for (moved, option) in [
            (task(&url("other"), "//nas/a", HIDDEN), "option loki-url"),
            (task(&url("h"), "//other/a", HIDDEN), "option o"),
        ] {
            assert!(restored(moved).unwrap_err().message.starts_with(option));
        }
    }

    proptest! {
        #[test]
        fn hiding_twice_changes_nothing(value in "(pass=|user=|http://|key=|[aé,:@/%?&=]){0,12}") {
            let shown = hide_value(Of::Volume, "o", &value);
            prop_assert_eq!(hide_value(Of::Volume, "o", &shown), shown);
        }
    }
}
