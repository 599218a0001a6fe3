//! Disk failures at run time.

use super::mesh::{Mesh, init, port, set_port, until};
use crate::disk::RegistryDisk;
use crate::{Registry, RegistryRole, StoreConfig};
use causeway_model::NodeId;
use causeway_wire::peer::RegistryMethod;
use redb::backends::InMemoryBackend;
use redb::{BackendError, StorageBackend};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A disk that can fill up.
#[derive(Debug)]
struct Filling {
    inner: InMemoryBackend,
    full: Arc<AtomicBool>,
}

impl Filling {
    fn room(&self) -> io::Result<()> {
        if self.full.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }
}

impl StorageBackend for Filling {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.room()?;
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.room()?;
        self.inner.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.room()?;
        self.inner.write(offset, data)
    }
}

#[tokio::test]
async fn a_full_disk_stops_the_node_and_is_reported() {
    let full = Arc::new(AtomicBool::new(false));
    let backend = Filling { inner: InMemoryBackend::new(), full: full.clone() };
    let disk = RegistryDisk::on_backend(PathBuf::from("/state/registry.redb"), backend, NodeId(1));
    let config = StoreConfig::new("/state", NodeId(1));
    let registry = Registry::start(&config, disk, Arc::new(Mesh::default()).port(1)).await.unwrap();
    registry.initialise(init()).await.unwrap();
    registry.propose(set_port(2)).await.unwrap();

    full.store(true, Ordering::Relaxed);
    let error = registry.propose(set_port(3)).await.unwrap_err();
    assert_eq!(error.reason().as_str(), "registry-failed");
    for part in ["/state/registry.redb", "no storage space", "restart"] {
        assert!(error.to_string().contains(part), "{part}: {error}");
    }
    until("the failure is published", || registry.failure().borrow().is_some()).await;
    assert_eq!(registry.failure().borrow().as_ref().unwrap().reason().as_str(), "disk");
    until("it is shown", || registry.status().role == RegistryRole::Stopped).await;
    assert_eq!(port(&registry), Some(2), "the last catalog stays readable");
    // Free space alone does not recover the node: it may have lost writes that it acknowledged.
    full.store(false, Ordering::Relaxed);
    assert_eq!(
        registry.propose(set_port(4)).await.unwrap_err().reason().as_str(),
        "registry-failed"
    );
    let refused =
        registry.handle_call(NodeId(2), RegistryMethod::ReadIndex, vec![1]).await.unwrap_err();
    assert_eq!(refused.reason().as_str(), "registry-stopped");
}
