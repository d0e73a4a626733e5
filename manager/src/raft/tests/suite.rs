//! openraft's storage test suite on our log and state machine.

use super::{Log, key};
use crate::raft::disk::Directory;
use crate::raft::machine::{Machine, View};
use crate::raft::types::Types;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft_rt_tokio::TokioRuntime;
use std::sync::Arc;
use tempfile::TempDir;

struct Builder;

impl StoreBuilder<Types<TokioRuntime>, Log, Machine<TokioRuntime>, TempDir> for Builder {
    async fn build(
        &self,
    ) -> Result<(TempDir, Log, Machine<TokioRuntime>), StorageError<Types<TokioRuntime>>> {
        let directory = tempfile::tempdir().unwrap();
        let (log, _writer) = super::open(directory.path());
        let machine = Machine::open(
            Directory::of_machine(directory.path().to_owned(), key()),
            Arc::new(View::default()),
        )
        .unwrap();
        Ok((directory, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn storage_passes_openrafts_test_suite() {
    Suite::test_all(Builder).await.unwrap();
}
