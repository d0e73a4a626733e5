//! The build cache for `docker buildx du` and `docker builder prune`.

use crate::grpc::{Code, Status};
use crate::messages::Timestamp;
use crate::messages::control::{PruneRequest, UsageRecord};
use crate::options::unsupported;
use wsw_api::Time;
use wsw_builder::{Prune, Record};

pub fn usage(record: Record) -> UsageRecord {
    UsageRecord {
        id: record.key,
        in_use: record.in_use,
        size: i64::try_from(record.bytes).unwrap_or(i64::MAX),
        created: Timestamp::of(record.created),
        last_used: Timestamp::of(record.last_used),
        uses: i64::try_from(record.uses).unwrap_or(i64::MAX),
        description: record.description,
        kind: "regular".into(),
        shared: record.is_shared,
    }
}

/// Refuses filters: an ignored one would show or remove too much. Clients send an empty one when the
/// user gives none.
pub fn check_filters(filters: &[String]) -> Result<(), Status> {
    match filters.iter().find(|filter| !filter.is_empty()) {
        Some(filter) => {
            let what = format!("filter {filter:?} of the build cache");
            Err(unsupported(&what, "the only one is until"))
        }
        None => Ok(()),
    }
}

/// Converts a request to remove records.
pub fn prune(request: &PruneRequest, now: Time) -> Result<Prune, Status> {
    check_filters(&request.filters)?;
    if request.min_free_space != 0 {
        let why = "use --max-used-space";
        return Err(unsupported("--min-free-space", why));
    }
    // Negative values make no sense, and clients do not send them.
    let amount = |name: &str, value: i64| {
        u64::try_from(value).map_err(|_| {
            Status::new(
                Code::INVALID_ARGUMENT,
                format!("{name} must not be negative"),
            )
        })
    };
    let reserved = amount("reserved space", request.reserved_space)?;
    let allowed = amount("maximum used space", request.max_used_space)?;
    let kept = amount("keep duration", request.keep_duration)?;
    Ok(Prune {
        all: request.all,
        before: (kept > 0).then(|| Time(now.0.saturating_sub(kept))),
        keep_bytes: reserved.max(allowed),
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
        let expected = Prune {
            all: true,
            before: Some(Time(95)),
            keep_bytes: 20,
        };
        assert_eq!(prune(&request, Time(100)), Ok(expected));
        let all = prune(&PruneRequest::default(), Time(100)).unwrap();
        assert_eq!(all.before, None);
    }

    #[test]
    fn refuses_filters_it_does_not_know() {
        let request = PruneRequest {
            filters: vec!["type==frontend".into()],
            ..PruneRequest::default()
        };
        let error = prune(&request, Time(100)).unwrap_err();
        assert!(error.message.contains("type==frontend"));
        let request = PruneRequest {
            keep_duration: -1,
            ..PruneRequest::default()
        };
        assert!(prune(&request, Time(100)).is_err());
    }
}
