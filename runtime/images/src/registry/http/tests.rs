//! Tests of the time limits of uploads.

use super::*;
use std::path::PathBuf;
use std::sync::Arc;

/// Runs an upload of ten bytes of which `sent` are sent at once. The registry responds after
/// this time on the test's virtual clock.
async fn upload(sent: u64, response_after: Duration) -> Result<&'static str, &'static str> {
    let part = FilePart {
        path: PathBuf::new(),
        offset: 0,
        length: 10,
        sent: Arc::new(sent.into()),
    };
    let response = async {
        tokio::time::sleep(response_after).await;
        "response"
    };
    let transport = Transport::new(RetryPolicy::default());
    transport.upload(response, &part).await
}

#[tokio::test(start_paused = true)]
async fn waits_longer_once_an_upload_is_complete() {
    let RetryPolicy { stall, commit, .. } = RetryPolicy::default();
    assert_eq!(upload(10, stall * 2).await, Ok("response"));
    assert_eq!(upload(10, commit).await, Ok("response"));
    let error = upload(10, stall + commit * 2).await.unwrap_err();
    assert!(error.contains("did not answer"), "{error}");
    assert_eq!(upload(3, stall + stall / 2).await, Ok("response"));
    let error = upload(3, stall * 3).await.unwrap_err();
    assert!(error.contains("took no data"), "{error}");
}
