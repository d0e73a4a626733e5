//! Start position of a query: the oldest file, the first file that is not too old, or the beginning
//! of the last N lines.
//!
//! For the latter it reads backwards and counts records that end a line. Records of the two streams
//! may be interleaved, so it goes back a few more records than requested ([`SLACK`]) and returns
//! the number of lines to skip. This way the first requested line is complete.

use super::files::{self, Head, Part};
use super::record::parse_tags;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use wsw_api::Time;
use wsw_api::log::{Query, Stream};
use wsw_api::time::SECOND;

/// Additional records to go back: the parts of a line are rarely further apart.
const SLACK: u64 = 64;
/// Bytes read at a time.
const CHUNK: u64 = 64 * 1024;
/// Bytes kept of a record that starts in the previous chunk: enough for its stream and tag.
const TAGS: usize = 128;
/// Tolerance between a file's time and that of its last record: the kernel's clock for files is
/// coarse.
const COARSE: u64 = SECOND;

/// Start position, and the end of the log at that time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Start {
    pub head: Head,
    pub offset: u64,
    /// Number of lines to skip from this position.
    pub skip: u64,
    /// Newest file and its length.
    pub end: (Head, u64),
}

/// Returns true when the query includes this stream; a query that names none includes both.
pub fn includes(query: &Query, stream: Stream) -> bool {
    match stream {
        _ if query.stdout == query.stderr => true,
        Stream::Stdout => query.stdout,
        Stream::Stderr => query.stderr,
    }
}

/// Returns the position at which the query starts; none if there is no log.
pub fn start(current: &Path, query: &Query) -> io::Result<Option<Start>> {
    let goal = query.tail.map(|lines| lines.saturating_add(SLACK));
    let mut counter = Counter::default();
    let mut start: Option<Start> = None;
    for part in files::newest_first(current) {
        let part = part?;
        if start.is_some() && is_before(&part, query.since) {
            break;
        }
        let offset = match goal {
            Some(goal) => counter.backwards(&part, goal, query)?,
            None => 0,
        };
        let end = start.map_or((part.head, part.length), |start| start.end);
        start = Some(Start {
            head: part.head,
            offset,
            skip: 0,
            end,
        });
        if goal.is_some_and(|goal| counter.found >= goal) {
            break;
        }
    }
    let skip = query
        .tail
        .map_or(0, |lines| counter.found.saturating_sub(lines));
    Ok(start.map(|start| Start { skip, ..start }))
}

/// Returns true when the file was last written before `since`, so that older files can be skipped
/// as well.
fn is_before(part: &Part, since: Option<Time>) -> bool {
    let modified = part.modified().map(|time| time.after(COARSE));
    since
        .zip(modified)
        .is_some_and(|(since, modified)| modified < since)
}

/// Counter of the requested streams' lines, from the end.
#[derive(Default)]
struct Counter {
    found: u64,
    /// Streams in which the end of a line was found. Earlier partial records belong to a line that
    /// is already counted; partial records after the last end count as a line.
    has_line: [bool; 2],
}

impl Counter {
    /// Counts backwards until `goal` is reached. Returns the offset of the first counted line.
    fn backwards(&mut self, part: &Part, goal: u64, query: &Query) -> io::Result<u64> {
        let mut end = part.length;
        // Start of a record that continues in the chunk read before.
        let mut behind: Vec<u8> = Vec::new();
        // False until the first newline: what follows the last one is still being written, or was
        // cut off.
        let mut whole = false;
        while end > 0 && self.found < goal {
            let from = end.saturating_sub(CHUNK);
            let mut chunk = vec![0; usize::try_from(end - from).unwrap_or_default()];
            part.file.read_exact_at(&mut chunk, from)?;
            chunk.append(&mut behind);
            let mut tail = chunk.len();
            while let Some(newline) = chunk
                .get(..tail)
                .and_then(|head| head.iter().rposition(|byte| *byte == b'\n'))
            {
                if whole {
                    self.count(chunk.get(newline + 1..tail).unwrap_or_default(), query);
                    if self.found >= goal {
                        return Ok(from + newline as u64 + 1);
                    }
                }
                whole = true;
                tail = newline;
            }
            chunk.truncate(tail.min(TAGS));
            behind = chunk;
            end = from;
        }
        if whole {
            self.count(&behind, query);
        }
        Ok(0)
    }

    fn count(&mut self, record: &[u8], query: &Query) {
        let Some((stream, full)) =
            parse_tags(record).filter(|(stream, _)| includes(query, *stream))
        else {
            return;
        };
        let [stdout, stderr] = &mut self.has_line;
        let has_line = if stream == Stream::Stdout {
            stdout
        } else {
            stderr
        };
        if full || !*has_line {
            self.found += 1;
        }
        *has_line = true;
    }
}
