//! `--security-opt`: profiles are read here, because their files belong to the client.

use serde_json::Value;

use crate::errors::os_text;

/// Options for the daemon, and the lists of hidden paths that replace its own.
#[derive(Debug, Default, PartialEq)]
pub struct Security {
    pub options: Vec<String>,
    /// An empty list for `systempaths=unconfined`, else `None` for the daemon's own.
    pub hidden_paths: Option<Vec<String>>,
}

pub fn security(given: &[String]) -> Result<Security, String> {
    let mut security = Security::default();
    for option in given {
        let (name, value) = option
            .split_once('=')
            .or_else(|| option.split_once(':'))
            .unwrap_or((option, ""));
        // The only option without a value.
        if value.is_empty() && name != "no-new-privileges" {
            return Err(format!("Invalid --security-opt: {option:?}"));
        }
        match (name, value) {
            ("systempaths", "unconfined") => security.hidden_paths = Some(Vec::new()),
            ("seccomp", "builtin" | "unconfined") => security.options.push(option.clone()),
            ("seccomp", file) => security.options.push(format!("seccomp={}", profile(file)?)),
            _ => security.options.push(option.clone()),
        }
    }
    Ok(security)
}

/// Reads a seccomp profile and removes its white space.
fn profile(file: &str) -> Result<String, String> {
    let text = std::fs::read(file).map_err(|error| {
        format!(
            "opening seccomp profile ({file}) failed: open {file}: {}",
            os_text(&error)
        )
    })?;
    let profile: Value = serde_json::from_slice(&text)
        .map_err(|error| format!("compacting json for seccomp profile ({file}) failed: {error}"))?;
    Ok(profile.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sends_the_content_of_profiles() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "{ \"a\": 1 }\n").unwrap();
        let given = [
            format!("seccomp={}", file.path().display()),
            "no-new-privileges".into(),
            "systempaths=unconfined".into(),
        ];
        let security = security(&given).unwrap();
        assert_eq!(security.options, ["seccomp={\"a\":1}", "no-new-privileges"]);
        assert_eq!(security.hidden_paths, Some(Vec::new()));
        assert_eq!(
            super::security(&["a".into()]).unwrap_err(),
            "Invalid --security-opt: \"a\""
        );
    }
}
