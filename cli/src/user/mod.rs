//! `wsw user`: users with a role in some stacks, and their certificates.

mod certificate;
mod device;
mod login;
mod manage;

use crate::args::{
    Arity, Command, Flag,
    common::{FORMAT, go},
    moment,
};

const ROLE: &[Flag] = &[
    Flag::string("role", "One of view, operate, deploy and admin"),
    Flag::list("stack", "Stack in which the role counts"),
];
const EXPIRES: &[Flag] = &[Flag::custom(
    "expires",
    "duration",
    moment::check_period,
    "Lifetime of the user, such as 90d (default: no end, or its present one)",
)];
const ISSUER: &[Flag] = &[
    Flag::list("claim", "NAME=VALUE that its ID tokens must have"),
    Flag::string(
        "client-id",
        "The issuer's client for the device flow; for people only",
    ),
    Flag::string(
        "issuer",
        "URL of an OpenID Connect issuer whose ID tokens log it in",
    ),
    Flag::string(
        "issuer-ca",
        "File with the root of the issuer's certificate",
    ),
];
const LOGIN: &[Flag] = &[
    Flag::string("ca", "Digest of the swarm's authority for users: sha256:…"),
    Flag::string("client-id", "Client for the device flow, among several"),
    Flag::string(
        "client-secret-file",
        "File with the client's secret, if the issuer demands one",
    ),
    Flag::string(
        "id-token-file",
        "Read an ID token from this file, or - for standard input",
    ),
    Flag::string("name", "Name of the context (default: that of the host)"),
    Flag::string(
        "scope",
        "Scopes for the device flow (default: openid email profile, and those of the users' claims)",
    ),
    Flag::string("user", "User, if the token fits several"),
];

pub const USER: &[Command] = &[
    Command::leaf(
        "create",
        "[OPTIONS] USER > FILE",
        "Create a user, and print its context",
        Arity::Exact(1),
        go!(manage::create),
    )
    .flags(&[ROLE, EXPIRES, ISSUER]),
    Command::leaf(
        "login",
        "[OPTIONS] tcp://HOST:PORT",
        "Exchange an ID token of OpenID Connect for a context",
        Arity::Exact(1),
        go!(login::run),
    )
    .flags(&[LOGIN])
    .offline(),
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List users",
        Arity::None,
        go!(manage::ls),
    )
    .flags(&[&[FORMAT]])
    .aliases(&["list"], &["user ls", "user list"]),
    Command::leaf(
        "renew",
        "[OPTIONS] USER > FILE",
        "End the certificates of a user, and print a new context",
        Arity::Exact(1),
        go!(manage::renew),
    )
    .flags(&[EXPIRES]),
    Command::leaf(
        "rm",
        "USER [USER...]",
        "Remove users, and end their connections",
        Arity::AtLeast(1),
        go!(manage::rm),
    )
    .aliases(&["remove"], &["user rm", "user remove"]),
    Command::leaf(
        "update",
        "[OPTIONS] USER",
        "Replace the role or the stacks of a user",
        Arity::Exact(1),
        go!(manage::update),
    )
    .flags(&[ROLE]),
    Command::leaf(
        "whoami",
        "",
        "Show the user of this client, and the digest for logins",
        Arity::None,
        go!(manage::whoami),
    ),
];
