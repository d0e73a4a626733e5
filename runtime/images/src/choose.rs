//! Chooses the entry of a platform index (OCI index, Docker manifest list) that this node uses.
//!
//! Owns: the order of preference: the requested platform; else Wasm; else this machine's platform
//! (on arm64 then 32-bit ARM, if the CPU runs it); else an entry without a platform. Of several
//! variants of one architecture, the newest that runs here ([`crate::variant`]) is chosen. Attestations
//! (platform "unknown") are never chosen. A requested variant is part of the architecture: `arm/v7`.

use crate::variant;
use oci_spec::image::{Descriptor, ImageIndex};
use wsw_api::architecture::Architecture;
use wsw_api::spec::Platform;

pub(crate) const INDEXES: [&str; 2] = [
    "application/vnd.oci.image.index.v1+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
];
/// Levels of indexes that refer to indexes. Real images have one.
pub(crate) const MAX_DEPTH: usize = 3;
/// Entries of an index. The largest official images have about 20.
pub(crate) const MAX_ENTRIES: usize = 1_000;

/// True for a document that lists other manifests.
pub(crate) fn is_index(media_type: &str) -> bool {
    INDEXES.contains(&media_type)
}

/// Reads `os[/arch[/variant]]`.
pub fn parse_platform(text: &str) -> Result<Option<Platform>, String> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let wrong = || {
        format!("{text:?} is not a platform; use OS, OS/ARCH or OS/ARCH/VARIANT, such as wasi/wasm")
    };
    let word = |word: &str| {
        !word.is_empty()
            && word.len() <= 64
            && word
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b))
    };
    let parts = text.split('/').collect::<Vec<_>>();
    if parts.len() > 3 || !parts.iter().all(|part| word(part)) {
        return Err(wrong());
    }
    let part = |at: usize| {
        parts
            .get(at)
            .map(|part| part.to_lowercase())
            .unwrap_or_default()
    };
    let (architecture, variant) = (part(1), part(2));
    let variant = match (&*architecture, &*variant) {
        // As in containerd: Debian's names mean a variant.
        ("armhf", "") => "v7".into(),
        ("armel", "") => "v6".into(),
        (name, "") => Architecture::parse(name).variant,
        _ => variant,
    };
    Ok(Some(Platform {
        os: part(0),
        architecture: with_variant(&normal(&architecture), &variant),
    }))
}

/// Joins an architecture and its variant, if it has one: `arm/v7`.
pub(crate) fn with_variant(architecture: &str, variant: &str) -> String {
    if variant.is_empty() {
        architecture.to_owned()
    } else {
        format!("{architecture}/{variant}")
    }
}

/// Maps the architecture names of other tools to Go's.
fn normal(architecture: &str) -> String {
    match architecture {
        "wasm32" | "wasm64" => "wasm".into(),
        other => Architecture::parse(other).architecture,
    }
}

/// Platform of this binary. A 32-bit binary on a 64-bit kernel is of the 32-bit platform.
pub fn native() -> Platform {
    let pretended = pretended_architecture();
    Platform {
        os: std::env::consts::OS.into(),
        architecture: normal(pretended.as_deref().unwrap_or(std::env::consts::ARCH)),
    }
}

/// In debug builds tests can name another architecture, to have a mixed swarm on one machine.
pub fn pretended_architecture() -> Option<String> {
    std::env::var("WSW_ARCHITECTURE")
        .ok()
        .filter(|_| cfg!(debug_assertions))
}

/// Platforms of Linux images that run on this machine, the preferred one first.
pub fn runnable() -> Vec<Platform> {
    let own = native();
    let narrow = (own.architecture == "arm64" && variant::has_arm32()).then(|| Platform {
        os: own.os.clone(),
        architecture: "arm".into(),
    });
    std::iter::once(own).chain(narrow).collect()
}

fn platform(entry: &Descriptor) -> Option<Platform> {
    let found = entry.platform().as_ref()?;
    Some(Platform {
        os: found.os().to_string().to_lowercase(),
        architecture: normal(&found.architecture().to_string().to_lowercase()),
    })
}

/// True if an image of platform `found` satisfies a request for `asked`.
pub fn fits(found: &Platform, asked: &Platform) -> bool {
    let same = |asked: &str, found: &str| asked.is_empty() || asked == found;
    let architecture = asked.architecture.split('/').next().unwrap_or_default();
    (asked.is_wasm() && found.is_wasm())
        || (same(&asked.os, &found.os) && same(architecture, &normal(&found.architecture)))
}

/// Ranks an entry of a matching platform by architecture variant. Lower is better; `None` does not run
/// there.
fn rank(entry: &Descriptor, asked: &Platform) -> Option<u8> {
    let found = entry.platform().as_ref()?;
    let architecture = normal(&found.architecture().to_string().to_lowercase());
    let wanted = asked
        .architecture
        .split_once('/')
        .map(|(_, variant)| variant.to_lowercase())
        .unwrap_or_else(|| variant::own(&architecture).to_owned());
    variant::rank(
        &architecture,
        &found
            .variant()
            .as_deref()
            .unwrap_or_default()
            .to_lowercase(),
        &wanted,
    )
}

/// Returns the chosen entry, or the list of available platforms for an error message.
pub(crate) fn choose<'a>(
    index: &'a ImageIndex,
    asked: Option<&Platform>,
) -> Result<&'a Descriptor, String> {
    choose_for(index, asked, &runnable())
}

/// Chooses for a machine that runs these platforms, the preferred one first.
fn choose_for<'a>(
    index: &'a ImageIndex,
    asked: Option<&Platform>,
    machine: &[Platform],
) -> Result<&'a Descriptor, String> {
    let entries = || index.manifests().iter().take(MAX_ENTRIES);
    let first = |test: &dyn Fn(&Platform) -> bool| {
        entries().find(|entry| platform(entry).is_some_and(|found| test(&found)))
    };
    let best = |asked: &Platform| {
        let fitting =
            entries().filter(|entry| platform(entry).is_some_and(|found| fits(&found, asked)));
        fitting
            .filter_map(|entry| Some((rank(entry, asked)?, entry)))
            .min_by_key(|(rank, _)| *rank)
            .map(|(_, entry)| entry)
    };
    let nested = || {
        entries().find(|entry| is_index(entry.media_type().as_ref()) && platform(entry).is_none())
    };
    let chosen = match asked {
        Some(asked) => best(asked).or_else(nested),
        None => first(&Platform::is_wasm)
            .or_else(|| machine.iter().find_map(best))
            .or_else(|| entries().find(|entry| platform(entry).is_none())),
    };
    chosen.ok_or_else(|| {
        let known = entries()
            .filter(|entry| platform(entry).is_some_and(|found| found.os != "unknown"))
            .filter_map(|entry| entry.platform().as_ref());
        let words = known.map(|found| {
            [
                Some(found.os().to_string()),
                Some(found.architecture().to_string()),
                found.variant().clone(),
            ]
            .into_iter()
            .flatten()
        });
        words
            .map(|words| words.collect::<Vec<_>>().join("/"))
            .collect::<Vec<_>>()
            .join(", ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(platforms: &[&str]) -> ImageIndex {
        let entries = platforms.iter().enumerate().map(|(at, platform)| {
            let mut entry = serde_json::json!({"mediaType": "application/vnd.oci.image.manifest.v1+json", "digest": format!("sha256:{at:064}"), "size": at});
            if let Some((os, architecture)) = platform.split_once('/') {
                let (architecture, variant) = architecture.split_once('/').unwrap_or((architecture, ""));
                entry["platform"] = serde_json::json!({"os": os, "architecture": architecture});
                if !variant.is_empty() {
                    entry["platform"]["variant"] = variant.into();
                }
            }
            entry
        });
        serde_json::from_value(
            serde_json::json!({"schemaVersion": 2, "manifests": entries.collect::<Vec<_>>()}),
        )
        .unwrap()
    }

    fn taken(platforms: &[&str], asked: &str) -> Option<u64> {
        choose(&index(platforms), parse_platform(asked).unwrap().as_ref())
            .ok()
            .map(Descriptor::size)
    }

    #[test]
    fn prefers_wasm_unless_another_platform_is_requested() {
        let own = format!("linux/{}", native().architecture);
        assert_eq!(taken(&[&own, "wasi/wasm"], ""), Some(1));
        assert_eq!(taken(&[&own, "Wasip1/wasm32"], ""), Some(1));
        assert_eq!(
            taken(&["linux/s390y", &own, "unknown/unknown"], ""),
            Some(1)
        );
        assert_eq!(taken(&["unknown/unknown", ""], ""), Some(1));
        assert_eq!(taken(&[&own, "wasip2/wasm"], &own), Some(0));
        assert_eq!(taken(&[&own, "wasip2/wasm"], "wasi/wasm"), Some(1));
        assert_eq!(taken(&[&own, "linux/s390y"], "linux/s390y"), Some(1));
        assert_eq!(taken(&[&own], "wasi"), None);
        assert_eq!(
            choose(&index(&["linux/s390y", "unknown/unknown"]), None).unwrap_err(),
            "linux/s390y"
        );
    }

    #[test]
    fn chooses_the_newest_compatible_variant() {
        let arm = [
            "linux/arm/v5",
            "linux/arm/v7",
            "linux/arm/v6",
            "linux/arm64/v8",
            "linux/amd64",
            "linux/s390x",
        ];
        for (asked, index) in [
            ("linux/arm/v7", 1),
            ("linux/arm/v6", 2),
            ("linux/arm/v5", 0),
            ("linux/arm", 1),
            ("linux/arm/v8", 1),
            ("linux/arm64", 3),
            ("linux/aarch64/v8", 3),
            ("linux/s390x", 5),
        ] {
            assert_eq!(taken(&arm, asked), Some(index), "{asked}");
        }
        assert_eq!(
            taken(&["linux/arm/v7", "linux/arm/v6"], "linux/arm/v5"),
            None,
            "newer than asked for"
        );
        assert_eq!(
            taken(&["linux/arm", "linux/arm/v6"], "linux/arm/v6"),
            Some(1),
            "without a word it is v7"
        );
        assert_eq!(taken(&["linux/arm64"], "linux/arm64/v8"), Some(0));
        assert_eq!(taken(&["linux/mips/odd"], "linux/mips/odd"), Some(0));
        assert_eq!(
            taken(
                &["linux/amd64/v4", "linux/amd64", "linux/amd64/v2"],
                "linux/amd64/v3"
            ),
            Some(2)
        );
        assert_eq!(
            choose(
                &index(&["linux/arm/v9"]),
                parse_platform("linux/arm/v6").unwrap().as_ref()
            )
            .unwrap_err(),
            "linux/arm/v9"
        );
    }

    #[test]
    fn resolves_one_index_for_each_architecture() {
        let taken = |platforms: &[&str], machine: &[&str]| {
            let machine: Vec<_> = machine
                .iter()
                .map(|platform| parse_platform(platform).unwrap().unwrap())
                .collect();
            choose_for(&index(platforms), None, &machine)
                .ok()
                .map(Descriptor::size)
        };
        let all = [
            "linux/amd64",
            "linux/arm/v6",
            "linux/arm/v7",
            "linux/arm64/v8",
            "linux/s390x",
            "unknown/unknown",
        ];
        for (machine, want) in [
            (&["linux/amd64"][..], Some(0)),
            (&["linux/arm/v6"], Some(1)),
            (&["linux/arm/v7"], Some(2)),
            (&["linux/arm64"], Some(3)),
            (&["linux/arm64", "linux/arm/v8"], Some(3)),
            (&["linux/s390x"], Some(4)),
            (&["linux/riscv64"], None),
        ] {
            assert_eq!(taken(&all, machine), want, "{machine:?}");
        }
        let narrow = ["linux/amd64", "linux/arm/v5", "linux/arm/v7"];
        assert_eq!(taken(&narrow, &["linux/arm64", "linux/arm/v8"]), Some(2));
        assert_eq!(taken(&narrow, &["linux/arm64"]), None, "no 32-bit mode");
    }

    #[test]
    fn parses_platforms_and_normalizes_architectures() {
        assert_eq!(
            parse_platform("linux/x86_64")
                .unwrap()
                .unwrap()
                .architecture,
            "amd64"
        );
        assert_eq!(
            parse_platform("linux/arm/v7")
                .unwrap()
                .unwrap()
                .architecture,
            "arm/v7"
        );
        for (text, architecture) in [
            ("linux/armhf", "arm/v7"),
            ("linux/armel", "arm/v6"),
            ("linux/armv7l", "arm/v7"),
            ("linux/arm", "arm"),
            ("linux/aarch64", "arm64"),
            ("wasi/wasm32", "wasm"),
        ] {
            let read = parse_platform(text).unwrap().unwrap();
            assert_eq!(read.architecture, architecture, "{text}");
        }
        for wrong in ["a/b/c/d", "/", "linux/", "a b"] {
            assert!(parse_platform(wrong).is_err(), "{wrong}");
        }
    }
}
