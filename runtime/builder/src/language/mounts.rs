//! `RUN --mount=type=…,…`.
//!
//! Owns: its keys, as BuildKit names them.

use super::instruction::{Mount, MountFlag, MountKind, Sharing};
use wsw_api::values;

/// Agent that `docker build --ssh default` forwards.
const DEFAULT_AGENT: &str = "default";

impl MountFlag {
    /// Parses the value of one flag. One without variables is checked at once.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let fields = fields(text);
        let from = fields.iter().rfind(|(key, _)| key == "from");
        let from = from.map(|(_, value)| value.clone()).unwrap_or_default();
        if from.contains('$') {
            return Err("variable expansion is not supported for from in --mount".into());
        }
        if !text.contains('$') {
            Mount::new(&fields)?;
        }
        Ok(Self { fields, from })
    }
}

impl Mount {
    /// Interprets the fields of a flag, whose variables are replaced.
    pub(crate) fn new(fields: &[(String, String)]) -> Result<Self, String> {
        let kind = fields.iter().find(|(key, _)| key == "type");
        let kind = kind.map(|(_, value)| value.to_ascii_lowercase());
        let kind = match kind.as_deref().unwrap_or("bind") {
            "bind" => MountKind::Bind,
            "cache" => MountKind::Cache,
            "tmpfs" => MountKind::Tmpfs,
            "secret" => MountKind::Secret,
            "ssh" => MountKind::Ssh,
            other => return Err(format!("unsupported mount type {other:?}")),
        };
        let mut mount = Self {
            kind,
            target: String::new(),
            source: String::new(),
            from: String::new(),
            id: String::new(),
            read_only: None,
            sharing: Sharing::default(),
            uid: None,
            gid: None,
            mode: None,
            required: false,
            env: String::new(),
            size: 0,
        };
        for (key, value) in fields {
            set(&mut mount, key, value)?;
        }
        match kind {
            MountKind::Secret if mount.id.is_empty() => {
                let name = wsw_archive::path::base(&mount.target);
                if mount.target.is_empty() {
                    return Err("type=secret requires an id, or a target to take it from".into());
                }
                mount.id = name.to_owned();
            }
            MountKind::Ssh if mount.id.is_empty() => mount.id = DEFAULT_AGENT.to_owned(),
            MountKind::Cache | MountKind::Bind | MountKind::Tmpfs if mount.target.is_empty() => {
                return Err("mount requires a target".into());
            }
            _ => {}
        }
        Ok(mount)
    }
}

fn set(mount: &mut Mount, key: &str, value: &str) -> Result<(), String> {
    let lower = value.to_ascii_lowercase();
    let switch =
        || values::switch(&lower).ok_or_else(|| format!("invalid value for {key}: {value}"));
    let number = |radix| {
        u32::from_str_radix(value, radix).map_err(|_| format!("invalid value for {key}: {value}"))
    };
    let kind = mount.kind;
    match key {
        "type" => {}
        "target" | "dst" | "destination" => mount.target = value.to_owned(),
        "source" | "src" if kind == MountKind::Secret => mount.id = value.to_owned(),
        "source" | "src" => mount.source = value.to_owned(),
        "from" => mount.from = value.to_owned(),
        "id" => mount.id = value.to_owned(),
        "readonly" | "ro" => mount.read_only = Some(switch()?),
        "readwrite" | "rw" => mount.read_only = Some(!switch()?),
        "required" if matches!(kind, MountKind::Secret | MountKind::Ssh) => {
            mount.required = switch()?
        }
        "env" if kind == MountKind::Secret => mount.env = value.to_owned(),
        "sharing" if kind == MountKind::Cache => {
            mount.sharing = match lower.as_str() {
                "shared" => Sharing::Shared,
                "private" => Sharing::Private,
                "locked" => Sharing::Locked,
                other => return Err(format!("unsupported sharing value {other:?}")),
            };
        }
        "mode" | "uid" | "gid" if matches!(kind, MountKind::Bind | MountKind::Tmpfs) => {
            return Err(format!("{key} not allowed for bind and tmpfs mounts"));
        }
        "mode" => mount.mode = Some(number(8)?),
        "uid" => mount.uid = Some(number(10)?),
        "gid" => mount.gid = Some(number(10)?),
        "size" if kind == MountKind::Tmpfs => {
            mount.size =
                values::size(value).ok_or_else(|| format!("invalid value for size: {value}"))?;
        }
        other => return Err(format!("unexpected key '{other}' in '{other}={value}'")),
    }
    Ok(())
}

/// Splits `a=b,"c=d,e"`.
fn fields(text: &str) -> Vec<(String, String)> {
    let mut fields = vec![String::new()];
    let mut is_quoted = false;
    for letter in text.chars() {
        match letter {
            '"' => is_quoted = !is_quoted,
            ',' if !is_quoted => fields.push(String::new()),
            letter => {
                if let Some(last) = fields.last_mut() {
                    last.push(letter);
                }
            }
        }
    }
    let pair = |field: String| match field.split_once('=') {
        Some((key, value)) => (key.to_ascii_lowercase(), value.to_owned()),
        None => (field.to_ascii_lowercase(), String::new()),
    };
    let fields = fields.into_iter().filter(|field| !field.is_empty());
    fields.map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Mount, String> {
        Mount::new(&MountFlag::parse(text)?.fields)
    }

    #[test]
    fn parses_all_kinds_of_mounts() {
        let cache =
            parse("type=cache,target=/var/cache/app,sharing=locked,uid=1000,mode=0755").unwrap();
        assert_eq!(
            (cache.kind, cache.sharing),
            (MountKind::Cache, Sharing::Locked)
        );
        assert_eq!((cache.uid, cache.mode), (Some(1000), Some(0o755)));
        let bind = parse("target=.,rw,from=build,\"source=/a,b\"").unwrap();
        assert_eq!(
            (bind.source.as_str(), bind.read_only),
            ("/a,b", Some(false))
        );
        assert_eq!(parse("type=tmpfs,dst=/t,size=64m").unwrap().size, 64 << 20);
        assert_eq!(parse("type=secret,target=/run/x,required").unwrap().id, "x");
        let agent = parse("type=ssh,required").unwrap();
        assert_eq!((agent.id.as_str(), agent.required), ("default", true));
    }

    #[test]
    fn explains_bad_mounts() {
        for (text, part) in [
            ("type=disk", "unsupported mount type"),
            ("type=cache", "requires a target"),
            ("type=secret", "requires an id"),
            ("target=/a,colour=red", "unexpected key 'colour'"),
            ("type=cache,target=/a,uid=x", "invalid value for uid"),
            ("target=/a,uid=1", "uid not allowed"),
            ("target=/a,from=$x", "variable expansion"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }
}
