//! Plugins at registries: a manifest whose configuration is the plugin's, and the layers of its files.

use super::Images;
use super::fetch::{read, wants};
use super::pull::{PullRequest, shown, tag_or_digest};
use crate::layers::pack::Layer;
use crate::progress::{Sink, short};
use crate::registry::downloads::BlobSpec;
use crate::registry::{Failure, Session};
use crate::staging::StagingArea;
use oci_spec::image::ImageManifest;
use wsw_api::reference::{Reference, familiar};
use wsw_api::runtime::Error;

const PLUGIN_CONFIG: &str = "application/vnd.docker.plugin.v1+json";

/// A plugin whose layers are not downloaded yet.
pub struct RemotePlugin {
    /// Its `config.json`.
    pub config: Vec<u8>,
    reference: Reference,
    digest: String,
    session: Session,
    layers: Vec<BlobSpec>,
}

fn named(reference: &Reference) -> impl Fn(Failure) -> Error {
    |failure| failure.of_pull(familiar(&reference.name), &shown(reference))
}

impl Images {
    /// Reads the configuration of a plugin.
    pub async fn find_plugin(&self, request: &PullRequest) -> wsw_api::Result<RemotePlugin> {
        let reference = Reference::parse(&request.reference)?;
        let find = async {
            let mut mirrors = self.trust.mirrors.of(&reference);
            let (session, top) = self
                .locate(&mut mirrors, &reference, request.auth.as_ref())
                .await?;
            let manifest: ImageManifest = read(&self.choose(&session, request, &top).await?)?;
            if manifest.config().media_type().to_string() != PLUGIN_CONFIG {
                return Err(
                    Error::Invalid(format!("{} is not a plugin", shown(&reference))).into(),
                );
            }
            // The configuration comes first.
            let mut layers = wants(&manifest)?;
            let area = StagingArea::empty(&self.staging())?;
            let (want, path) = (layers.remove(0), area.next_path());
            self.fetch_blob(&session, &want, &path, &Sink::default())
                .await?;
            self.downloads.forget([&want.digest]);
            let config = std::fs::read(&path).map_err(|e| Error::io("read a configuration", &e))?;
            Ok(RemotePlugin {
                config,
                reference: reference.clone(),
                digest: top.digest,
                session,
                layers,
            })
        };
        Ok(find.await.map_err(named(&reference))?)
    }

    /// Downloads the layers of a plugin, and keeps them under a key. They are read anew, because its
    /// configuration lacks their uncompressed digests.
    pub async fn pull_plugin(
        &self,
        plugin: &RemotePlugin,
        key: &str,
        sink: &Sink,
    ) -> wsw_api::Result<Vec<Layer>> {
        let reference = &plugin.reference;
        sink.message(
            tag_or_digest(reference),
            format!("Pulling from {}", familiar(&reference.name)),
        )
        .await;
        sink.message("", format!("Digest: {}", plugin.digest)).await;
        let (area, mut layers) = (StagingArea::empty(&self.staging())?, Vec::new());
        for want in &plugin.layers {
            let path = area.next_path();
            let fetch = self.fetch_blob(&plugin.session, want, &path, sink);
            fetch.await.map_err(named(reference))?;
            let file = tokio::fs::File::open(&path).await;
            let new = self
                .import_layer(file.map_err(|e| Error::io("read a layer", &e))?)
                .await?;
            layers.push(new.layer.clone());
            self.hold_new(key, layers.clone(), new).await?;
            self.downloads.forget([&want.digest]);
            sink.layer(&short(&want.digest), "Complete").await;
        }
        Ok(layers)
    }
}
