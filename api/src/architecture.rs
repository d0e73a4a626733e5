//! Names of CPU architectures. The kernel says `armv7l` and `x86_64`, images and Go `arm` with the variant
//! `v7` and `amd64`, Debian `armhf`; users write any of them.
//!
//! Owns: the mapping of these names to one.
//! Never: decides whether code of one variant runs on another one.

/// CPU architecture by Go's name, with its variant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Architecture {
    /// `amd64`, `arm`, `arm64`, `s390x`; an unknown name in lower case.
    pub architecture: String,
    /// `v7`; empty if the name has none, and for the only variant of `arm64` (`v8`).
    pub variant: String,
}

impl Architecture {
    /// Reads a name in any spelling, such as `armv7l`, `arm/v7`, `aarch64` or `X86_64`.
    pub fn parse(name: &str) -> Self {
        let name = name.trim().to_ascii_lowercase();
        let (family, variant) = name.split_once('/').unwrap_or((&name, ""));
        let (architecture, variant) = match family {
            "x86_64" | "x86-64" => ("amd64", variant),
            "x86" | "i386" | "i486" | "i586" | "i686" => ("386", variant),
            // Raspberry Pi OS uses the word for v6, Debian for v7.
            "armhf" | "armel" => ("arm", variant),
            "aarch64" | "arm64" => ("arm64", if variant == "v8" { "" } else { variant }),
            // `armv7l`, `armv6l`, `armv5tel`: the letters after the digit are byte order and
            // extensions.
            _ => match family.strip_prefix("arm").and_then(|rest| rest.get(..2)) {
                Some(level @ ("v5" | "v6" | "v7" | "v8")) => ("arm", level),
                _ => (family, variant),
            },
        };
        Self {
            architecture: architecture.to_owned(),
            variant: variant.to_owned(),
        }
    }

    /// Returns true if both names mean the same architecture. A name without a variant means all
    /// variants.
    pub fn is_same(&self, other: &Self) -> bool {
        self.architecture == other.architecture
            && (self.variant == other.variant
                || self.variant.is_empty()
                || other.variant.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_spellings_of_all_tools() {
        for (name, architecture, variant) in [
            ("x86_64", "amd64", ""),
            ("AMD64", "amd64", ""),
            ("amd64/v3", "amd64", "v3"),
            ("i686", "386", ""),
            ("aarch64", "arm64", ""),
            ("arm64/v8", "arm64", ""),
            ("arm", "arm", ""),
            ("armhf", "arm", ""),
            ("armv7", "arm", "v7"),
            ("armv7l", "arm", "v7"),
            ("arm/v7", "arm", "v7"),
            ("armv6l", "arm", "v6"),
            ("armv5tel", "arm", "v5"),
            ("s390x", "s390x", ""),
            ("ppc64le", "ppc64le", ""),
            ("armada", "armada", ""),
            ("arm\u{e9}", "arm\u{e9}", ""),
            ("", "", ""),
        ] {
            let read = Architecture::parse(name);
            assert_eq!(
                (&*read.architecture, &*read.variant),
                (architecture, variant),
                "{name:?}"
            );
        }
    }

    #[test]
    fn compares_variants_when_both_have_one() {
        for (left, right, same) in [
            ("arm", "armv7l", true),
            ("armhf", "armv6l", true),
            ("arm/v7", "armv7l", true),
            ("armv6l", "armv7l", false),
            ("arm", "aarch64", false),
            ("arm64", "aarch64", true),
            ("amd64", "x86_64", true),
            ("s390x", "s390", false),
        ] {
            let [left, right] = [left, right].map(Architecture::parse);
            assert_eq!(left.is_same(&right), same, "{left:?} {right:?}");
            assert_eq!(right.is_same(&left), same, "{left:?} {right:?}");
        }
    }
}
