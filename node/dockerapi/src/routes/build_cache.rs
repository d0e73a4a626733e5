//! The build cache: steps of earlier builds, and compiled code of Wasm modules.

use crate::call::{self, Call};
use crate::convert::{build, image};
use crate::error::{Answer, ApiError};
use crate::filters::Filters;
use wsw_api::event::Kind;
use wsw_builder::{Prune, Selection};
use wsw_engine_types::image::CacheRecord;

/// Filters on fields of a record.
const FIELDS: [&str; 9] = [
    "description",
    "id",
    "immutable",
    "inuse",
    "mutable",
    "parent",
    "private",
    "shared",
    "type",
];

/// `POST /build/prune`.
pub async fn prune(call: Call) -> Answer {
    let known = [&FIELDS[..], &["label", "label!", "until"]].concat();
    let filters = call.query.filters(&known)?;
    let prune = Prune {
        all: call.query.flag("all"),
        before: filters.until(call.backend.now())?,
        selection: selection(&filters)?,
        reserved: size(&call, "reserved-space")?.max(size(&call, "keep-storage")?),
        max_used: size(&call, "max-used-space")?,
        min_free: size(&call, "min-free-space")?,
    };
    let mut report = image::code_pruned(&[]);
    // Records have no labels.
    if filters.has("label") {
        return call::ok(&report);
    }
    if !FIELDS.into_iter().any(|field| filters.has(field)) {
        report = image::code_pruned(&call.backend.image_code_prune(prune.before).await?);
    }
    if let Ok(builder) = call.backend.builder().await {
        let gone = builder.prune(prune).await;
        for record in gone.map_err(|error| wsw_api::Error::internal(error.to_string()))? {
            report.reclaimed += record.bytes;
            report.deleted.get_or_insert_default().push(record.key);
        }
    }
    call.backend.pruned(Kind::Builder, report.reclaimed);
    call::ok(&report)
}

/// Converts the filters as dockerd does: `id` is a pattern, the others are compared.
fn selection(filters: &Filters) -> Result<Selection, ApiError> {
    let conditions = FIELDS.into_iter().flat_map(|field| {
        let operator = if field == "id" { "~=" } else { "==" };
        filters.get(field).map(move |value| match value {
            "" => field.to_owned(),
            _ => format!("{field}{operator}{value}"),
        })
    });
    Selection::parse(&[conditions.collect::<Vec<_>>().join(",")]).map_err(ApiError::invalid)
}

fn size(call: &Call, name: &str) -> Result<u64, ApiError> {
    let text = call.query.get(name).filter(|text| !text.is_empty());
    text.map_or(Ok(0), str::parse)
        .map_err(|_| ApiError::invalid(format!("{name} is in bytes and expects an integer")))
}

/// Returns all records, for `GET /system/df`.
pub async fn records(call: &Call) -> Vec<CacheRecord> {
    let mut records: Vec<CacheRecord> = call.backend.image_code().iter().map(image::code).collect();
    if let Ok(builder) = call.backend.builder().await {
        let steps = builder.records().await.unwrap_or_default();
        records.extend(steps.iter().map(build::record));
    }
    records
}
