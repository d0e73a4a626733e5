//! Settings of alerts: the config [`CONFIG`].

use super::template;
use crate::error::{Error, Result};
use crate::settings_file::{entries, list};
use std::collections::BTreeMap;

/// Name of the config.
pub const CONFIG: &str = "wsw-alerts";
/// Name of the outside monitor among the receivers.
pub const HEARTBEAT: &str = "heartbeat";
/// Each alert records which of them have it.
pub const MAX_RECEIVERS: usize = 32;
/// Length of the name of a receiver, or of the swarm.
const MAX_NAME: usize = 40;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Settings {
    /// Of the swarm in messages; may be empty.
    pub name: String,
    /// PEM of further roots for the receivers' certificates.
    pub ca: String,
    /// Secret with the address of an outside monitor.
    pub heartbeat: Option<String>,
    pub receivers: BTreeMap<String, Receiver>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Receiver {
    pub format: Format,
    /// Name of the secret with its [`Address`](super::Address).
    pub secret: String,
    /// It gets the alerts of these only; all if there are none.
    pub stacks: Vec<String>,
    pub notices: bool,
    /// Of a webhook.
    pub template: Option<String>,
    /// Of mail.
    pub from: String,
    pub to: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Format {
    Slack,
    Ntfy,
    Alertmanager,
    Smtp,
    #[default]
    Webhook,
}

impl Format {
    const ALL: [Self; 5] = [
        Self::Slack,
        Self::Ntfy,
        Self::Alertmanager,
        Self::Smtp,
        Self::Webhook,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Slack => "slack",
            Self::Ntfy => "ntfy",
            Self::Alertmanager => "alertmanager",
            Self::Smtp => "smtp",
            Self::Webhook => "webhook",
        }
    }

    /// Those of its addresses: without TLS, and with it.
    pub const fn schemes(self) -> [&'static str; 2] {
        match self {
            Self::Smtp => ["smtp", "smtps"],
            _ => ["http", "https"],
        }
    }
}

fn name(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if (1..=MAX_NAME).contains(&text.len()) && text.bytes().all(is_plain) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "use a name of at most {MAX_NAME} letters, digits, - and _"
    ))
}

/// Refuses an address in place of a secret's name, without quoting it.
fn secret(text: &str) -> Result<String, String> {
    match text.is_empty() || text.contains(['/', ':']) {
        true => Err("use the name of a secret that has the address".into()),
        false => Ok(text.to_owned()),
    }
}

fn mailbox(text: &str) -> Result<String, String> {
    let is_plain = |part: &str| {
        let is_allowed = |it: u8| it.is_ascii_alphanumeric() || b".-_+=".contains(&it);
        !part.is_empty() && part.bytes().all(is_allowed)
    };
    match text.split_once('@') {
        Some((user, host)) if is_plain(user) && is_plain(host) => Ok(text.to_owned()),
        _ => Err("use an address such as ops@example.com".into()),
    }
}

impl Settings {
    /// True unless the content is that of an unrelated config of this name, which earlier versions have
    /// accepted: rules of Prometheus, for example.
    pub fn are_meant_by(content: &[u8]) -> bool {
        let text = String::from_utf8_lossy(content).replace(['\0', '"'], "");
        let has_section = |name: &str| text.lines().any(|line| line.starts_with(name));
        let words = ["receivers", "heartbeat", "format:", "secret:"];
        words.iter().any(|word| text.contains(word))
            && !has_section("groups:")
            && !has_section("route:")
    }

    /// Reads the content of the config.
    pub fn parse(content: &[u8]) -> Result<Self> {
        let read = || {
            let (mut settings, all) = (Self::default(), entries(content, 3)?);
            for (path, value) in &all {
                let set = settings.set(&path.split('.').collect::<Vec<_>>(), value.trim());
                set.map_err(|why| format!("{path}: {why}"))?;
            }
            if settings.heartbeat.as_deref() == Some("") {
                return Err("heartbeat.secret: it is missing".into());
            }
            for (name, receiver) in &settings.receivers {
                let path = format!("receivers.{name}.");
                let has = |key: &str| {
                    all.iter()
                        .any(|(it, _)| it.strip_prefix(&path) == Some(key))
                };
                receiver.check(has).map_err(|why| format!("{path}{why}"))?;
            }
            Ok(settings)
        };
        read().map_err(|why: String| Error::invalid(format!("config {CONFIG}: {why}")))
    }

    fn set(&mut self, path: &[&str], value: &str) -> Result<(), String> {
        match path {
            ["name"] => self.name = name(value)?,
            ["ca"] if value.contains("-----BEGIN CERTIFICATE-----\n") => self.ca = value.into(),
            ["ca"] => return Err("use the PEM text of a certificate, in a block after |".into()),
            ["heartbeat" | "receivers"] | ["receivers", _] if !value.is_empty() => {
                return Err("use a mapping, such as {secret: NAME}".into());
            }
            ["heartbeat"] => self.heartbeat = Some(String::new()),
            ["heartbeat", "secret"] => self.heartbeat = Some(secret(value)?),
            ["receivers"] => {}
            ["receivers", HEARTBEAT] => return Err("this name is reserved".into()),
            ["receivers", _] if self.receivers.len() >= MAX_RECEIVERS => {
                return Err(format!("use at most {MAX_RECEIVERS} receivers"));
            }
            ["receivers", own] => drop(self.receivers.insert(name(own)?, Receiver::default())),
            ["receivers", own, key] if let Some(receiver) = self.receivers.get_mut(*own) => {
                receiver.set(key, value)?;
            }
            _ => return Err("unknown setting".into()),
        }
        Ok(())
    }

    /// The receivers, and the outside monitor as one of them.
    pub fn all(&self) -> impl Iterator<Item = (&str, Receiver)> {
        let monitor = self.heartbeat.iter().map(|secret| {
            let receiver = Receiver {
                secret: secret.clone(),
                ..Receiver::default()
            };
            (HEARTBEAT, receiver)
        });
        let receivers = self.receivers.iter();
        (receivers.map(|(name, it)| (name.as_str(), it.clone()))).chain(monitor)
    }
}

impl Receiver {
    fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match key {
            "format" => {
                let found = Format::ALL.into_iter().find(|it| it.as_str() == value);
                self.format = found.ok_or("use slack, ntfy, alertmanager, smtp or webhook")?;
            }
            "secret" => self.secret = secret(value)?,
            "stacks" if value.is_empty() => return Err("name a stack, or leave it out".into()),
            "stacks" => self.stacks = list(value),
            "notices" => self.notices = value.parse().map_err(|_| "use true or false")?,
            "template" => {
                template::render(value, &template::Fields::default())?;
                self.template = Some(value.to_owned());
            }
            "from" => self.from = mailbox(value)?,
            "to" => {
                let all = list(value).into_iter().map(|it| mailbox(&it));
                self.to = all.collect::<Result<_, _>>()?;
            }
            _ => return Err("unknown setting".into()),
        }
        Ok(())
    }

    /// Checks that it has the keys of its format, and no others.
    fn check(&self, has: impl Fn(&str) -> bool) -> Result<(), String> {
        let is_mail = self.format == Format::Smtp;
        let needed = [
            ("format", !has("format")),
            ("secret", !has("secret")),
            ("from", is_mail && !has("from")),
            ("to", is_mail && self.to.is_empty()),
        ];
        if let Some((key, _)) = needed.iter().find(|(_, is_missing)| *is_missing) {
            return Err(format!("{key}: it is missing"));
        }
        let special = [
            ("template", Format::Webhook),
            ("from", Format::Smtp),
            ("to", Format::Smtp),
        ];
        match special
            .iter()
            .find(|(key, of)| has(key) && *of != self.format)
        {
            Some((key, of)) => Err(format!("{key}: it is for the format {}", of.as_str())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_yaml_and_json_as_editors_save_them() {
        for text in [
            "receivers:\n  shop: {format: slack, secret: hook, stacks: [a, b]}",
            "\u{feff}# ours\r\n---\r\nreceivers:\r\n  shop:\r\n    stacks:\r\n    - a\r\n    - b\r\n    format: 'slack'\r\n    secret: hook\r\n",
            r#"{"receivers": {"shop": {"format": "slack", "secret": "hook", "stacks": ["a", "b"]}}}"#,
        ] {
            assert!(Settings::are_meant_by(text.as_bytes()));
            let shop = &Settings::parse(text.as_bytes()).unwrap().receivers["shop"];
            assert_eq!((shop.format, &*shop.secret), (Format::Slack, "hook"));
            assert_eq!(shop.stacks, ["a", "b"]);
        }
        assert!(!Settings::are_meant_by(b"groups:\n- name: heartbeat"));
    }

    #[test]
    fn errors_name_the_setting_and_no_address() {
        let receiver = |keys: &str| format!("receivers: {{a: {{{keys}}}}}");
        for (text, wanted) in [
            ("recievers: {}".to_owned(), "recievers: unknown"),
            (
                "heartbeat: https://sesame".into(),
                "heartbeat: use a mapping",
            ),
            ("heartbeat: {}".into(), "heartbeat.secret: it is missing"),
            ("receivers:\n- a: b".into(), "receivers: use a mapping"),
            (receiver(""), "receivers.a.format: it is missing"),
            (receiver("format: irc"), "a.format: use slack"),
            (receiver("secret: https://sesame"), "a.secret: use the name"),
            (
                receiver("format: smtp, secret: s, from: a@b"),
                "a.to: it is missing",
            ),
            (receiver("to: 'a@b\n\n Bcc: c@d'"), "a.to: use an address"),
            (receiver("format: ntfy, secret: s, to: a@b"), "format smtp"),
            (receiver("template: '{{.Reason}}'"), "Reason"),
        ] {
            let error = Settings::parse(text.as_bytes()).unwrap_err().message;
            assert!(
                error.contains(wanted) && !error.contains("sesame"),
                "{error}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in r"(receivers|heartbeat|template|format|[\[\]{}:,.&*|\-a \n]){0,24}") {
            let _ = Settings::parse(text.as_bytes());
        }
    }
}
