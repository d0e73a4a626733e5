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
//! layers_of(image)                     its layers            layer_folders(layers)   their folders, for the mount of an overlay
//! add_layer(key, parent, written)      adds what the overlay's writable folder changes; kept under `key` until release_layers
//! assemble(config, layers, names)      adds the image, like a loaded one: other nodes find it
//! pack_layer, import_layer             a single new layer, for assemble_with
//! add_temporary(layers)                an image in memory, for one container
//! ```
//!
//! Invariants: the content of a blob matches its name; the index names only blobs that exist; a
//! load changes everything or nothing.
//! Never: runs an image. Only `registry/` connects to registries.

mod archive;
mod arrivals;
mod assemble;
mod attributes;
mod blobs;
mod choose;
mod claims;
mod classify;
mod code;
mod compilations;
mod compiler;
mod copy;
mod decompress;
mod digest;
mod export;
#[cfg(any(test, feature = "fixture"))]
pub mod fixture;
mod guest_files;
mod held;
mod history;
mod index;
mod layer;
mod layout;
mod limits;
mod load;
mod module_search;
mod names;
mod offers;
mod progress;
mod prune;
mod pull_counts;
mod registry;
mod save;
mod shared;
mod snapshots;
mod staging;
mod store;
mod temporary;
#[cfg(test)]
mod tests;
mod unpack;
mod variant;
mod whiteouts;
mod written;

pub use assemble::{NewImage, NewLayer};
pub use blobs::copy_hashed;
pub use choose::parse_platform;
pub use choose::{fits, runnable};
pub use claims::ClaimedImage;
pub use code::CodeUse;
pub use compiler::{Compile, MAX_ARTIFACT};
pub use decompress::decompressed;
pub use export::export;
pub use layer::Layer;
pub use names::ImageUser;
pub use offers::CodeAnswer;
pub use progress::{MAX_WAITING, Sink};
pub use pull_counts::PullCounts;
pub use registry::RetryPolicy;
pub use registry::{
    BlobReader, Credentials, Insecure, Mirrors, PeerBlob, PeerName, Peers, PullRequest, PullResult,
    Trust,
};
pub use store::Images;
pub use temporary::TemporaryImage;
pub use variant::machine;
pub use written::WrittenFolder;
pub use written::{changes, size as written_size};
