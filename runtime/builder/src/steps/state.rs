//! Result of the instructions so far: configuration, layers and the key for the cache.

use crate::Error;
use crate::config::{History, ImageConfig};
use crate::files::Hasher;
use crate::host::{BaseImage, Layer};
use crate::platform::Platform;
use std::collections::BTreeMap;
use wsw_api::image::RECIPE;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// Identifies everything that led here.
    pub key: String,
    /// The same without what processes have written, so another cache gives it too.
    pub recipe: String,
    /// A process or a base image has files here, which may differ for the same recipe.
    pub has_output: bool,
    pub config: ImageConfig,
    pub layers: Vec<Layer>,
    /// Values of `ARG` that no later `ENV` has replaced.
    pub arguments: BTreeMap<String, String>,
    /// Position of each variable in the configuration's `Env`.
    positions: BTreeMap<String, usize>,
    /// Number of history entries that the base image has.
    inherited: usize,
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
            this.set_env("PATH", DEFAULT_PATH);
            this.config.config.working_dir = "/".into();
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
        let recipe = config.other.remove(RECIPE);
        let names = config
            .config
            .env
            .iter()
            .map(|line| split(line).0.to_owned());
        let mut this = Self {
            key,
            recipe: recipe.map_or(image.digest, |it| it.to_string()),
            has_output: true,
            positions: names.zip(0..).collect(),
            inherited: config.history.len(),
            config,
            layers: image.layers,
            ..Self::default()
        };
        if this.config.os == "linux" && !this.positions.contains_key("PATH") {
            this.set_env("PATH", DEFAULT_PATH);
        }
        Ok(this)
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

    pub(crate) fn add_to_recipe(&mut self, input: &str) {
        let mut recipe = Hasher::new(&self.recipe);
        recipe.add(input.as_bytes());
        self.recipe = recipe.finish();
    }

    /// Puts the recipe into the finished configuration.
    pub(crate) fn record_recipe(&mut self) {
        let ImageConfig {
            os,
            architecture,
            variant,
            config,
            ..
        } = &self.config;
        self.add_to_recipe(&serde_json::json!([os, architecture, variant, config]).to_string());
        (self.config.other).insert(RECIPE.into(), self.recipe.clone().into());
    }

    /// Records a step in the history.
    pub(crate) fn advance(&mut self, key: String, text: &str, created: String, is_empty: bool) {
        self.add_to_recipe(text);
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
        // A step that ran again may have written other files, on which later steps depend.
        let mut key = Hasher::new(&key);
        key.add(self.files_key().as_bytes());
        self.advance(key.finish(), text, created, is_empty);
    }

    /// Gives the image and all steps of this build one date.
    pub(crate) fn set_date(&mut self, date: String) {
        for step in self.config.history.iter_mut().skip(self.inherited) {
            step.created.clone_from(&date);
        }
        self.config.created = date;
    }

    /// Value of a variable in an instruction: the latest `ENV` or `ARG` with a value counts.
    pub(crate) fn variable(&self, name: &str) -> Option<String> {
        self.arguments.get(name).cloned().or_else(|| {
            let line = self.config.config.env.get(*self.positions.get(name)?)?;
            Some(split(line).1.to_owned())
        })
    }

    /// All variables, by the same rule.
    pub(crate) fn variables(&self) -> BTreeMap<String, String> {
        let env = self.config.config.env.iter().map(|line| split(line));
        let env = env.map(|(name, value)| (name.to_owned(), value.to_owned()));
        env.chain(self.arguments.clone()).collect()
    }

    /// `ENV`: a variable keeps its position.
    pub(crate) fn set_env(&mut self, name: &str, value: &str) {
        self.arguments.remove(name);
        let env = &mut self.config.config.env;
        let position = *self.positions.entry(name.to_owned()).or_insert(env.len());
        let line = format!("{name}={value}");
        match env.get_mut(position) {
            Some(old) => *old = line,
            None => env.push(line),
        }
    }
}

fn split(variable: &str) -> (&str, &str) {
    variable.split_once('=').unwrap_or((variable, ""))
}
