//! openraft's storage conformance suite.

use crate::disk::RegistryDisk;
use crate::log::LogStore;
use crate::machine::StateMachine;
use crate::raft::TypeConfig;
use crate::replica::CatalogReplica;
use causeway_model::NodeId;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::Arc;
use tempfile::TempDir;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let disk = RegistryDisk::open(dir.path(), NodeId(1)).await.unwrap();
        let machine =
            StateMachine::load(disk.clone(), Arc::new(CatalogReplica::new())).await.unwrap();
        Ok((dir, LogStore::new(disk), machine))
    }
}

#[tokio::test]
async fn the_store_passes_the_openraft_suite() {
    Suite::test_all(Builder).await.unwrap();
}
