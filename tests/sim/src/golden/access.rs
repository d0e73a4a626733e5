//! Users, grants and the owners of names, of the twelfth feature level.

use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::access::{Access, Grant, Kind, Login, Name, Role, User};
use wsw_api::control::Write;
use wsw_api::entry::{Change, Entry};
use wsw_api::id::UserId;
use wsw_api::payload::PayloadData;
use wsw_api::spec::LogDriver;
use wsw_api::time::Time;
use wsw_planner::Encoding;

const GRANTS: [(&str, &str); 16] = [
    ("host", "shop.example.com/api"),
    ("port", "53-54/udp"),
    ("bind", "/srv:ro"),
    ("share", "proxy"),
    ("share", "service:a"),
    ("share", "network:b"),
    ("share", "secret:c"),
    ("share", "config:d"),
    ("share", "store:e"),
    ("share", "image:f"),
    ("share", "alias:g"),
    ("backup-to", "/backups"),
    ("privileged", ""),
    ("registry", "example.com"),
    ("memory", "1g"),
    ("own", "volume:rows*"),
];

pub fn all() -> Vec<Form> {
    let grants = GRANTS.map(|(flag, value)| Grant::parse(flag, value).unwrap());
    let users = Role::ALL.map(|role| User {
        id: UserId::from_bytes([0x40 + role as u8; 16]),
        name: role.as_str().into(),
        role,
        stacks: ["shop".into()].into(),
        created_at: Time(1),
        expires_at: Some(Time(2)),
        login: Some(Login {
            issuer: "https://ci.example.com".into(),
            issuer_ca: "root".into(),
            audience: "wsw".into(),
            is_for_people: true,
            claims: [("ID".into(), "74".into())].into(),
        }),
    });
    let access = Access {
        port: Some(2376),
        hosts: vec!["example.com".into()],
        audit: Some(LogDriver {
            name: "syslog".into(),
            options: [("Tag".into(), "audit".into())].into(),
        }),
        authority: "certificate".into(),
        authority_key: PayloadData::new(b"key".to_vec()),
    };
    let (stack, name) = (|| "shop".to_owned(), Name::new(Kind::Volume, "rows"));
    let rows = users.iter().map(|it| (it.id, Some(Arc::new(it.clone()))));
    let entry = Entry {
        changes: vec![
            Change::SetUsers(rows.collect()),
            Change::SetGrants(stack(), Some(Arc::new(grants.clone().into()))),
            Change::SetOwners(vec![(name.clone(), Some(stack()))]),
            Change::SetAccess(Arc::new(access.clone())),
        ],
        ..Entry::default()
    };
    let mut store = store();
    store.apply(store.index() + 1, &entry);
    let [user, ..] = users;
    let writes = [
        Write::RemoveUser { id: user.id },
        Write::AsUser {
            user: user.id,
            write: Box::new(Write::RemoveGrants { stack: stack() }),
        },
        Write::PutUser {
            old: Some(user.id),
            user: Box::new(user),
        },
        Write::ChangeGrants {
            stack: stack(),
            add: grants.into(),
            remove: vec![Grant::Privileged],
        },
        Write::TakeNames {
            stack: stack(),
            names: vec![name],
        },
        Write::SetAccess(Box::new(access)),
    ];
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "changes.access", &entry.changes),
        form(stored, "snapshot.access", &store.to_snapshot()),
        form(How::Named, "writes.access", &writes),
    ]
}
