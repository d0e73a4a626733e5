//! The image store of this node: images by digest and by name, from `docker load`, registries and
//! other nodes.
//!
//! ```text
//! images/blobs/sha256/<hex>   manifests, configurations, layers, modules     images/index.json   names and what each image is
//! images/compiled/            code for the shims (compiler)                  images/tmp/         loads that are under way
//! images/downloads/           blobs that come from a registry        images/layers/              layers of Linux images, unpacked
//! ```
//!
//! Images that are made on this node (`docker commit`, `import`, builds) consist of [`Layer`]s:
//!
//! ```text
//! layers_of(image)                     its layers            layer_directories(layers)   their directories, for the mount of an overlay
//! add_layer(key, parent, written)      adds what the overlay's writable directory changes; kept under `key` until release_layers
//! assemble(config, layers, names)      adds the image, like a loaded one: other nodes find it
//! pack_layer, import_layer             a single new layer, for assemble_with
//! add_temporary(layers)                an image in memory, for one container
//! ```
//!
//! Invariants: the content of a blob matches its name; the index names only blobs that exist; a
//! load changes everything or nothing.
//! Never: runs an image. Only `registry/` connects to registries.

mod archive;
mod blobs;
mod choose;
mod classify;
mod compiler;
mod decompress;
mod digest;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
mod index;
mod layers;
mod layout;
mod limits;
mod meter;
mod module_search;
mod notes;
mod progress;
mod registry;
mod snapshots;
mod source;
mod spin;
mod staging;
mod store;
#[cfg(test)]
mod tests;
mod variant;

pub use blobs::copy_hashed;
pub use choose::{fits, native, parse_platform, pretended_architecture, runnable};
pub use compiler::{Compile, MAX_ARTIFACT};
pub use index::ImageUser;
pub use layers::export::export;
pub use layers::pack::Layer;
pub use layers::written::{WrittenDirectory, changes, size as written_size};
pub use meter::Meter;
pub use progress::{MAX_WAITING, Sink};
pub use registry::{Insecure, Mirrors, RetryPolicy, Transfers, Trust};
pub use store::{
    BlobReader, ClaimedImage, CodeAnswer, CodeUse, Images, NameCheck, NewImage, NewLayer, PeerBlob,
    PeerName, Peers, PullCounts, PullRequest, PullResult, RemotePlugin, Silent, TemporaryImage,
};
pub use variant::machine;
