//! Result of the instructions so far: configuration, layers and the key for the cache.

use crate::Error;
use crate::config::{History, ImageConfig};
use crate::files::Hasher;
use crate::host::{BaseImage, Layer};
use crate::platform::Platform;
use std::collections::BTreeMap;

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// Identifies everything that led here.
    pub key: String,
    pub config: ImageConfig,
    pub layers: Vec<Layer>,
    /// Arguments that the stage has declared, with their values.
    pub arguments: BTreeMap<String, Option<String>>,
    /// A `CMD` of this stage stays when an `ENTRYPOINT` follows.
    pub is_cmd_set: bool,
}

impl State {
    pub(crate) fn scratch(platform: &Platform) -> Self {
        let mut this = Self {
            config: ImageConfig {
                architecture: platform.architecture.clone(),
                os: platform.os.clone(),
                variant: platform.variant.clone(),
                ..ImageConfig::default()
            },
            key: Hasher::new(&format!("scratch {platform}")).finish(),
            ..Self::default()
        };
        if platform.os == "linux" {
            let path = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
            this.config.config.set_variable("PATH", path);
        }
        this
    }

    pub(crate) fn of_image(image: BaseImage) -> Result<Self, Error> {
        let key = Hasher::new(&format!("image {}", image.digest)).finish();
        let config = ImageConfig::read(image.config);
        let mut config = config.map_err(|error| {
            Error::Failed(format!(
                "image {}: its configuration: {error}",
                image.digest
            ))
        })?;
        config.complete_history(image.layers.len());
        Ok(Self {
            key,
            config,
            layers: image.layers,
            ..Self::default()
        })
    }

    /// Digest that identifies the state for users.
    pub(crate) fn digest(&self) -> String {
        format!("sha256:{}", self.key)
    }

    /// Identifies the files alone: other settings make no difference to copies.
    pub(crate) fn files_key(&self) -> String {
        let mut hasher = Hasher::new("files");
        self.layers
            .iter()
            .for_each(|layer| hasher.add(layer.diff_id.as_bytes()));
        hasher.finish()
    }

    /// Records a step in the history.
    pub(crate) fn advance(&mut self, key: String, text: &str, created: String, is_empty: bool) {
        self.key = key;
        self.config.created.clone_from(&created);
        self.config.history.push(History {
            created,
            created_by: text.to_owned(),
            empty_layer: is_empty,
            ..History::default()
        });
    }

    /// Records a step that has written files, or none.
    pub(crate) fn set_files(
        &mut self,
        key: String,
        text: &str,
        created: String,
        layers: Vec<Layer>,
    ) {
        let is_empty = layers.len() == self.layers.len();
        self.layers = layers;
        self.advance(key, text, created, is_empty);
    }

    /// Value of a variable in an instruction: `ENV` wins over `ARG`.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        let argument = || self.arguments.get(name).cloned().flatten();
        self.config.config.variable(name).or_else(argument)
    }
}
