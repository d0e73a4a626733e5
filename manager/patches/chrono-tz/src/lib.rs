//! Empty replacement for `chrono-tz`.
//!
//! openraft uses `display-more`, which depends on `chrono-tz` and uses nothing of it. The real crate
//! generates and compiles a table of all time zones in every build from an empty cache. If a new
//! version of `display-more` starts to use it, the build fails: then remove this patch.
