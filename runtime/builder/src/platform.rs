//! Platforms by Go's names: `linux/arm64/v8`.
//!
//! Owns: reading and writing them, and the build arguments that describe them.

use crate::Error;
use std::fmt;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Platform {
    pub os: String,
    pub architecture: String,
    /// `v7`; empty for most.
    pub variant: String,
}

impl Platform {
    /// Parses `os/architecture/variant`. A single word is an architecture of Linux, or `wasi`.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let bad = || {
            Error::Failed(format!(
                "failed to parse platform {text:?}: {text:?} is an invalid component: platform specifier component must match \"^[A-Za-z0-9_.-]+$\""
            ))
        };
        let lower = text.trim().to_ascii_lowercase();
        let parts: Vec<&str> = lower.split('/').collect();
        let is_word = |part: &&str| {
            let mut letters = part.chars();
            !part.is_empty() && letters.all(|x| x.is_ascii_alphanumeric() || "_.-".contains(x))
        };
        if parts.len() > 3 || !parts.iter().all(is_word) {
            return Err(bad());
        }
        let (os, architecture, variant) = match parts[..] {
            ["wasi" | "wasm"] => ("wasi", "wasm", ""),
            [os @ ("linux" | "windows" | "darwin" | "freebsd")] => (os, own_architecture(), ""),
            [architecture] => ("linux", architecture, ""),
            [os, architecture] => (os, architecture, ""),
            [os, architecture, variant] => (os, architecture, variant),
            _ => return Err(bad()),
        };
        let (architecture, variant) = match (architecture, variant) {
            ("x86_64" | "x86-64", variant) => ("amd64", variant),
            ("aarch64", variant) => ("arm64", variant),
            ("arm64", "v8" | "8") => ("arm64", ""),
            ("armhf", _) => ("arm", "v7"),
            ("armel", _) => ("arm", "v6"),
            ("arm", "") => ("arm", "v7"),
            ("i386", _) => ("386", ""),
            (architecture, variant) => (architecture, variant),
        };
        Ok(Self {
            os: os.to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.to_owned(),
        })
    }

    /// Value of a predefined argument such as `TARGETARCH`, without its first word.
    fn argument(&self, name: &str) -> Option<String> {
        Some(match name {
            "PLATFORM" => self.to_string(),
            "OS" => self.os.clone(),
            "OSVERSION" => String::new(),
            "ARCH" => self.architecture.clone(),
            "VARIANT" => self.variant.clone(),
            _ => return None,
        })
    }
}

/// Go's name of the architecture that this binary runs on.
fn own_architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        "powerpc64" => "ppc64le",
        other => other,
    }
}

impl fmt::Display for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        if !self.variant.is_empty() {
            write!(f, "/{}", self.variant)?;
        }
        Ok(())
    }
}

/// Value of a predefined argument that describes a platform: `TARGETPLATFORM`, `BUILDARCH`.
pub(crate) fn argument(name: &str, target: &Platform, build: &Platform) -> Option<String> {
    match name.strip_prefix("TARGET") {
        Some(rest) => target.argument(rest),
        None => build.argument(name.strip_prefix("BUILD")?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_platforms_like_docker() {
        for (text, expected) in [
            ("linux/amd64", "linux/amd64"),
            ("Linux/ARM64/v8", "linux/arm64"),
            ("linux/arm", "linux/arm/v7"),
            ("linux/x86_64", "linux/amd64"),
            ("wasi/wasm", "wasi/wasm"),
            ("s390x", "linux/s390x"),
        ] {
            assert_eq!(Platform::parse(text).unwrap().to_string(), expected);
        }
        for bad in ["", "a/b/c/d", "linux/", "linux amd64"] {
            assert!(Platform::parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn describes_platforms_as_arguments() {
        let arm = Platform::parse("linux/arm/v6").unwrap();
        let own = Platform::parse("linux/amd64").unwrap();
        assert_eq!(argument("TARGETVARIANT", &arm, &own).as_deref(), Some("v6"));
        assert_eq!(
            argument("BUILDPLATFORM", &arm, &own).as_deref(),
            Some("linux/amd64")
        );
        assert_eq!(argument("TARGET", &arm, &own), None);
        assert_eq!(argument("X", &arm, &own), None);
    }
}
