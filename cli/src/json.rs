//! Untyped JSON: configuration files, and specs whose unknown fields an update must keep.

use serde_json::Value;
use wsw_engine_types::Decode;

use crate::errors::Error;

/// Returns a string value; empty for any other.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Object that is read for an update.
#[derive(Default)]
pub struct Editable<T> {
    /// The object as it was read.
    pub current: T,
    /// The spec to change and send back, including fields that this client does not know.
    pub spec: Value,
}

impl<T: Decode> Decode for Editable<T> {
    fn try_decode(value: Value) -> Option<Self> {
        Some(Self {
            spec: value["Spec"].clone(),
            current: T::try_decode(value)?,
        })
    }
}

/// Attempts to write a change.
const ATTEMPTS: u32 = 5;

/// Repeats a read, change and write of an object that was changed in between. That needs no other
/// user: a node changes with its own reports, and the swarm with its feature level and certificates.
pub async fn until_current<T, F>(rewrite: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    for _ in 1..ATTEMPTS {
        match rewrite().await {
            Err(error) if error.is_outdated() => {}
            done => return done,
        }
    }
    rewrite().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test]
    async fn repeats_outdated_writes_only() {
        for (message, failures, calls, is_ok) in [
            ("update out of sequence", 2, 3, true),
            ("update out of sequence", 9, ATTEMPTS, false),
            ("no such node", 2, 1, false),
        ] {
            let count = Cell::new(0);
            let result = until_current(|| async {
                count.set(count.get() + 1);
                let (status, message) = (500, message.to_owned());
                (count.get() > failures)
                    .then_some(())
                    .ok_or(Error::Daemon { status, message })
            });
            assert_eq!((result.await.is_ok(), count.get()), (is_ok, calls));
        }
    }
}
