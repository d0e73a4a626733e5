//! Human-readable durations, shared by the API (`Status` of a container) and the client's tables.

use std::time::Duration;

/// Formats a duration as Docker's `units.HumanDuration`: "3 minutes", "About an hour".
pub fn human_duration(elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    let (minutes, hours) = (seconds / 60, (seconds + 1800) / 3600);
    match (seconds, minutes, hours) {
        (0, ..) => "Less than a second".into(),
        (1, ..) => "1 second".into(),
        (2..60, ..) => format!("{seconds} seconds"),
        (_, 1, _) => "About a minute".into(),
        (_, 2..60, _) => format!("{minutes} minutes"),
        (.., 1) => "About an hour".into(),
        (.., 2..48) => format!("{hours} hours"),
        (.., 48..336) => format!("{} days", hours / 24),
        (.., 336..1440) => format!("{} weeks", hours / 24 / 7),
        (.., 1440..17_520) => format!("{} months", hours / 24 / 30),
        _ => format!("{} years", seconds / 3600 / 24 / 365),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_in_docker() {
        let shown: Vec<String> = [
            0,
            1,
            59,
            60,
            119,
            120,
            3599,
            3600,
            5399,
            5400,
            7 * 86400,
            20 * 86400,
            90 * 86400,
        ]
        .iter()
        .map(|s| human_duration(Duration::from_secs(*s)))
        .collect();
        assert_eq!(
            shown.join(", "),
            "Less than a second, 1 second, 59 seconds, About a minute, About a minute, 2 minutes, 59 minutes, About an hour, About an hour, 2 hours, 7 days, 2 weeks, 3 months"
        );
    }
}
