//! Parser for records of a log file, and the assembly of lines from them.
//!
//! Invariants: a line is returned in parts of about [`MAX_JOINED`] bytes. The two streams are
//! assembled separately. Invalid records are skipped: a full disk leaves incomplete ones.
//! Never: reads a file.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use wsw_api::Time;
use wsw_api::log::Stream;

/// Longest line kept in memory; longer ones are returned in parts.
pub const MAX_JOINED: usize = 1024 * 1024;

/// Parsed record, without its newline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    pub time: Time,
    pub stream: Stream,
    /// A newline follows the text.
    pub full: bool,
    pub text: &'a [u8],
}

impl Record<'_> {
    /// True for the last record of a line, with or without a newline.
    pub const fn ends_line(&self) -> bool {
        self.full || self.text.is_empty()
    }
}

/// Complete line, or a part of a very long one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    pub time: Time,
    pub stream: Stream,
    pub text: Vec<u8>,
}

/// Parses `<time> <stdout|stderr> <F|P> <text>`.
pub fn parse(bytes: &[u8]) -> Option<Record<'_>> {
    let (time, rest) = word(bytes)?;
    let (stream, rest) = word(rest)?;
    let (tag, text) = word(rest)?;
    let time = OffsetDateTime::parse(std::str::from_utf8(time).ok()?, &Rfc3339).ok()?;
    let time = Time(u64::try_from(time.unix_timestamp_nanos()).ok()?);
    let full = match tag {
        b"F" => true,
        b"P" => false,
        _ => return None,
    };
    Some(Record {
        time,
        stream: stream_of(stream)?,
        full,
        text,
    })
}

/// Parses only the stream and whether a line ends, for counting lines.
pub fn parse_tags(bytes: &[u8]) -> Option<(Stream, bool)> {
    let (_, rest) = word(bytes)?;
    let (stream, rest) = word(rest)?;
    let (tag, text) = word(rest)?;
    Some((stream_of(stream)?, tag == b"F" || text.is_empty()))
}

fn stream_of(word: &[u8]) -> Option<Stream> {
    [Stream::Stdout, Stream::Stderr]
        .into_iter()
        .find(|stream| stream.as_str().as_bytes() == word)
}

fn word(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let at = bytes.iter().take(64).position(|byte| *byte == b' ')?;
    let (word, rest) = bytes.split_at(at);
    Some((word, rest.get(1..)?))
}

/// Assembles lines from records; one per log.
#[derive(Debug, Default)]
pub struct LineAssembler {
    stdout: Option<LogLine>,
    stderr: Option<LogLine>,
}

impl LineAssembler {
    /// Adds a record and returns the line that it completes, if any.
    pub fn push(&mut self, record: Record<'_>) -> Option<LogLine> {
        let slot = match record.stream {
            Stream::Stdout => &mut self.stdout,
            Stream::Stderr => &mut self.stderr,
        };
        let mut line = slot.take().unwrap_or_else(|| LogLine {
            time: record.time,
            stream: record.stream,
            text: Vec::new(),
        });
        line.text.extend_from_slice(record.text);
        if record.full {
            line.text.push(b'\n');
        }
        if record.ends_line() || line.text.len() >= MAX_JOINED {
            return Some(line);
        }
        *slot = Some(line);
        None
    }

    /// Returns the time of the oldest line that has begun and not ended.
    pub fn open_since(&self) -> Option<Time> {
        self.stdout
            .iter()
            .chain(&self.stderr)
            .map(|line| line.time)
            .min()
    }

    /// Returns the lines without an end, left by a writer that was killed.
    pub fn rest(&mut self) -> Vec<LogLine> {
        let mut lines: Vec<LogLine> = [self.stdout.take(), self.stderr.take()]
            .into_iter()
            .flatten()
            .collect();
        lines.sort_by_key(|line| line.time);
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_records() {
        let record = parse(b"2026-03-01T00:00:00.000000007Z stderr F two  words ").unwrap();
        assert_eq!(
            (record.time, record.stream, record.full, record.text),
            (
                Time(1_772_323_200_000_000_007),
                Stream::Stderr,
                true,
                b"two  words ".as_slice()
            )
        );
        assert_eq!(parse(b"2026-03-01T00:00:00Z stdout P ").unwrap().text, b"");
        for bad in [
            "",
            "x",
            "2026-03-01T00:00:00Z stdout F",
            "2026-03-01T00:00:00Z stdin F x",
            "yesterday stdout F x",
            "2026-03-01T00:00:00Z stdout X x",
        ] {
            assert_eq!(parse(bad.as_bytes()), None, "{bad}");
        }
    }

    #[test]
    fn joins_partial_records_by_stream() {
        let mut assembler = LineAssembler::default();
        let mut lines = Vec::new();
        for (n, text) in ["stdout P a", "stderr F e", "stdout P b", "stdout F c"]
            .into_iter()
            .enumerate()
        {
            let bytes = format!("2026-03-01T00:00:0{n}Z {text}");
            lines.extend(assembler.push(parse(bytes.as_bytes()).unwrap()));
        }
        let texts: Vec<_> = lines
            .iter()
            .map(|line| String::from_utf8_lossy(&line.text).into_owned())
            .collect();
        assert_eq!(texts, ["e\n", "abc\n"]);
        assert!(
            lines[1].time < lines[0].time,
            "a line has the time of its first piece"
        );
        assembler.push(parse(b"2026-03-01T00:00:09Z stderr P cut").unwrap());
        assert_eq!(
            assembler
                .rest()
                .into_iter()
                .map(|line| line.text)
                .collect::<Vec<_>>(),
            [b"cut"]
        );
        assert_eq!(assembler.rest(), []);
    }

    #[test]
    fn splits_very_long_lines() {
        let mut assembler = LineAssembler::default();
        let bytes = format!("2026-03-01T00:00:00Z stdout P {}", "x".repeat(16 * 1024));
        let parts = (0..200)
            .filter_map(|_| assembler.push(parse(bytes.as_bytes()).unwrap()))
            .count();
        assert_eq!(parts, 3);
    }
}
