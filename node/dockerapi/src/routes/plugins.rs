//! `/plugins`: managed plugins of this node.

use super::transfers;
use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use crate::plugin_store::PluginChange;
use axum::response::IntoResponse;
use futures_util::StreamExt;
use http::{HeaderValue, StatusCode};
use wsw_api::plugin::Plugin;

/// Time that a plugin has to answer after its start, unless the client names one.
const DEFAULT_SECONDS: u64 = 30;

fn parameter(call: &Call, name: &str) -> String {
    call.query.get(name).unwrap_or_default().to_owned()
}

/// `GET /plugins`.
pub async fn list(call: Call) -> Answer {
    let filters = call.query.filters(&["capability", "enabled"])?;
    let enabled = filters.bool("enabled")?;
    let is_wanted = |plugin: &Plugin| {
        enabled.is_none_or(|enabled| plugin.enabled == enabled)
            && filters.exact("capability", "volumedriver")
    };
    call::ok(
        &call
            .backend
            .plugins()
            .into_iter()
            .filter(is_wanted)
            .collect::<Vec<_>>(),
    )
}

/// `GET /plugins/{name}/json`.
pub async fn inspect(call: Call) -> Answer {
    call::ok(&call.backend.plugin(&call.name)?)
}

/// `POST /plugins/create?name`.
pub async fn create(mut call: Call) -> Answer {
    let archive = call
        .stream()
        .map(|piece| piece.map_err(std::io::Error::other));
    call.backend
        .plugin_create(parameter(&call, "name"), archive.boxed())
        .await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `GET /plugins/privileges?remote`.
pub async fn privileges(call: Call) -> Answer {
    let remote = parameter(&call, "remote");
    let auth = transfers::auth(&call.headers, &remote)?;
    call::ok(&call.backend.plugin_privileges(&remote, auth).await?)
}

/// `POST /plugins/pull?remote&name`, with the granted privileges.
pub async fn pull(mut call: Call) -> Answer {
    let granted = call.optional_json().await?.unwrap_or_default();
    let remote = parameter(&call, "remote");
    let auth = transfers::auth(&call.headers, &remote)?;
    let name = call.query.get("name").filter(|name| !name.is_empty());
    let name = wsw_api::plugin::name(name.unwrap_or(&remote))?;
    // Docker's client reads the name for its next requests from the header.
    let header =
        HeaderValue::from_str(&name).map_err(|_| ApiError::invalid("name: it is not valid"))?;
    let mut answer = transfers::progress(
        call.backend
            .plugin_pull(name, remote, auth, granted)
            .await?,
    )?;
    answer.headers_mut().insert("docker-plugin-name", header);
    Ok(answer)
}

async fn change(call: &Call, change: PluginChange) -> Answer {
    call.backend
        .plugin_change(call.name.clone(), change)
        .await?;
    call::empty()
}

/// `POST /plugins/{name}/set`.
pub async fn set(mut call: Call) -> Answer {
    let arguments = call.json().await?;
    change(&call, PluginChange::Set(arguments)).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /plugins/{name}/enable?timeout`.
pub async fn enable(call: Call) -> Answer {
    let seconds = match parameter(&call, "timeout").as_str() {
        "" | "0" => DEFAULT_SECONDS,
        text => text
            .parse()
            .map_err(|_| ApiError::invalid("timeout: use a number of seconds"))?,
    };
    change(&call, PluginChange::Enable { seconds }).await
}

/// `POST /plugins/{name}/disable?force`.
pub async fn disable(call: Call) -> Answer {
    let force = call.query.flag("force");
    change(&call, PluginChange::Disable { force }).await
}

/// `DELETE /plugins/{name}?force`.
pub async fn remove(call: Call) -> Answer {
    let force = call.query.flag("force");
    change(&call, PluginChange::Remove { force }).await
}
