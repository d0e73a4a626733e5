//! Key-value stores of the swarm.

use super::whole;

whole! {
    /// Element of the response of `GET /wsw/kv`.
    StoreSummary { name: String = "Name", keys: u64 = "Keys", size: u64 = "Size" }
    /// Element of the response of `GET /wsw/kv/{store}`.
    StoredKey { bucket: String = "Bucket", key: String = "Key", size: u64 = "Size" }
}
