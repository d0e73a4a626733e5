//! Brings the output of toolchains into a form that the linker serves.
//!
//! Invariant: a file that runs as it is stays as it is. Invalid files pass, and are refused later.

use super::input::{Error, Form, form};
use super::outline::Outline;
use std::borrow::Cow;

/// The last release candidate of WASI 0.3, whose types and functions are those of the release.
const CANDIDATE: &str = "@0.3.0-rc-2026-03-15";
const PREVIEW_1: &str = "wasi_snapshot_preview1";

/// Returns the file to describe and to compile.
pub fn normalize(bytes: &[u8]) -> Result<Cow<'_, [u8]>, Error> {
    let form = form(bytes)?;
    let Ok(outline) = Outline::read(bytes) else {
        return Ok(Cow::Borrowed(bytes));
    };
    match form {
        Form::Component => Ok(released(bytes, &outline)),
        #[cfg(feature = "compiler")]
        Form::Module if is_unfinished_component(&outline) => {
            let component = encode(bytes, &outline);
            let component = component.map_err(|error| Error::Encoding(format!("{error:#}")))?;
            Ok(Cow::Owned(normalize(&component)?.into_owned()))
        }
        Form::Module => Ok(Cow::Borrowed(bytes)),
    }
}

/// Renames the imports and exports of the release candidate. With `+` in place of `-` its suffix is
/// build metadata: the name links like 0.3.0, and still differs from an import of that.
fn released<'a>(bytes: &'a [u8], outline: &Outline<'_>) -> Cow<'a, [u8]> {
    let mut renamed = Cow::Borrowed(bytes);
    let imports = outline.imports.iter().map(|(name, _)| name);
    for name in imports.chain(&outline.exports) {
        if let Some(interface) = name.strip_suffix(CANDIDATE) {
            let start = name.as_ptr().addr() - bytes.as_ptr().addr();
            renamed.to_mut()[start + interface.len() + "@0.3.0".len()] = b'+';
        }
    }
    renamed
}

/// True for a core module that is meant to become a component, as Spin's Rust SDKs build them.
pub fn is_unfinished_component(outline: &Outline<'_>) -> bool {
    let is_command = outline.exports.contains(&crate::linker::START)
        && outline.imports.iter().all(|(from, _)| *from == PREVIEW_1);
    outline.has_component_type && !is_command && super::advice::for_old_sdk(outline).is_none()
}

#[cfg(feature = "compiler")]
fn encode(module: &[u8], outline: &Outline<'_>) -> Result<Vec<u8>, Box<dyn std::error::Error>> {
    use wasi_preview1_component_adapter_provider as adapters;
    let adapter = match crate::linker::component_entry(&outline.exports) {
        Err(_) if outline.exports.contains(&crate::linker::START) => {
            adapters::WASI_SNAPSHOT_PREVIEW1_COMMAND_ADAPTER
        }
        _ => adapters::WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER,
    };
    let encoder = wit_component::ComponentEncoder::default().module(module);
    let encoded = encoder.and_then(|encoder| encoder.adapter(PREVIEW_1, adapter)?.encode());
    encoded.map_err(|error| format!("{error:#}").into())
}
