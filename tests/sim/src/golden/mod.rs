//! Stored bytes: messages and files in the form that earlier builds wrote, which this build must
//! read.
//!
//! ```text
//!   values (`objects`, `frames`, `stored`) ──write──> golden/forms.txt (checked in: name, bytes) ──read──> the same values
//! ```
//! Owns: the comparison, and peers of another minor version (`walk` adds an unknown field, or
//! removes a known one).
//! Invariants: a line of the file is never changed; `WSW_GOLDEN=1 cargo test -p wsw-sim -- golden`
//! adds the missing ones.

mod access;
mod alerts;
mod backup_keys;
mod change_names;
mod containers;
mod credentials;
mod delivery;
mod fetches;
mod fifth_level;
mod files;
mod frames;
mod front_door;
mod gateway;
mod keyvalue;
mod managers;
mod networks;
mod objects;
mod owners;
mod releases;
mod scale;
mod stored;
mod suspensions;
mod tables;
mod unnamed_data;
mod volumes;
mod walk;

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::path::PathBuf;
use wsw_planner::{Encoding, encoding};

/// Decodes bytes of a form; returns the value as `Debug` shows it.
type Read = Box<dyn Fn(&[u8]) -> Result<String, String>>;

/// One value in one form.
pub struct Form {
    pub name: String,
    pub bytes: Vec<u8>,
    shown: String,
    pub read: Read,
    how: How,
}

/// Encoding of a form.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum How {
    /// MessagePack with named fields: sessions and all other frames between nodes.
    Named,
    /// The log and snapshots.
    Stored(Encoding),
    /// JSON: reports of shims and of the compiler.
    Json,
}

/// A value in one encoding; it is compared as `Debug` shows it.
pub fn form<T: Serialize + DeserializeOwned + Debug>(how: How, name: &str, value: &T) -> Form {
    let bytes = match how {
        How::Named => rmp_serde::to_vec_named(value).unwrap(),
        How::Stored(encoding) => {
            let mut bytes = Vec::new();
            encoding.write(&mut bytes, value).unwrap();
            bytes
        }
        How::Json => serde_json::to_vec(value).unwrap(),
    };
    let read = move |bytes: &[u8]| match how {
        How::Json => serde_json::from_slice::<T>(bytes)
            .map(|value| format!("{value:?}"))
            .map_err(|error| error.to_string()),
        How::Stored(_) => encoding::from_slice::<T>(bytes)
            .map(|value| format!("{value:?}"))
            .map_err(|error| error.to_string()),
        How::Named => rmp_serde::from_slice::<T>(bytes)
            .map(|value| format!("{value:?}"))
            .map_err(|error| error.to_string()),
    };
    Form {
        name: name.to_owned(),
        bytes,
        shown: format!("{value:?}"),
        read: Box::new(read),
        how,
    }
}

/// All forms that have stored bytes.
pub fn all() -> Vec<Form> {
    let all = frames::all().into_iter().chain(stored::all());
    all.chain(volumes::all())
        .chain(alerts::all())
        .chain(keyvalue::all())
        .chain(gateway::all())
        .chain(releases::all())
        .chain(access::all())
        .chain(delivery::all())
        .chain(front_door::all())
        .chain(suspensions::all())
        .chain(credentials::all())
        .chain(owners::all())
        .chain(backup_keys::all())
        .chain(unnamed_data::all())
        .chain(fetches::all())
        .collect()
}

fn path() -> PathBuf {
    PathBuf::from("golden/forms.txt")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len() / 2)
        .map(|index| u8::from_str_radix(&text[2 * index..2 * index + 2], 16).unwrap())
        .collect()
}

/// Reads the lines of the file; adds the missing ones if the environment says so.
fn golden(forms: &[Form]) -> BTreeMap<String, Vec<u8>> {
    let mut text = std::fs::read_to_string(path()).unwrap_or_default();
    let known: BTreeSet<String> = text
        .lines()
        .filter_map(|line| Some(line.split_once(' ')?.0.to_owned()))
        .collect();
    if std::env::var_os("WSW_GOLDEN").is_some() {
        for form in forms.iter().filter(|form| !known.contains(&form.name)) {
            text += &format!("{} {}\n", form.name, hex(&form.bytes));
        }
        std::fs::write(path(), &text).unwrap();
    }
    text.lines()
        .map(|line| line.split_once(' ').expect("a name and bytes"))
        .map(|(name, bytes)| (name.to_owned(), unhex(bytes)))
        .collect()
}

#[test]
fn stored_bytes_are_read_as_they_were_meant() {
    let forms = all();
    let golden = golden(&forms);
    for form in &forms {
        let bytes = golden.get(&form.name).unwrap_or_else(|| {
            panic!(
                "no bytes are stored of {}; WSW_GOLDEN=1 adds them",
                form.name
            )
        });
        assert_eq!(
            (form.read)(bytes).as_ref(),
            Ok(&form.shown),
            "{}",
            form.name
        );
    }
    let names: BTreeSet<&String> = forms.iter().map(|form| &form.name).collect();
    assert_eq!(names.len(), forms.len(), "two forms have one name");
    assert_eq!(
        golden.keys().collect::<BTreeSet<_>>(),
        names,
        "what was written once can be read for ever"
    );
}

/// Within one feature level, nothing is written that an earlier build could not read.
#[test]
fn the_log_is_written_as_it_was() {
    let forms = all();
    let golden = golden(&forms);
    for form in forms
        .iter()
        .filter(|form| matches!(form.how, How::Stored(_)))
    {
        assert_eq!(hex(&form.bytes), hex(&golden[&form.name]), "{}", form.name);
    }
}

/// A peer that is newer by a minor version may send an unknown field anywhere.
#[test]
fn unknown_fields_of_frames_are_passed_over() {
    for form in all().iter().filter(|form| form.how == How::Named) {
        let fields = walk::structs(&form.bytes);
        for layout in &fields {
            let newer = walk::with_field(&form.bytes, layout);
            assert_eq!(
                (form.read)(&newer).as_ref(),
                Ok(&form.shown),
                "{} with a field more at byte {}",
                form.name,
                layout.head
            );
        }
    }
}

/// Fields that earlier builds do not send: they have a default.
const LATER: [&str; 14] = [
    "feature_level",
    "incarnation",
    "trust",
    "manager_nodes",
    "look",
    "protocol",
    "generic",
    "issuer",
    "addr",
    "trust_root",
    "endpoints",
    "peers",
    "problems",
    "payloads",
];

/// A peer that is older sends fewer fields: each one that was added later has a default, any other
/// is an error that names it.
#[test]
fn missing_frame_fields_have_defaults_or_are_named() {
    let mut defaulted = BTreeSet::new();
    for form in all().iter().filter(|form| form.how == How::Named) {
        for layout in walk::structs(&form.bytes) {
            for (number, field) in layout.fields.iter().enumerate() {
                match (form.read)(&walk::without_field(&form.bytes, &layout, number)) {
                    Ok(_) => drop(defaulted.insert(field.name.clone())),
                    Err(error) => assert!(
                        error.contains(&format!("missing field `{}`", field.name)),
                        "{} without {}: {error}",
                        form.name,
                        field.name
                    ),
                }
            }
        }
    }
    let refused: Vec<_> = LATER
        .into_iter()
        .filter(|field| !defaulted.contains(*field))
        .collect();
    assert!(refused.is_empty(), "these may be missing: {refused:?}");
}

/// An entry of a later feature level, or with an unknown part, is refused as a whole.
#[test]
fn stored_entries_with_more_in_them_are_refused() {
    for form in all().iter().filter(|form| form.name.starts_with("log.")) {
        for (offset, longer) in walk::longer_arrays(&form.bytes) {
            if let Ok(read) = (form.read)(&longer) {
                panic!(
                    "{}: an array at byte {offset} that is longer by one is read as {read}",
                    form.name
                );
            }
        }
    }
}

/// The same for an unknown field number in any struct of an entry or a snapshot.
#[test]
fn unknown_field_numbers_are_refused() {
    let mut tried = 0;
    for form in all() {
        if form.how != How::Stored(Encoding::Numbered) {
            continue;
        }
        for longer in walk::with_field_number(&form.bytes, 99) {
            let error = (form.read)(&longer).expect_err(&form.name);
            let names_it = error.contains("unknown field in ");
            assert!(names_it, "{}: {error}", form.name);
            tried += 1;
        }
    }
    assert!(tried > 0);
}
