//! Names of the binary in messages.

pub const WSW: &str = "wsw";
pub const DOCKER: &str = "docker";

/// Returns the name that messages call the binary by: `docker` if it is started by this name, so
/// that tools and `docker -H ssh://` find one.
pub fn name() -> &'static str {
    let called = std::env::args_os().next().unwrap_or_default();
    match std::path::Path::new(&called).file_stem() {
        Some(name) if name == DOCKER => DOCKER,
        _ => WSW,
    }
}
