//! Corrupted input for every decoder of messages and files: mutants of the valid messages that a
//! simulated cluster has exchanged.
//!
//! Owns: the list of decoders (the mutations are `wsw-test-support`'s).
//! Invariant: a decoder returns an error or a value and never panics. The mutants follow from a
//! seed, so a failure can be repeated. `WSW_FUZZ_SECONDS=60 cargo test -p wsw-sim -- corrupted`
//! tries more of them (`make fuzz`).

use crate::cluster::{left_by, run};
use crate::disk::SimDisk;
use crate::golden;
use crate::net::corpus;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::placeholders::{Fields, PayloadFields};
use wsw_api::session::{ManagerFrame, WorkerFrame};
use wsw_api::{NodeId, ServiceId, TaskId, labels};
use wsw_manager::identity::token::Token;
use wsw_manager::raft::crypto::DataKey;
use wsw_manager::raft::disk::{Directory, Disk, Sizes};
use wsw_manager::raft::log::LogStore;
use wsw_manager::raft::snapshot::{Reader, newest};
use wsw_manager::raft::space::Space;
use wsw_manager::raft::wire::{PeerRequest, Reply};
use wsw_planner::store::Snapshot;
use wsw_test_support::corrupt::{Input, Mutator, cases};

/// Mutants of each kind in a plain `cargo test`, which takes some seconds.
const MUTANTS: usize = 3_000;
/// Seed of a run that exchanges every kind of message.
const SEED: u64 = 3;

/// Decodes mutants of valid messages, and random bytes.
fn try_all(mutator: &mut Mutator, what: &str, valid: &[Vec<u8>], decode: impl Fn(&[u8])) {
    assert!(!valid.is_empty(), "no message of the kind {what} was seen");
    valid.iter().for_each(|bytes| decode(bytes));
    for number in cases(MUTANTS) {
        let bytes = mutator.mutant(&valid[number % valid.len()]);
        let _given = Input {
            what,
            bytes: &bytes,
        };
        decode(&bytes);
    }
}

#[test]
fn messages_are_refused_without_a_panic() {
    run(SEED, None, false).unwrap();
    let seen = |kind: &str| corpus(kind);
    let mutator = &mut Mutator::new(1);
    try_all(mutator, "ask", &seen("PeerRequest"), |bytes| {
        // Its entries are decoded, too, as the manager does.
        if let Ok(PeerRequest::Append(append)) = rmp_serde::from_slice::<PeerRequest>(bytes) {
            let _ = append.request::<crate::runtime::Simulated>();
        }
    });
    try_all(mutator, "reply", &seen("Reply"), |bytes| {
        drop(rmp_serde::from_slice::<Reply>(bytes))
    });
    try_all(mutator, "worker's frame", &seen("WorkerFrame"), |bytes| {
        drop(rmp_serde::from_slice::<WorkerFrame>(bytes))
    });
    try_all(mutator, "manager's frame", &seen("ManagerFrame"), |bytes| {
        drop(rmp_serde::from_slice::<ManagerFrame>(bytes))
    });
}

/// One value of each form on the wire or on disk (`golden`): joins, relays, logs, parts of images,
/// shims, entries, snapshots.
#[test]
fn forms_are_refused_without_a_panic() {
    let forms = golden::all();
    // `raft.ask.vote` and `raft.ask.append` have the same decoder.
    let kind = |form: &golden::Form| form.name.split('.').next().unwrap_or_default().to_owned();
    let kinds: BTreeSet<String> = forms.iter().map(kind).collect();
    for (seed, kind_of_these) in kinds.iter().enumerate() {
        let these: Vec<_> = forms
            .iter()
            .filter(|form| kind(form) == *kind_of_these)
            .collect();
        let mutator = &mut Mutator::new(100 + seed as u64);
        for number in cases(MUTANTS / 10) {
            let form = these[number % these.len()];
            let bytes = mutator.mutant(&form.bytes);
            let _given = Input {
                what: &form.name,
                bytes: &bytes,
            };
            let _ = (form.read)(&bytes);
        }
    }
}

#[test]
fn texts_are_refused_without_a_panic() {
    let mutator = &mut Mutator::new(2);
    let token = format!("SWMTKN-1-{}-{}", "0".repeat(50), "z".repeat(25)).into_bytes();
    try_all(mutator, "token", &[token], |bytes| {
        drop(Token::parse(&String::from_utf8_lossy(bytes)))
    });
    let label = "wsw.wasm.allow-outbound=*.example.com:443,10.0.0.0/8:80,[::1]:9,*"
        .as_bytes()
        .to_vec();
    let others = [
        b"wsw.wasm.request-timeout=60s".to_vec(),
        b"wsw.wasm.max-instances=64".to_vec(),
    ];
    try_all(
        mutator,
        "label",
        &[&[label][..], &others[..]].concat(),
        |bytes| {
            let text = String::from_utf8_lossy(bytes).into_owned();
            if let Some((name, value)) = text.split_once('=') {
                let _ = labels::parse(&[(name.to_owned(), value.to_owned())].into());
            }
        },
    );
}

#[test]
fn templates_are_expanded_or_refused() {
    let labels = BTreeMap::from([("tier".to_owned(), "front".to_owned())]);
    let fields = PayloadFields {
        task: Fields {
            service: ServiceId::default(),
            service_name: "web",
            service_labels: &labels,
            node: NodeId::default(),
            hostname: "host",
            architecture: "x86_64",
            task: TaskId::default(),
            slot: 1,
        },
        env: &["A=1".to_owned()],
        references: &[],
        payloads: &[],
    };
    let valid = [
        r#"{{- /* }} */ -}} a {{ env "A" }}{{"{{"}}{{`}}`}}"#,
        r#"{{.Task.Name}} {{- index .Service.Labels "tier" -}} {{.Service.Labels.tier}}"#,
        r#"{{secret "key"}}{{config `key`}}"#,
    ];
    let valid = valid.map(|text| text.as_bytes().to_vec());
    try_all(&mut Mutator::new(4), "template", &valid, |bytes| {
        drop(fields.expand(bytes))
    });
}

/// Log segments and snapshots of a manager, with bytes changed, cut off and added.
#[test]
fn log_and_snapshot_are_reported_or_read() {
    let files = left_by(SEED);
    assert!(
        files.iter().any(|(path, _)| path.ends_with("snapshot")),
        "there is a snapshot"
    );
    let mut mutator = Mutator::new(3);
    for _ in cases(MUTANTS / 30) {
        let disk = SimDisk::new(None).start(|| {});
        let corrupted = mutator.below(files.len());
        for (number, (path, bytes)) in files.iter().enumerate() {
            let mut bytes = bytes.clone();
            if number == corrupted {
                mutator.corrupt(&mut bytes);
            }
            disk.create(Path::new(path))
                .unwrap()
                .write_at(&bytes, 0)
                .unwrap();
        }
        let directory = Directory {
            disk: Arc::new(disk),
            path: PathBuf::from("/raft"),
            key: DataKey::new(1, [7; 32]),
            sizes: Sizes::default(),
        };
        crate::runtime::block_on(async {
            let space = Arc::new(Space::open(&directory));
            if let Ok((log, _writing)) =
                LogStore::<crate::runtime::Simulated>::open(&directory, space)
            {
                let mut log = log;
                let _ = openraft::RaftLogReader::try_get_log_entries(&mut log, ..).await;
            }
            if let Ok(Some(file)) = newest(&directory) {
                let _ = Reader::open(&directory, &file.path)
                    .and_then(Reader::state::<Snapshot>)
                    .map(wsw_planner::Store::from_snapshot);
            }
        });
    }
}
