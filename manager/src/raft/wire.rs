//! Messages between managers: Raft's own, and requests to the leader.
//!
//! Owns: their encoding and size limits. Entries are sent in their stored form, so both depend on
//! the feature level.
//! Never: opens a connection (`link`, `crate::peers`).

use super::snapshot::Meta;
use super::stored::{self, StoredId, StoredVote};
use super::types::{LogId, RaftEntry, RaftId, Types};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::type_config::async_runtime::AsyncRuntime;
use serde::de::{Deserializer, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};
use std::fmt;
use std::io;
use wsw_api::control::{Answer, Request};

/// Size limit for the entries of one message, the same as the log reader's. Further entries follow
/// in the next message.
pub const MAX_APPEND_BYTES: usize = 4 << 20;
/// Size limit of a request: a full message of entries, one more entry, and the frame. Writes are
/// smaller, even that of the largest config.
pub const MAX_REQUEST: usize = 8 << 20;
/// Size limit of a reply: the outcome of a write with its warnings.
pub const MAX_REPLY: usize = 1 << 20;

/// First message in both directions of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Incarnation of the cluster in the sender's state. A different one is refused.
    pub incarnation: Option<u64>,
    /// Raft id of the intended receiver. `None` for any manager, used by one that is not a member
    /// yet.
    pub to: Option<RaftId>,
}

/// Request to another manager. Each has its own stream.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum PeerRequest {
    Vote(Ballot),
    PreVote(Ballot),
    Append(Append),
    /// The bytes of the snapshot follow until the end of the stream.
    Snapshot {
        vote: StoredVote,
        meta: Meta,
    },
    Transfer {
        from: StoredVote,
        to: RaftId,
        last: Option<StoredId>,
    },
    /// Requests the index that a read has to wait for, and the unreachable managers.
    ReadIndex,
    /// Write for the leader.
    Write(Box<Request>),
    /// Requests the checksum of the leader's state, if the leader has this version.
    Checksum {
        version: String,
    },
    /// Asks the leader to send a [`Self::Replacement`].
    State,
    /// The leader's state for a manager that differs. Its bytes follow like those of a snapshot.
    Replacement {
        meta: Meta,
    },
}

/// Request of a candidate for a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ballot {
    pub vote: StoredVote,
    pub last: Option<StoredId>,
    pub transfer: bool,
}

/// Entries for a follower. A message without entries is a heartbeat.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Append {
    pub vote: StoredVote,
    pub prev: Option<StoredId>,
    pub commit: Option<StoredId>,
    pub entries: Vec<(u64, EncodedEntry)>,
}

/// Stored form of an entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedEntry(pub Vec<u8>);

/// Reply to a [`PeerRequest`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Reply {
    Vote {
        vote: StoredVote,
        granted: bool,
        last: Option<StoredId>,
    },
    Append(AppendReply),
    /// The snapshot is installed, or the vote is newer.
    Snapshot {
        vote: StoredVote,
    },
    /// Answer of the transfer's target: true if it stands for election.
    Transfer(bool),
    Read(ReadIndex),
    Write(WriteReply),
    /// Another manager leads.
    NotLeader,
    /// The request failed, for example because Raft is not running there.
    Failed(String),
    /// Checksum of the state after the entry with this index.
    Checksum {
        index: u64,
        checksum: u32,
    },
    /// The replacement is stored.
    Replaced,
}

/// Result of appending entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendReply {
    Success,
    Partial(Option<StoredId>),
    Conflict,
    HigherVote(StoredVote),
}

/// Reply to a read index request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadIndex {
    pub index: u64,
    /// Raft ids of the managers that do not answer the leader.
    pub silent: Vec<RaftId>,
    /// Nanoseconds that the leader's wall clock is ahead of cluster time.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub wall_ahead: i64,
    /// The leader's wall clock. Earlier versions send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<wsw_api::Time>,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // Required by serde.
fn is_zero(number: &i64) -> bool {
    *number == 0
}

/// Result of a write.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum WriteReply {
    Answer(Answer),
    NotYet(wsw_api::Error),
    Unknown(String),
}

impl Serialize for EncodedEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for EncodedEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl<'de> Visitor<'de> for Bytes {
            type Value = EncodedEntry;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<EncodedEntry, E> {
                Ok(EncodedEntry(bytes.to_vec()))
            }
            fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<EncodedEntry, E> {
                Ok(EncodedEntry(bytes))
            }
            fn visit_seq<A: SeqAccess<'de>>(self, _: A) -> Result<EncodedEntry, A::Error> {
                Err(serde::de::Error::custom("a list in place of bytes"))
            }
        }
        deserializer.deserialize_byte_buf(Bytes)
    }
}

impl Ballot {
    /// Ballot of no candidate. As a pre-vote it changes nothing, and every version answers with the end
    /// of its log.
    pub const PROBE: Self = Self {
        vote: StoredVote(0, 0, false),
        last: None,
        transfer: false,
    };

    /// Converts openraft's request.
    pub fn of<RT: AsyncRuntime>(request: &VoteRequest<Types<RT>>) -> Self {
        Self {
            vote: StoredVote::of(&request.vote),
            last: request.last_log_id.as_ref().map(StoredId::of),
            transfer: request.leadership_transfer,
        }
    }

    /// Converts to openraft's request.
    pub fn request<RT: AsyncRuntime>(self) -> VoteRequest<Types<RT>> {
        let mut request = VoteRequest::new(self.vote.vote(), self.last.map(StoredId::log_id));
        request.leadership_transfer = self.transfer;
        request
    }
}

impl Reply {
    /// Converts openraft's response to a vote.
    pub fn of_vote<RT: AsyncRuntime>(response: &VoteResponse<Types<RT>>) -> Self {
        Self::Vote {
            vote: StoredVote::of(&response.vote),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(StoredId::of),
        }
    }
}

impl Append {
    /// Converts as many entries of openraft's request as fit into one message. Also returns the id
    /// of the last one if there are more.
    pub fn of<RT: AsyncRuntime>(
        request: &AppendEntriesRequest<Types<RT>>,
    ) -> io::Result<(Self, Option<LogId>)> {
        let mut entries = Vec::with_capacity(request.entries.len());
        let (mut bytes, mut cut) = (0, None);
        for (position, entry) in request.entries.iter().enumerate() {
            let mut stored = Vec::new();
            stored::write_entry(&mut stored, entry)?;
            bytes += stored.len();
            entries.push((entry.log_id.index, EncodedEntry(stored)));
            if bytes >= MAX_APPEND_BYTES && position + 1 < request.entries.len() {
                cut = Some(entry.log_id);
                break;
            }
        }
        let id = |id: &Option<LogId>| id.as_ref().map(StoredId::of);
        Ok((
            Self {
                vote: StoredVote::of(&request.vote),
                prev: id(&request.prev_log_id),
                commit: id(&request.leader_commit),
                entries,
            },
            cut,
        ))
    }

    /// Converts to openraft's request. Fails for an entry of an unknown form.
    pub fn request<RT: AsyncRuntime>(self) -> io::Result<AppendEntriesRequest<Types<RT>>> {
        let entries = self
            .entries
            .iter()
            .map(|(index, stored)| stored::read_entry(*index, &stored.0))
            .collect::<io::Result<Vec<RaftEntry>>>()?;
        Ok(AppendEntriesRequest {
            vote: self.vote.vote(),
            prev_log_id: self.prev.map(StoredId::log_id),
            entries,
            leader_commit: self.commit.map(StoredId::log_id),
        })
    }
}

impl AppendReply {
    /// Converts openraft's response.
    pub fn of<RT: AsyncRuntime>(response: &AppendEntriesResponse<Types<RT>>) -> Self {
        match response {
            AppendEntriesResponse::Success => Self::Success,
            AppendEntriesResponse::PartialSuccess(upto) => {
                Self::Partial(upto.as_ref().map(StoredId::of))
            }
            AppendEntriesResponse::Conflict => Self::Conflict,
            AppendEntriesResponse::HigherVote(vote) => Self::HigherVote(StoredVote::of(vote)),
        }
    }

    /// Converts to openraft's response. `cut` is the last entry that was sent, if not all were.
    pub fn response<RT: AsyncRuntime>(
        self,
        cut: Option<LogId>,
    ) -> AppendEntriesResponse<Types<RT>> {
        match (self, cut) {
            (Self::Success, None) => AppendEntriesResponse::Success,
            (Self::Success, Some(cut)) => AppendEntriesResponse::PartialSuccess(Some(cut)),
            (Self::Partial(upto), _) => {
                AppendEntriesResponse::PartialSuccess(upto.map(StoredId::log_id))
            }
            (Self::Conflict, _) => AppendEntriesResponse::Conflict,
            (Self::HigherVote(vote), _) => AppendEntriesResponse::HigherVote(vote.vote()),
        }
    }
}

/// Builds openraft's request to stand for election.
pub fn transfer<RT: AsyncRuntime>(
    from: StoredVote,
    to: RaftId,
    last: Option<StoredId>,
) -> TransferLeaderRequest<Types<RT>> {
    TransferLeaderRequest::new(from.vote(), to, last.map(StoredId::log_id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::record::MAX_BODY_BYTES;
    use crate::raft::types::{Command, Payload};
    use openraft_rt_tokio::TokioRuntime;
    use std::sync::Arc;
    use wsw_api::control::Write;
    use wsw_api::entry::{Change, Entry};
    use wsw_api::id::{PayloadId, RequestId};
    use wsw_api::object::Meta;
    use wsw_api::payload::{self as api, PayloadData, PayloadKind, PayloadSpec};
    use wsw_planner::Encoding;

    fn entry(index: u64, bytes: usize) -> RaftEntry {
        let reason: Arc<str> = "x".repeat(bytes).into();
        let entry = Entry {
            changes: vec![Change::Explain {
                reason,
                tasks: Vec::new(),
            }],
            ..Entry::default()
        };
        RaftEntry {
            log_id: StoredId(3, 9, index).log_id(),
            payload: Payload::Normal(Command::new(entry, Encoding::Numbered)),
        }
    }

    #[test]
    fn append_messages_round_trip_within_their_size_limit() {
        let few = vec![entry(5, 10), entry(6, 2_000)];
        let request = |entries: Vec<RaftEntry>| AppendEntriesRequest::<Types<TokioRuntime>> {
            vote: StoredVote(3, 9, true).vote(),
            prev_log_id: Some(StoredId(2, 1, 4).log_id()),
            entries,
            leader_commit: None,
        };
        let (sent, cut) = Append::of(&request(few.clone())).unwrap();
        assert_eq!(cut, None);
        let bytes = rmp_serde::to_vec_named(&PeerRequest::Append(sent)).unwrap();
        let PeerRequest::Append(read) = rmp_serde::from_slice(&bytes).unwrap() else {
            panic!("something else")
        };
        let read = read.request::<TokioRuntime>().unwrap();
        assert_eq!(
            (read.entries, read.prev_log_id, read.vote),
            (
                few,
                Some(StoredId(2, 1, 4).log_id()),
                StoredVote(3, 9, true).vote()
            )
        );

        let (sent, cut) = Append::of(&request(
            (5..15).map(|index| entry(index, 1 << 20)).collect(),
        ))
        .unwrap();
        assert_eq!((sent.entries.len(), cut.map(|id| id.index)), (4, Some(8)));
        assert!(
            rmp_serde::to_vec_named(&PeerRequest::Append(sent))
                .unwrap()
                .len()
                < MAX_REQUEST
        );
        let partial = AppendReply::Success.response::<TokioRuntime>(cut);
        assert!(
            matches!(partial, AppendEntriesResponse::PartialSuccess(Some(id)) if id.index == 8)
        );
    }

    #[test]
    fn largest_config_fits_into_requests() {
        let kind = PayloadKind::Config;
        let data = PayloadData::new(vec![0xff; kind.max_bytes() - 1]);
        let spec = PayloadSpec {
            data,
            ..PayloadSpec::default()
        };
        let write = PeerRequest::Write(Box::new(Request {
            id: RequestId::default(),
            write: Write::CreatePayload {
                kind,
                spec: Box::new(spec.clone()),
            },
        }));
        assert!(rmp_serde::to_vec_named(&write).unwrap().len() < MAX_REQUEST / 2);
        let payload = api::Payload {
            id: PayloadId::default(),
            kind,
            meta: Meta::default(),
            spec,
            family: "site".into(),
            version: 1,
            rollover: false,
        };
        let stored = RaftEntry {
            log_id: StoredId(3, 9, 5).log_id(),
            payload: Payload::Normal(Command::new(
                Entry {
                    changes: vec![Change::PutPayload(Arc::new(payload))],
                    ..Entry::default()
                },
                Encoding::Numbered,
            )),
        };
        let mut bytes = Vec::new();
        stored::write_entry(&mut bytes, &stored).unwrap();
        assert!(bytes.len() < MAX_BODY_BYTES && bytes.len() < MAX_APPEND_BYTES);
        assert_eq!(stored::read_entry(5, &bytes).unwrap(), stored);
    }

    #[test]
    fn corrupted_requests_are_refused_without_a_panic() {
        let (sent, _) = Append::of(&AppendEntriesRequest::<Types<TokioRuntime>> {
            vote: StoredVote(3, 9, true).vote(),
            prev_log_id: None,
            entries: vec![entry(5, 10)],
            leader_commit: None,
        })
        .unwrap();
        let whole = rmp_serde::to_vec_named(&PeerRequest::Append(sent.clone())).unwrap();
        assert!(
            (0..whole.len())
                .all(|end| rmp_serde::from_slice::<PeerRequest>(&whole[..end]).is_err())
        );
        let mut wrong = sent;
        wrong.entries[0].1.0.push(0xc1);
        wrong.entries[0].1.0[0] = 0x91;
        assert!(
            wrong
                .request::<TokioRuntime>()
                .unwrap_err()
                .to_string()
                .contains("log entry 5")
        );
    }
}
