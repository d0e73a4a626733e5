//! Attempts on the bypass, with a scripted net shim and virtual time.

use super::*;
use crate::fixture::{node_id, service_id};
use std::collections::VecDeque;
use std::os::fd::AsFd;
use wsw_api::spec::Protocol;

const OFFER_TIMEOUT: Duration = Duration::from_millis(100);

/// Gives these answers, and is silent afterwards.
#[derive(Default)]
struct Script {
    answers: Mutex<VecDeque<Option<HandoverOutcome>>>,
    calls: Mutex<Vec<String>>,
}

#[async_trait]
impl Carrier for Script {
    fn can_bypass(&self) -> bool {
        true
    }
    fn prepare(&self, _: NodeId) {
        self.calls.lock().push("prepare".into());
    }
    fn renew(&self, _: NodeId) {
        self.calls.lock().push("renew".into());
    }
    async fn offer(
        &self,
        _: NodeId,
        _: &Opening,
        _: BorrowedFd<'_>,
        limit: Duration,
    ) -> wsw_runtime::Result<Option<HandoverOutcome>> {
        self.calls.lock().push(format!("{limit:?}"));
        let answer = self.answers.lock().pop_front().flatten();
        if answer.is_none() {
            tokio::time::sleep(limit).await;
        }
        Ok(answer)
    }
}

struct Case {
    ways: Ways,
    script: Arc<Script>,
    opening: Opening,
    connection: std::fs::File,
}

impl Case {
    fn new(answers: &[Option<HandoverOutcome>]) -> Self {
        let (ways, script) = (Ways::default(), Arc::new(Script::default()));
        script.answers.lock().extend(answers);
        ways.lock().carrier = Some(Arc::<Script>::downgrade(&script));
        let opening = Opening {
            service: service_id(1),
            port: 80,
            protocol: Protocol::Tcp,
            client: "192.0.2.1:1000".parse().unwrap(),
            hit: "192.0.2.2:80".parse().unwrap(),
            task: None,
            may_bypass: false,
        };
        Self {
            ways,
            script,
            opening,
            connection: tempfile::tempfile().unwrap(),
        }
    }

    fn offer(&self) -> Offer<'_> {
        Offer {
            carrier: &*self.script,
            node: node_id(2),
            opening: &self.opening,
            connection: self.connection.as_fd(),
        }
    }

    fn calls(&self) -> String {
        std::mem::take(&mut *self.script.calls.lock()).join(" ")
    }
}

#[tokio::test(start_paused = true)]
async fn way_is_known_until_no_container_takes_a_connection() {
    let (taken, full) = (Some(HandoverOutcome::Taken), Some(HandoverOutcome::Full));
    for last in [Some(HandoverOutcome::None), None] {
        let case = Case::new(&[None, None, taken, taken, full, last]);
        let (ways, offer) = (&case.ways, case.offer());
        assert_eq!(ways.offer_known(&offer).await.unwrap(), None);
        assert_eq!(ways.offer_new(&offer, OFFER_TIMEOUT).await.unwrap(), taken);
        assert_eq!(case.calls(), "prepare 100ms 200ms 400ms");
        for expected in [taken, full, None, None] {
            assert_eq!(ways.offer_known(&offer).await.unwrap(), expected);
        }
        assert_eq!(case.calls(), "100ms 100ms 100ms");
    }
}

#[tokio::test(start_paused = true)]
async fn silent_net_shim_gets_new_keys_and_is_avoided_for_a_while() {
    let case = Case::new(&[]);
    let outcome = case.ways.offer_new(&case.offer(), OFFER_TIMEOUT).await;
    assert_eq!(outcome.unwrap(), None);
    assert!(case.calls().ends_with(" renew"));
    assert!(case.ways.carrier(node_id(2)).is_none());
    assert!(case.ways.carrier(node_id(3)).is_some());
    tokio::time::advance(AVOID_PERIOD).await;
    assert!(case.ways.carrier(node_id(2)).is_some());
}
