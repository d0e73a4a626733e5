//! Formats sizes, durations and floats as docker does (go-units, Go's `fmt`).

pub use wsw_api::template::numbers::{duration, shortest};
pub use wsw_engine_types::human_duration;
pub use wsw_engine_types::human_size::{bytes_size, human_size, human_size_digits};

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use wsw_api::template::numbers::significant;

    #[test]
    fn formats_sizes_like_docker() {
        assert_eq!(human_size(1_234_567.0), "1.235MB");
        assert_eq!(human_size(999.0), "999B");
        assert_eq!(human_size(0.0), "0B");
        assert_eq!(human_size_digits(1_234_567.0, 3), "1.23MB");
        assert_eq!(bytes_size(536_870_912.0), "512MiB");
        assert_eq!(bytes_size(25_102_131_200.0), "23.38GiB");
    }

    #[test]
    fn formats_durations_like_go() {
        let human = |seconds| human_duration(Duration::from_secs(seconds));
        assert_eq!(human(0), "Less than a second");
        assert_eq!(human(59), "59 seconds");
        assert_eq!(human(61), "About a minute");
        assert_eq!(human(3599), "59 minutes");
        assert_eq!(human(3600), "About an hour");
        assert_eq!(human(7776000), "3 months");
        assert_eq!(duration(7_776_000_000_000_000), "2160h0m0s");
        assert_eq!(duration(1_500_000_000), "1.5s");
        assert_eq!(duration(90_000_000_000), "1m30s");
        assert_eq!(duration(250_000), "250µs");
        assert_eq!(duration(-5_000_000), "-5ms");
    }

    #[test]
    fn formats_floats_like_go() {
        assert_eq!(shortest(0.5), "0.5");
        assert_eq!(shortest(3.0), "3");
        assert_eq!(shortest(1e21), "1e+21");
        assert_eq!(significant(1000.0, 3), "1e+03");
    }
}
