//! Lines in the formats of receivers, with the fields that Docker's drivers send.
//!
//! As there, a line of more than 16 KiB is sent in parts, and `syslog`, `gelf` and `loki` leave out
//! empty lines. Writes go to vectors, so their results are ignored.

use crate::shipment::Origin;
use flate2::write::{GzEncoder, ZlibEncoder};
use jiff::tz::TimeZone;
use rmp::encode as msgpack;
use serde_json::{Map, Value, json};
use std::io::Write;
use std::sync::LazyLock;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use wsw_api::Time;
use wsw_api::log::{Address, Compression, Format, MAX_LINE, Receiver, Stream, SyslogStyle};
use wsw_api::time::SECOND;
use wsw_worker::logs::record::LogLine;

/// Bytes of a message in one datagram of GELF, which has a header of 12 bytes and at most 1,420.
const GELF_CHUNK: usize = 1_408;
const GELF_CHUNKS: u8 = 128;
/// Digits of a container's short id.
const SHORT_ID: usize = 12;

/// Time zone of the node; UTC if it has none.
static ZONE: LazyLock<TimeZone> = LazyLock::new(|| TimeZone::try_system().unwrap_or(TimeZone::UTC));

/// Encoded lines.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub data: Vec<u8>,
    /// End of each message, for sockets that keep them apart.
    ends: Vec<usize>,
    /// Id that Fluentd answers with when it has the whole batch.
    pub last_chunk: Option<String>,
}

impl Batch {
    pub fn messages(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(&0).chain(&self.ends);
        starts
            .zip(&self.ends)
            .filter_map(|(start, end)| self.data.get(*start..*end))
    }

    fn end_message(&mut self) {
        self.ends.push(self.data.len());
    }
}

/// A line without its newline, or a part of one.
struct Message<'a> {
    time: Time,
    stream: Stream,
    text: &'a [u8],
    /// For a part: its number from 1 on, and whether it is the last one.
    part: Option<(usize, bool)>,
}

impl Message<'_> {
    /// Severity of syslog: error or info.
    fn severity(&self) -> u8 {
        if self.stream == Stream::Stderr { 3 } else { 6 }
    }
}

fn messages(lines: &[LogLine]) -> impl Iterator<Item = Message<'_>> {
    lines.iter().flat_map(|line| {
        let mut rest = Some(line.text.strip_suffix(b"\n").unwrap_or(&line.text));
        (1..).map_while(move |number| {
            let text = rest.take()?;
            // Not within a character.
            let is_start = |at: &usize| text.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
            let end = (MAX_LINE - 3..=MAX_LINE)
                .rfind(is_start)
                .unwrap_or(MAX_LINE);
            let (text, more) = text.split_at(end.min(text.len()));
            rest = Some(more).filter(|more| !more.is_empty());
            Some(Message {
                time: line.time,
                stream: line.stream,
                text,
                part: (number > 1 || rest.is_some()).then_some((number, rest.is_none())),
            })
        })
    })
}

fn date(time: Time) -> OffsetDateTime {
    OffsetDateTime::from_unix_timestamp_nanos(time.0.into()).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// Difference between the local time of a zone and UTC.
fn offset(zone: &TimeZone, time: Time) -> time::Duration {
    let at = jiff::Timestamp::from_nanosecond(time.0.into()).unwrap_or_default();
    time::Duration::seconds(zone.to_offset(at).seconds().into())
}

fn rfc3339(time: Time) -> String {
    date(time).format(&Rfc3339).unwrap_or_default()
}

/// Builds one batch.
pub(crate) struct Encoder<'a> {
    receiver: &'a Receiver,
    hostname: &'a str,
    zone: TimeZone,
    batch: Batch,
}

impl<'a> Encoder<'a> {
    pub fn new(receiver: &'a Receiver, hostname: &'a str) -> Self {
        let batch = Batch::default();
        Self {
            receiver,
            hostname,
            zone: ZONE.clone(),
            batch,
        }
    }

    pub fn len(&self) -> usize {
        self.batch.data.len()
    }

    pub fn add(&mut self, origin: &Origin, lines: &[LogLine]) {
        let all = messages(lines);
        let with_text = messages(lines).filter(|message| !message.text.is_empty());
        match self.receiver.format {
            Format::Journald => self.journald(origin, all),
            Format::Syslog { facility, style } => self.syslog(origin, with_text, facility, style),
            Format::Fluentd { sub_second, ack } => self.fluentd(origin, all, sub_second, ack),
            Format::Gelf(compression) => self.gelf(origin, with_text, compression),
            Format::Loki { .. } => self.loki(origin, &with_text.collect::<Vec<_>>()),
        }
    }

    pub fn finish(mut self) -> Batch {
        if matches!(self.receiver.format, Format::Loki { .. })
            && let Some(streams) = self.batch.data.strip_suffix(b",")
        {
            self.batch.data = [b"{\"streams\":[", streams, b"]}"].concat();
        }
        self.batch
    }

    fn journald<'m>(&mut self, origin: &Origin, messages: impl Iterator<Item = Message<'m>>) {
        let mut common = Vec::new();
        let own = [
            (
                "CONTAINER_ID",
                origin.id.get(..SHORT_ID).unwrap_or_default(),
            ),
            ("CONTAINER_ID_FULL", &origin.id),
            ("CONTAINER_NAME", &origin.name),
            ("CONTAINER_TAG", &origin.tag),
            ("IMAGE_NAME", &origin.image),
            ("SYSLOG_IDENTIFIER", &origin.tag),
        ];
        for (name, value) in own {
            field(&mut common, name, value.as_bytes());
        }
        for (name, value) in &origin.attributes {
            let name = identifier(name).to_ascii_uppercase();
            field(&mut common, name.trim_start_matches('_'), value.as_bytes());
        }
        for message in messages {
            let out = &mut self.batch.data;
            let (severity, time) = (message.severity(), rfc3339(message.time));
            let _ = write!(out, "PRIORITY={severity}\nSYSLOG_TIMESTAMP={time}\n");
            field(out, "MESSAGE", message.text);
            if let Some((number, is_last)) = message.part {
                let id = message.time.0;
                let _ = write!(
                    out,
                    "CONTAINER_PARTIAL_ID={id}\nCONTAINER_PARTIAL_ORDINAL={number}\nCONTAINER_PARTIAL_LAST={is_last}\n"
                );
                out.extend(if is_last {
                    &b""[..]
                } else {
                    b"CONTAINER_PARTIAL_MESSAGE=true\n"
                });
            }
            out.extend(&common);
            self.batch.end_message();
        }
    }

    fn syslog<'m>(
        &mut self,
        origin: &Origin,
        messages: impl Iterator<Item = Message<'m>>,
        facility: u8,
        style: SyslogStyle,
    ) {
        let (host, tag, pid) = (
            self.hostname,
            origin.tag.replace(char::is_control, " "),
            std::process::id(),
        );
        let is_new = matches!(style, SyslogStyle::Rfc5424 | SyslogStyle::Rfc5424Micro);
        // RFC 5425.
        let has_length = is_new && matches!(self.receiver.address, Address::Tls(_));
        let mut line = Vec::new();
        for message in messages {
            let mut at = date(message.time);
            if !is_new {
                // These forms have no zone, so receivers take them for local time.
                at += offset(&self.zone, message.time);
            }
            let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.to_hms());
            let clock = format_args!("{hour:02}:{minute:02}:{second:02}");
            line.clear();
            let _ = write!(line, "<{}>", facility * 8 + message.severity());
            let _ = match style {
                SyslogStyle::Local => write!(line, "{month:.3} {day:2} {clock} {tag}[{pid}]: "),
                SyslogStyle::Rfc3164 => {
                    write!(line, "{month:.3} {day:2} {clock} {host} {tag}[{pid}]: ")
                }
                SyslogStyle::Rfc5424 | SyslogStyle::Rfc5424Micro => {
                    let _ = write!(line, "1 {year}-{:02}-{day:02}T{clock}", u8::from(month));
                    if style == SyslogStyle::Rfc5424Micro {
                        let _ = write!(line, ".{:06}", at.microsecond());
                    }
                    write!(line, "Z {host} {tag} {pid} {tag} - ")
                }
            };
            line.extend(message.text);
            line.push(b'\n');
            if has_length {
                let _ = write!(self.batch.data, "{} ", line.len());
            }
            self.batch.data.extend(&line);
            self.batch.end_message();
        }
    }

    /// Writes `[tag, time, record, options]` for each line. Only the last one asks for an answer.
    fn fluentd<'m>(
        &mut self,
        origin: &Origin,
        messages: impl Iterator<Item = Message<'m>>,
        sub_second: bool,
        ack: bool,
    ) {
        let out = &mut self.batch.data;
        let pair = |out: &mut Vec<u8>, key: &str, value: &str| {
            let _ = (msgpack::write_str(out, key), msgpack::write_str(out, value));
        };
        let name = format!("/{}", origin.name);
        let mut messages = messages.peekable();
        while let Some(message) = messages.next() {
            let _ = (
                msgpack::write_array_len(out, 4),
                msgpack::write_str(out, &origin.tag),
            );
            let (seconds, nanos) = (
                (message.time.0 / SECOND) as u32,
                (message.time.0 % SECOND) as u32,
            );
            if sub_second {
                let _ = msgpack::write_ext_meta(out, 8, 0);
                out.extend([seconds.to_be_bytes(), nanos.to_be_bytes()].as_flattened());
            } else {
                let _ = msgpack::write_uint(out, seconds.into());
            }
            let fields = 4 + origin.attributes.len() + 4 * usize::from(message.part.is_some());
            let _ = msgpack::write_map_len(out, fields as u32);
            origin
                .attributes
                .iter()
                .for_each(|(key, value)| pair(out, key, value));
            pair(out, "container_id", &origin.id);
            pair(out, "container_name", &name);
            pair(out, "source", message.stream.as_str());
            pair(out, "log", &String::from_utf8_lossy(message.text));
            if let Some((number, is_last)) = message.part {
                pair(out, "partial_message", "true");
                pair(out, "partial_id", &message.time.0.to_string());
                pair(out, "partial_ordinal", &number.to_string());
                pair(out, "partial_last", &is_last.to_string());
            }
            let asks = ack && messages.peek().is_none();
            let _ = msgpack::write_map_len(out, asks.into());
            if asks {
                let chunk = format!("{:024x}", rand::random::<u128>() >> 32);
                pair(out, "chunk", self.batch.last_chunk.insert(chunk));
            }
        }
    }

    fn gelf<'m>(
        &mut self,
        origin: &Origin,
        messages: impl Iterator<Item = Message<'m>>,
        compression: Compression,
    ) {
        let created = rfc3339(origin.created);
        let own = [
            ("command", &origin.command),
            ("container_id", &origin.id),
            ("container_name", &origin.name),
            ("created", &created),
            ("image_id", &origin.image_id),
            ("image_name", &origin.image),
            ("tag", &origin.tag),
        ];
        let extra = origin
            .attributes
            .iter()
            .map(|(key, value)| (key.strip_prefix('_').unwrap_or(key), value));
        let mut common: Map<String, Value> = extra
            .chain(own)
            .map(|(key, value)| (format!("_{key}"), json!(value)))
            .collect();
        common.extend([
            ("version".into(), json!("1.1")),
            ("host".into(), json!(self.hostname)),
        ]);
        let common = Value::from(common).to_string();
        let common = common.strip_suffix('}').unwrap_or_default();
        let mut document = Vec::new();
        for message in messages {
            let millis = message.time.0 / 1_000_000;
            let (seconds, millis, level) = (millis / 1_000, millis % 1_000, message.severity());
            document.clear();
            let _ = write!(
                document,
                r#"{common},"timestamp":{seconds}.{millis:03},"level":{level},"short_message":"#
            );
            let _ = serde_json::to_writer(&mut document, &String::from_utf8_lossy(message.text));
            document.push(b'}');
            if matches!(self.receiver.address, Address::Udp(_)) {
                self.gelf_datagrams(&compress(&document, compression));
            } else {
                self.batch.data.extend(document.iter().chain(&[0]));
            }
        }
    }

    fn gelf_datagrams(&mut self, message: &[u8]) {
        let count = u8::try_from(message.len().div_ceil(GELF_CHUNK)).ok();
        let Some(count) = count.filter(|count| *count <= GELF_CHUNKS) else {
            return tracing::warn!(
                bytes = message.len(),
                "dropped a log line that is too large for GELF"
            );
        };
        let id: [u8; 8] = rand::random();
        for (number, chunk) in (0..).zip(message.chunks(GELF_CHUNK)) {
            if count > 1 {
                self.batch
                    .data
                    .extend([&[0x1e, 0x0f], &id[..], &[number, count]].concat());
            }
            self.batch.data.extend(chunk);
            self.batch.end_message();
        }
    }

    /// Writes a stream for each output, with a comma after it.
    fn loki(&mut self, origin: &Origin, messages: &[Message<'_>]) {
        for stream in [Stream::Stdout, Stream::Stderr] {
            let own = messages.iter().filter(|message| message.stream == stream);
            let values: Vec<_> = own
                .map(|it| (it.time.0.to_string(), String::from_utf8_lossy(it.text)))
                .collect();
            if values.is_empty() {
                continue;
            }
            let given = origin.attributes.iter().chain(&origin.labels);
            let mut labels: Map<String, Value> = given
                .map(|(key, value)| (label(key), json!(value)))
                .collect();
            labels.entry("host").or_insert(self.hostname.into());
            labels.insert("source".into(), stream.as_str().into());
            let out = &mut self.batch.data;
            let _ = write!(out, r#"{{"stream":{},"values":"#, Value::from(labels));
            let _ = serde_json::to_writer(&mut *out, &values);
            out.extend(b"},");
        }
    }
}

/// Replaces what the name of a field of the journal, or of a label of Loki, cannot have.
fn identifier(name: &str) -> String {
    name.replace(|it: char| !it.is_ascii_alphanumeric(), "_")
}

/// Loki refuses all lines of a stream with a label that begins with a digit.
fn label(name: &str) -> String {
    let prefix = if name.starts_with(|it: char| it.is_ascii_digit()) {
        "_"
    } else {
        ""
    };
    format!("{prefix}{}", identifier(name))
}

/// Writes a field of the journal. A value with a newline has its length in front.
fn field(out: &mut Vec<u8>, name: &str, value: &[u8]) {
    out.extend(name.as_bytes());
    if value.contains(&b'\n') {
        out.push(b'\n');
        out.extend((value.len() as u64).to_le_bytes());
    } else {
        out.push(b'=');
    }
    out.extend(value);
    out.push(b'\n');
}

fn compress(document: &[u8], compression: Compression) -> Vec<u8> {
    let (mut out, level) = (Vec::new(), flate2::Compression::fast());
    // An encoder completes its stream when it is dropped.
    let _ = match compression {
        Compression::None => out.write_all(document),
        Compression::Gzip => GzEncoder::new(&mut out, level).write_all(document),
        Compression::Zlib => ZlibEncoder::new(&mut out, level).write_all(document),
    };
    out
}

#[cfg(test)]
mod tests;
