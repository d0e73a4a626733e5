//! The two sizes of an endurance test: a short form for `make test`, and the full size for
//! `make test-long`, which sets `WSW_TEST_FULL=1`.

/// Returns the size for this run. Both sizes take the same steps and make the same assertions.
pub fn sized<T>(short: T, full: T) -> T {
    let is_full = std::env::var_os("WSW_TEST_FULL").is_some_and(|value| value == "1");
    if is_full { full } else { short }
}
