//! The query parameter `platform`: `OS`, `ARCH`, `OS/ARCH[/VARIANT]`, or an OCI platform in JSON.

use wsw_api::{Error, Result};
use wsw_engine_types::image::OciPlatform;

/// Names that may stand alone: Go's, and those of WebAssembly images.
const SYSTEMS: &str = "aix android darwin dragonfly freebsd illumos ios js linux netbsd openbsd \
    plan9 solaris wasi wasip1 wasip2 wasip3 wasm windows zos";
const ARCHITECTURES: &str = "386 aarch64 amd64 arm arm64 armel armhf i386 loong64 mips mips64 \
    mips64le mipsle ppc64 ppc64le riscv64 s390x x86-64 x86_64";

/// Returns `OS[/ARCH[/VARIANT]]` in lower case; empty if the parameter is.
pub fn read(given: &str) -> Result<String> {
    let mut text = given.trim().to_ascii_lowercase();
    if text.starts_with('{') {
        let OciPlatform {
            os,
            architecture,
            variant,
            ..
        } = wsw_gojson::from_str(&text)
            .map_err(|error| Error::invalid(format!("platform: {error}")))?;
        let parts = [os, architecture, variant].into_iter().flatten();
        text = parts
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("/");
    }
    let is_among = |names: &str| names.split(' ').any(|name| name == text);
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_word = |part: &str| !part.is_empty() && part.bytes().all(is_letter);
    match text.split('/').count() {
        1 if text.is_empty() || is_among(SYSTEMS) => Ok(text),
        1 if is_among(ARCHITECTURES) => Ok(format!("linux/{text}")),
        2 | 3 if text.split('/').all(is_word) => Ok(text),
        _ => Err(Error::invalid(format!(
            "platform: {given:?} is not a platform; use OS, OS/ARCH or OS/ARCH/VARIANT, such as wasi/wasm"
        ))),
    }
}
