//! Image names in the client's requests, tables and errors.

use wsw_api::reference::{self, Parts, familiar};

/// Splits a name and shortens its repository. Refuses only what no daemon accepts, with docker's text.
pub fn validate(image: &str) -> Result<Parts<'_>, String> {
    let parts = Parts::split(image);
    let path = match parts.domain_and_path() {
        (domain, path) if domain.contains(['.', ':']) || domain == "localhost" => path,
        // Upper case alone does not make a registry for the client.
        _ => parts.repository,
    };
    if path.contains(char::is_uppercase) {
        let official = if parts.repository.contains('/') {
            ""
        } else {
            "library/"
        };
        return Err(format!(
            "invalid reference format: repository name ({official}{path}) must be lowercase"
        ));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-/:".contains(c);
    if path.is_empty() || !path.chars().all(is_allowed) || parts.is_id() || parts.tag == Some("") {
        return Err("invalid reference format".into());
    }
    Ok(Parts {
        repository: familiar(parts.repository),
        ..parts
    })
}

/// Returns true for the full ID of an image, which no registry can serve.
pub fn is_id(image: &str) -> bool {
    let digits = image.strip_prefix("sha256:").unwrap_or(image);
    let parts = Parts::split(digits);
    parts.is_id() && parts.repository == digits
}

/// Checks the image of a container: a name or an ID.
pub fn validate_name_or_id(image: &str) -> Result<(), String> {
    if is_id(image) {
        return Ok(());
    }
    validate(image).map(drop)
}

/// Shortens a valid name and adds the default tag, as docker does for a spec.
pub fn normalize(image: &str) -> String {
    match validate(image) {
        Ok(_) => reference::with_tag(familiar(image)),
        Err(_) => image.to_owned(),
    }
}

/// Formats the image of a service or task for a table: omits the digest behind a tag.
pub fn without_digest(image: &str) -> String {
    match validate(image) {
        Ok(Parts {
            repository,
            tag: Some(tag),
            ..
        }) => format!("{repository}:{tag}"),
        _ => image.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_an_image_but_not_a_name() {
        let id = "0a".repeat(32);
        assert_eq!(validate_name_or_id(&id), Ok(()));
        assert!(validate(&id).is_err());
        assert!(validate_name_or_id(&format!("{id}:1")).is_err());
        assert!(is_id(&format!("sha256:{id}")) && !is_id("0a0a0a0a0a0a"));
    }

    #[test]
    fn describes_invalid_names_like_docker() {
        assert_eq!(validate("app:1").err(), None);
        assert_eq!(
            validate("a b").err().as_deref(),
            Some("invalid reference format")
        );
        assert_eq!(
            validate("App:1").err().as_deref(),
            Some("invalid reference format: repository name (library/App) must be lowercase")
        );
        assert_eq!(
            validate("reg.example/a/B").err().as_deref(),
            Some("invalid reference format: repository name (a/B) must be lowercase")
        );
    }

    #[test]
    fn omits_what_docker_io_names_omit() {
        assert_eq!(
            without_digest("docker.io/library/nginx:1@sha256:aa"),
            "nginx:1"
        );
        assert_eq!(without_digest("app:latest@sha256:aa"), "app:latest");
        assert_eq!(
            without_digest("localhost:5000/app:2@sha256:aa"),
            "localhost:5000/app:2"
        );
        assert_eq!(without_digest("nginx@sha256:aa"), "nginx@sha256:aa");
        assert_eq!(without_digest("Not A Name"), "Not A Name");
    }
}
