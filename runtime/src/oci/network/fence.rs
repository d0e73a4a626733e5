//! The means to silence a container whose volume can fail over.

use crate::oci::Containers;
use crate::oci::bundle::Record;
use crate::volumes::Fence;

impl Containers {
    pub(in crate::oci) fn fence(&self, record: &Record) -> Fence {
        let namespace = self.network.namespace(record.task);
        if record.is_standalone() {
            Fence::Needless
        } else if wsw_container_net::is_namespace(&namespace) {
            Fence::Namespace(namespace)
        } else {
            Fence::Impossible("a task that uses it has no network of its own")
        }
    }
}
