//! Transfer of images: load, save, pull, push, lookup at a registry, and login.
//!
//! Owns: docker's progress streams, in which a failure after the first line is a line too, and the
//! header `X-Registry-Auth`.

use crate::call::{self, Call};
use crate::convert::{image, platform};
use crate::error::{Answer, ApiError};
use crate::image_store::{Progress, ProgressStream};
use axum::body::Body;
use axum::response::IntoResponse;
use base64::Engine;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, StatusCode, header};
use wsw_api::Error;
use wsw_api::credential::registry_name;
use wsw_api::registry::{MAX_REGISTRY_AUTH, RegistryAuth};
use wsw_engine_types::image::{Line, LineDetail};
use wsw_engine_types::system::LoginAnswer;

const AUTH_HEADER: &str = "x-registry-auth";

/// Returns the credentials of a request for an image; none when they are empty (`{}`).
pub fn auth(headers: &HeaderMap, image: &str) -> Result<Option<RegistryAuth>, ApiError> {
    let Some(value) = headers.get(AUTH_HEADER) else {
        return Ok(None);
    };
    let text = value
        .to_str()
        .map_err(|_| ApiError::invalid("invalid X-Registry-Auth header: it is not base64"))?
        .trim();
    if text.len() > MAX_REGISTRY_AUTH {
        return Err(ApiError::invalid(format!(
            "invalid X-Registry-Auth header: longer than {MAX_REGISTRY_AUTH} bytes"
        )));
    }
    let empty = ["", "e30", "e30=", "bnVsbA=="].contains(&text);
    Ok((!empty).then(|| RegistryAuth::new(text).or_for_image(image)))
}

/// Returns the platform in a parameter, if there is one.
pub fn platform(call: &Call, parameter: &str) -> Result<Option<String>, ApiError> {
    let platforms = call.query.all(parameter).map(platform::read);
    let mut platforms = platforms.collect::<wsw_api::Result<Vec<_>>>()?;
    platforms.dedup();
    if platforms.len() > 1 {
        let why = "an image of this node has one platform; name one, or none";
        return Err(ApiError::missing(
            &format!("more than one value of {parameter}"),
            why,
        ));
    }
    Ok(platforms.pop().filter(|text| !text.is_empty()))
}

/// Sends lines as they become available.
pub fn json_lines(lines: impl stream::Stream<Item = Bytes> + Send + 'static) -> Answer {
    let body = Body::from_stream(lines.map(Ok::<_, std::convert::Infallible>));
    Ok((
        StatusCode::OK,
        [(header::CONTENT_TYPE, "application/json")],
        body,
    )
        .into_response())
}

/// Encodes one line of progress.
pub fn encoded(line: &impl serde::Serialize) -> Bytes {
    // Cannot fail: these types only contain texts and numbers.
    let mut bytes = serde_json::to_vec(line).unwrap_or_default();
    bytes.extend_from_slice(b"\r\n");
    bytes.into()
}

fn line(progress: Progress) -> Bytes {
    let detail = match progress.figures {
        Some((current, total)) => Some(LineDetail {
            current: Some(current),
            total: Some(total),
        }),
        None => progress.layer.then(LineDetail::default),
    };
    let bar = progress.figures;
    encoded(&Line {
        status: Some(progress.status),
        detail,
        bar: bar.and_then(|(current, total)| image::progress_bar(current, total)),
        id: (!progress.id.is_empty()).then_some(progress.id),
        ..Line::default()
    })
}

pub fn progress(lines: ProgressStream) -> Answer {
    json_lines(lines.map(|item| match item {
        Ok(progress) => line(progress),
        Err(error) => encoded(&Line::failed(error.message)),
    }))
}

/// `POST /images/load`: streams the body to the store and returns one line per loaded image.
pub async fn load(mut call: Call) -> Answer {
    let platform = platform(&call, "platform")?;
    let body = call
        .stream()
        .map(|piece| piece.map_err(std::io::Error::other))
        .boxed();
    let names = call.backend.image_load(body, platform).await?;
    let lines = names.into_iter().map(|name| {
        let word = if name.starts_with("sha256:") {
            "Loaded image ID"
        } else {
            "Loaded image"
        };
        encoded(&Line {
            stream: Some(format!("{word}: {name}\n")),
            ..Line::default()
        })
    });
    json_lines(stream::iter(lines.collect::<Vec<_>>()))
}

/// `POST /images/create?fromImage&tag&platform`: pulls an image. Without `fromImage` it imports one.
/// `wsw-nodes`, which `wsw run` sets, allows a copy from another node.
pub async fn create(call: Call) -> Answer {
    let name = call.query.get("fromImage").unwrap_or_default();
    if name.is_empty() {
        return super::layers::import(call).await;
    }
    let reference = match call.query.get("tag").unwrap_or_default() {
        "" => name.to_owned(),
        digest if digest.starts_with("sha256:") => format!("{name}@{digest}"),
        tag => format!("{name}:{tag}"),
    };
    progress(
        call.backend
            .image_pull(
                reference,
                platform(&call, "platform")?,
                auth(&call.headers, name)?,
                call.query.flag("wsw-nodes"),
            )
            .await?,
    )
}

/// `POST /images/{name}/push?tag`.
pub async fn push(call: Call) -> Answer {
    let reference = match call.query.get("tag").unwrap_or_default() {
        "" => call.name.clone(),
        tag => format!("{}:{tag}", call.name),
    };
    if let Some(platform) = platform(&call, "platform")?
        && let Ok(image) = call.backend.image(&reference).await
    {
        super::create::check_platform(&reference, &image, &platform)?;
    }
    progress(
        call.backend
            .image_push(reference, auth(&call.headers, &call.name)?)
            .await?,
    )
}

async fn archive(call: &Call, names: Vec<String>) -> Answer {
    let parameter = if call.query.get("platform").is_some() {
        "platform"
    } else {
        "platforms"
    };
    let bytes = call
        .backend
        .image_save(names, platform(call, parameter)?)
        .await?;
    Ok((
        StatusCode::OK,
        [(header::CONTENT_TYPE, "application/x-tar")],
        Body::from_stream(bytes),
    )
        .into_response())
}

/// `GET /images/{name}/get`.
pub async fn save(call: Call) -> Answer {
    archive(&call, vec![call.name.clone()]).await
}

/// `GET /images/get?names=…&names=…`.
pub async fn save_all(call: Call) -> Answer {
    let names = call.query.all("names").flat_map(|value| value.split(','));
    let names = names.map(str::to_owned);
    let names = names.filter(|name| !name.is_empty()).collect();
    archive(&call, names).await
}

/// `GET /distribution/{name}/json`: returns the digest to which the CLI pins a service's image.
pub async fn distribution(call: Call) -> Answer {
    let login = match auth(&call.headers, &call.name)? {
        Some(given) => Some(given),
        None => stored_login(&call).await?,
    };
    super::ownership::check_image(&call, login.clone()).await?;
    let found = match call.query.flag("wsw-own") {
        true => {
            let mut lookup = call.lookup(&call.name, login).await?;
            lookup.prefers_own = true;
            call.backend.image_look(&lookup).await?
        }
        false => super::ownership::look_up_image(&call, &call.name, login).await?,
    };
    call::ok(&image::distribution(&found))
}

/// Returns the login of the service that `wsw-service` names, which has to be one of the client's. The login
/// stays bound to its registry or repositories, as in a pull for that service.
async fn stored_login(call: &Call) -> Result<Option<RegistryAuth>, ApiError> {
    let Some(name) = call.query.get("wsw-service") else {
        return Ok(None);
    };
    let service = crate::resolve::service(&call.view().await?, name)?;
    let whole = call.backend.view().await?;
    Ok(whole.registry_auth(&service.id).and_then(|it| it.current))
}

/// `POST /auth`: the body has the same content as `X-Registry-Auth`.
pub async fn login(mut call: Call) -> Answer {
    let given: serde_json::Value = call.json().await?;
    if !given.is_object() {
        return Err(ApiError::invalid(
            "invalid JSON: want an object with username, password and serveraddress",
        ));
    }
    let text = base64::engine::general_purpose::URL_SAFE.encode(given.to_string());
    let login = RegistryAuth::new(&text);
    let server = login.server().unwrap_or_default();
    let registry = registry_name(&server);
    if !super::ownership::is_allowed_by_image_rules(&call, |it| it.may_log_in(registry)).await? {
        let why = "a registry on the node's loopback needs a grant";
        return Err(Error::forbidden(format!("serveraddress: {why}")).into());
    }
    call.backend.registry_login(login).await?;
    call::ok(&LoginAnswer {
        status: Some("Login Succeeded".into()),
        identity_token: Some("".into()),
    })
}
