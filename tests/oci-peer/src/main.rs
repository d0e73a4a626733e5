//! A registry client that shares no code with wsw's, for `tests/it/oci_client.rs`.
//!
//! It pushes or pulls an image with one layer over plain HTTP, and prints the manifest's digest. The
//! content is in the files `config` and `layer` of the working directory. A pull fails if the image has
//! other media types.

use oci_client::client::{ClientConfig, ClientProtocol, Config, ImageLayer};
use oci_client::secrets::RegistryAuth::Anonymous;
use oci_client::{Client, Reference};
use std::fs;

const USAGE: &str = "usage: oci-peer push|pull IMAGE CONFIG_TYPE LAYER_TYPE";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [command, image, config_type, layer_type] = arguments.try_into().map_err(|_| USAGE)?;
    let image: Reference = image.parse()?;
    rustls::crypto::ring::default_provider()
        .install_default()
        .map_err(|_| "TLS is already configured")?;
    let client = Client::try_from(ClientConfig {
        protocol: ClientProtocol::Http,
        ..ClientConfig::default()
    })?;
    match command.as_str() {
        "push" => {
            let config = Config::new(fs::read("config")?, config_type, None);
            let layers = [ImageLayer::new(fs::read("layer")?, layer_type, None)];
            client
                .push(&image, &layers, config, &Anonymous, None)
                .await?;
        }
        "pull" => {
            let pulled = client.pull(&image, &Anonymous, vec![&layer_type]).await?;
            if pulled.config.media_type != config_type {
                return Err(format!("unexpected {}", pulled.config.media_type).into());
            }
            let [layer] = pulled.layers.as_slice() else {
                return Err(format!("{} layers", pulled.layers.len()).into());
            };
            fs::write("config", &pulled.config.data)?;
            fs::write("layer", &layer.data)?;
        }
        _ => return Err(USAGE.into()),
    }
    let digest = client.fetch_manifest_digest(&image, &Anonymous).await?;
    println!("{digest}");
    Ok(())
}
