//! What the leader hears of a fetch that fails, and when.

use super::script::{Script, ScriptHandle};
use crate::fetches::Fetches;
use std::sync::Arc;
use tokio::time::Instant;
use wsw_api::fetch::{Fetch, FetchKey, FetchProgress};
use wsw_runtime::{Error, Executor};

/// Returns whether the first answer is that the image is ready, and the seconds until it has come.
async fn first_answer(errors: Vec<Error>) -> (bool, u64) {
    let (script, fetches) = (Script::new(), Arc::new(Fetches::default()));
    *script.fetch_errors.lock() = errors;
    let executor: Arc<dyn Executor> = Arc::new(ScriptHandle(script));
    let row = Fetch {
        key: FetchKey {
            service: "db".into(),
            images: vec!["db:2".into()],
        },
        auth: None,
        pinned_for: None,
    };

    let begin = Instant::now();
    fetches.set(vec![Arc::new(row)], &executor);
    fetches.answered.notified().await;
    let is_ready = fetches.take_answers()[0].1 == FetchProgress::Ready;
    (is_ready, begin.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn short_outage_of_a_registry_fails_no_release() {
    let outage = |attempts| Vec::from_iter((0..attempts).map(|_| Error::Temporary("503".into())));
    assert_eq!(first_answer(outage(4)).await, (true, 120));
    assert_eq!(first_answer(outage(5)).await, (false, 120));
    let refusal = Error::Refused("no such image".into());
    assert_eq!(first_answer(vec![refusal]).await, (false, 0));
}
