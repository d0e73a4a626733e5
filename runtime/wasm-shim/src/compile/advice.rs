//! What to do about a file that was built for another host, by the names that its toolchain leaves.

use super::outline::Outline;

const OLD_SDK: &str =
    "it was built with a Spin SDK that is too old; use one that exports wasi:http 0.2 or 0.3";

/// Beginnings of an imported module and name, and the advice.
const BY_IMPORT: [(&str, &str, &str); 12] = [
    ("wbg", "", BINDGEN),
    ("", "__wbindgen", BINDGEN),
    ("", "__wbg_", BINDGEN),
    (
        "gojs",
        "",
        "it was built by Go for a browser; build it with GOOS=wasip1",
    ),
    ("env", "emscripten_", EMSCRIPTEN),
    ("env", "_emscripten_", EMSCRIPTEN),
    (
        "env",
        "proxy_",
        "it is a filter for a proxy (proxy-wasm), not a program",
    ),
    ("extism:", "", "it is a plugin for Extism, not a program"),
    (
        "wasix_",
        "",
        "it was built for Wasmer's WASIX; build it for wasm32-wasip2",
    ),
    (
        "wasi_unstable",
        "",
        "it was built for WASI preview 0; build it with a newer toolchain",
    ),
    (
        "wasi",
        "thread-spawn",
        "it needs threads; build it for a target without them",
    ),
    (
        "wasi_snapshot_preview1",
        "sock_open",
        "it uses WasmEdge's sockets; build it for wasm32-wasip2, which has sockets",
    ),
];
const BINDGEN: &str = "it was built by wasm-bindgen for JavaScript; build it for wasm32-wasip2";
const EMSCRIPTEN: &str = "it was built by Emscripten for JavaScript; build it with the WASI SDK";

/// Beginnings of an export, and the advice.
const BY_EXPORT: [(&str, &str); 4] = [
    (
        "wasi:http/incoming-handler@0.2.0-rc",
        "it was built for a release candidate of WASI 0.2; build it with a newer toolchain",
    ),
    ("fermyon:spin/inbound-redis", MESSAGES),
    ("spin:redis/inbound-redis", MESSAGES),
    ("wasmcloud:messaging/", MESSAGES),
];
const MESSAGES: &str = "it handles messages of a broker, and wsw calls a component only for HTTP requests or as a command";

/// Recognizes Spin's first interface for HTTP. Some of these modules have a `_start` that does nothing.
pub fn for_old_sdk(outline: &Outline<'_>) -> Option<&'static str> {
    let is_old = |name: &&str| {
        name.starts_with("handle-http-request") || name.starts_with("fermyon:spin/inbound-http")
    };
    outline.exports.iter().any(is_old).then_some(OLD_SDK)
}

/// Advice for a file that cannot run.
pub fn for_refused(outline: &Outline<'_>) -> Option<&'static str> {
    let has_import = |from: &str, name: &str| {
        let mut imports = outline.imports.iter();
        imports.any(|own| own.0.starts_with(from) && own.1.starts_with(name))
    };
    let has_export = |name: &str| outline.exports.iter().any(|own| own.starts_with(name));
    let by_import = BY_IMPORT
        .into_iter()
        .filter(|(from, name, _)| has_import(from, name));
    let by_export = BY_EXPORT.into_iter().filter(|(name, _)| has_export(name));
    (by_import.map(|(.., advice)| advice))
        .chain(by_export.map(|(_, advice)| advice))
        .next()
}
