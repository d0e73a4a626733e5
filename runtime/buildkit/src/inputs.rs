//! The result of one build as a context of another: `target:` of bake, `service:` of Compose.
//!
//! The client takes a result as a graph of steps, and sends it back with the second build. Here the
//! graph has one step, which names the stored image. Pure.

use crate::grpc::Status;
use crate::messages::gateway::SolveRequest;
use crate::messages::{Definition, Empty, Identifier, Operation};
use crate::options::{IMAGE, unsupported};
use prost::Message;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// Describes the image with this ID.
pub fn of_image(id: &str) -> Definition {
    let source = Operation {
        inputs: Vec::new(),
        source: Some(Identifier {
            text: format!("{IMAGE}{id}"),
        }),
    };
    let source = source.encode_to_vec();
    let digest = format!("sha256:{}", hex::encode(Sha256::digest(&source)));
    let result = Operation {
        inputs: vec![Identifier {
            text: digest.clone(),
        }],
        source: None,
    };
    Definition {
        steps: vec![source.into(), result.encode_to_vec().into()],
        metadata: [(digest, Empty {})].into(),
    }
}

/// Returns the options of a build, with each input replaced by its image.
pub fn resolve(request: &SolveRequest) -> Result<BTreeMap<String, String>, Status> {
    let mut options = request.frontend_options.clone();
    for (name, definition) in &request.frontend_inputs {
        let image = image_of(definition).ok_or_else(|| {
            let why = "it is not the image of a build on this node";
            unsupported(&format!("build context {name:?}"), why)
        })?;
        for (key, value) in &mut options {
            if key.starts_with("context:") && value.strip_prefix("input:") == Some(name.as_str()) {
                value.clone_from(&image);
            }
        }
    }
    Ok(options)
}

/// Returns true for the files of a git repository, in which buildx looks for a policy.
pub fn is_repository(definition: &Definition) -> bool {
    source_of(definition).is_some_and(|address| address.starts_with("git://"))
}

fn image_of(definition: &Definition) -> Option<String> {
    source_of(definition).filter(|address| address.starts_with(IMAGE))
}

fn source_of(definition: &Definition) -> Option<String> {
    let [source, _result] = definition.steps.as_slice() else {
        return None;
    };
    Some(Operation::decode(source.clone()).ok()?.source?.text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_images_are_inputs() {
        let request = |definition| SolveRequest {
            frontend_options: [("context:a".into(), "input:base".into())].into(),
            frontend_inputs: [("base".into(), definition)].into(),
            ..SolveRequest::default()
        };
        let mut definition = of_image("sha256:1");
        let options = resolve(&request(definition.clone())).unwrap();
        assert_eq!(options["context:a"], "docker-image://sha256:1");
        definition.steps.reverse();
        let error = resolve(&request(definition)).unwrap_err();
        assert!(error.message.contains("build context \"base\""));
    }
}
