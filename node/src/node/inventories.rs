//! The leader's question to the nodes of an upgraded swarm: in which paths and volumes of its services they have files.
//!
//! Never: decides which node is asked for what (`wsw_planner::unrecorded_data`).

use super::Node;
use std::sync::Weak;
use std::time::Duration;
use wsw_api::control::Write;
use wsw_manager::Manager;
use wsw_planner::unrecorded_data::Question;

/// Interval of checks for nodes that have yet to answer.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Pause before a question is repeated that has changed nothing.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Collects the answers whenever this manager leads. Runs until it is dropped.
pub(super) async fn keep(node: Weak<Node>, manager: Manager) {
    let mut applied = manager.applied();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        applied.mark_unchanged();
        let question = Question::due(&manager.store());
        match question {
            Some(question) if manager.leads() => {
                Box::pin(ask(&node, &manager, &question)).await;
                if Question::due(&manager.store()) == Some(question) {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
            None if applied.changed().await.is_err() => return,
            _ => {}
        }
    }
}

async fn ask(node: &Weak<Node>, manager: &Manager, question: &Question) {
    let backend = (node.upgrade()).and_then(|node| node.backend.borrow().as_ref()?.upgrade());
    let Some(backend) = backend else { return };

    let view = manager.store();
    let answers = wsw_dockerapi::ask_for_inventories(&*backend, &view, question).await;
    let inventories = question.inventories(&answers);
    if !inventories.is_empty()
        && let Err(error) = manager.write(Write::SetInventories(inventories)).await
    {
        tracing::debug!(%error, "the nodes will be asked for their data again");
    }
}
