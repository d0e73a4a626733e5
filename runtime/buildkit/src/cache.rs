//! The build cache for `docker buildx du` and `docker builder prune`.

use crate::grpc::{Code, Status};
use crate::messages::Timestamp;
use crate::messages::control::{PruneRequest, UsageRecord};
use wsw_api::Time;
use wsw_builder::{Prune, Record, Selection};

pub fn usage(record: Record) -> UsageRecord {
    UsageRecord {
        kind: record.kind().into(),
        id: record.key,
        in_use: record.in_use,
        size: i64::try_from(record.bytes).unwrap_or(i64::MAX),
        created: Timestamp::of(record.created),
        last_used: Timestamp::of(record.last_used),
        uses: i64::try_from(record.uses).unwrap_or(i64::MAX),
        description: record.description,
        shared: record.is_shared,
    }
}

pub fn selection(filters: &[String]) -> Result<Selection, Status> {
    Selection::parse(filters).map_err(|why| Status::new(Code::INVALID_ARGUMENT, why))
}

/// Converts a request to remove records.
pub fn prune(request: &PruneRequest, now: Time) -> Result<Prune, Status> {
    // Negative values make no sense, and clients do not send them.
    let amount = |name: &str, value: i64| {
        u64::try_from(value).map_err(|_| {
            Status::new(
                Code::INVALID_ARGUMENT,
                format!("{name} must not be negative"),
            )
        })
    };
    let kept = amount("keep duration", request.keep_duration)?;
    Ok(Prune {
        all: request.all,
        before: (kept > 0).then(|| Time(now.0.saturating_sub(kept))),
        selection: selection(&request.filters)?,
        reserved: amount("reserved space", request.reserved_space)?,
        max_used: amount("maximum used space", request.max_used_space)?,
        min_free: amount("minimum free space", request.min_free_space)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_limits_of_a_prune() {
        let request = PruneRequest {
            filters: vec![String::new()],
            all: true,
            keep_duration: 5,
            reserved_space: 10,
            max_used_space: 20,
            ..PruneRequest::default()
        };
        let read = prune(&request, Time(100)).unwrap();
        assert!(read.all && read.selection.is_all());
        assert_eq!(
            (read.before, read.reserved, read.max_used),
            (Some(Time(95)), 10, 20)
        );
        let all = prune(&PruneRequest::default(), Time(100)).unwrap();
        assert_eq!(all.before, None);
    }

    #[test]
    fn refuses_filters_it_does_not_know() {
        let request = PruneRequest {
            filters: vec!["size==1".into()],
            ..PruneRequest::default()
        };
        let error = prune(&request, Time(100)).unwrap_err();
        assert!(error.message.contains("size==1"));
        let request = PruneRequest {
            keep_duration: -1,
            ..PruneRequest::default()
        };
        assert!(prune(&request, Time(100)).is_err());
    }
}
