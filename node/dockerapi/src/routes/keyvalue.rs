//! `/wsw/kv`: key-value stores of the swarm, for operators.

use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use axum::response::IntoResponse;
use http::header;
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::keyvalue::{Key, MAX_SWARM_VALUE, Value};
use wsw_engine_types::keyvalue::{StoreSummary, StoredKey};
use wsw_planner::keyvalue::{check_exists, find};

/// `GET /wsw/kv`.
pub async fn list(call: Call) -> Answer {
    let view = call.view().await?;
    let stores = view.values().stores().map(|(name, size)| StoreSummary {
        name: name.clone(),
        keys: size.keys,
        size: size.bytes,
    });
    call::ok(&stores.collect::<Vec<_>>())
}

/// `GET /wsw/kv/{store}`.
pub async fn keys(call: Call) -> Answer {
    let view = call.view().await?;
    check_exists(&view, &call.name)?;
    let keys = view.values().of(&call.name).map(|(key, value)| StoredKey {
        bucket: key.bucket.clone(),
        key: key.key.clone(),
        size: value.reveal().len() as u64,
    });
    call::ok(&keys.collect::<Vec<_>>())
}

/// `DELETE /wsw/kv/{store}`.
pub async fn remove_store(call: Call) -> Answer {
    let name = call.name.clone();
    write(&call, Write::RemoveKeyValueStore { name }).await
}

/// `GET /wsw/kv/{store}/value?bucket=BUCKET&key=KEY`.
pub async fn get(call: Call) -> Answer {
    let view = call.view().await?;
    let value = find(&view, &key(&call)?)?.reveal().to_vec();
    Ok(([(header::CONTENT_TYPE, "application/octet-stream")], value).into_response())
}

/// `PUT` to the same path: the body is the value.
pub async fn set(mut call: Call) -> Answer {
    let key = key(&call)?;
    let value = Some(Value::new(call.bytes(MAX_SWARM_VALUE).await?.into()));
    write(&call, Write::SetValue { key, value }).await
}

/// `DELETE` of the same path.
pub async fn remove(call: Call) -> Answer {
    let key = key(&call)?;
    write(&call, Write::SetValue { key, value: None }).await
}

fn key(call: &Call) -> Result<Key, ApiError> {
    let given = |name: &str| {
        let missing = || ApiError::invalid(format!("the parameter {name} is missing"));
        call.query.get(name).map(str::to_owned).ok_or_else(missing)
    };
    Ok(Key {
        store: call.name.clone(),
        bucket: given("bucket")?,
        key: given("key")?,
    })
}

async fn write(call: &Call, write: Write) -> Answer {
    // A leader of an earlier version could not read it.
    call.view().await?.require(Feature::KeyValues)?;
    call.write(write).await?;
    call::empty()
}
