//! Reasons of failed deliveries, in wsw's own words.

use wsw_planner::alerts::Refusal;

pub fn refusal(reason: impl Into<String>) -> Refusal {
    Refusal {
        reason: reason.into(),
        retry_after: None,
    }
}

/// Describes a failed connection by its kind alone: the texts of libraries quote the address.
pub fn no_connection(error: &(dyn std::error::Error + 'static)) -> Refusal {
    let causes = std::iter::successors(Some(error), |it| it.source());
    let texts: String = causes
        .skip(1)
        .map(|it| it.to_string().to_lowercase())
        .collect();
    let known = [
        ("certificate", "its certificate is not trusted for its name"),
        ("lookup address", "its name does not resolve"),
        ("refused", "it refuses the connection"),
        ("unreachable", "it is unreachable"),
    ];
    let found = known.into_iter().find(|(word, _)| texts.contains(word));
    refusal(found.map_or("the connection has failed", |(_, reason)| reason))
}
