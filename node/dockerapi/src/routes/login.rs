//! `/wsw/login`: exchanges an ID token of OpenID Connect for a certificate.
//!
//! Invariant: before its signature is checked, a token learns only what `GET` shows to everybody.

use super::users;
use crate::call::{self, Call};
use crate::error::Answer;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use wsw_access::{Identity, Issuers, Token};
use wsw_api::Error;
use wsw_api::access::{Login, Mismatch, User};
use wsw_engine_types::access::{LoginClient, LoginOptions, LoginRequest};

/// Size of a request: a token with many groups has some kilobytes.
const MAX_LOGIN_BYTES: usize = 128 << 10;

static ISSUERS: LazyLock<Issuers> = LazyLock::new(Issuers::default);

/// `GET /wsw/login`.
pub async fn options(call: Call) -> Answer {
    let store = call.backend.known().await?;
    let logins = store.users().filter_map(|user| user.login.as_ref());
    let mut clients = BTreeMap::<_, BTreeSet<&String>>::new();
    for login in logins.filter(|it| it.is_for_people) {
        let client = (&login.issuer, &login.issuer_ca, &login.audience);
        clients
            .entry(client)
            .or_default()
            .extend(login.claims.keys());
    }
    let clients = clients
        .into_iter()
        .map(|((issuer, ca, id), claims)| LoginClient {
            issuer: issuer.clone(),
            issuer_ca: ca.clone(),
            client_id: id.clone(),
            claims: claims.into_iter().cloned().collect(),
        });
    call::ok(&LoginOptions {
        authority: users::access(&store)?.0.authority.clone(),
        audience: users::audience(&store),
        clients: clients.collect(),
    })
}

/// `POST /wsw/login`.
pub async fn exchange(mut call: Call) -> Answer {
    let request: LoginRequest = call.json_within(MAX_LOGIN_BYTES).await?;
    let (store, now) = (call.backend.view().await?, call.backend.now());
    let token = Token::parse(request.token())?;
    let refused = |why: String| Error::unauthenticated(format!("ID token: {why}"));
    let logins = store
        .users()
        .filter_map(|user| Some((user, user.login.as_ref()?)));
    let meant: Vec<(&Arc<User>, &Login)> = logins
        .filter(|it| it.1.is_meant_by(&token.claims))
        .collect();
    let is_asked = |user: &User| request.user.as_ref().is_none_or(|name| *name == user.name);
    let (mut fitting, mut closest) = (Vec::new(), Mismatch::Value);
    for &(user, login) in meant.iter().filter(|(user, _)| is_asked(user)) {
        match login.accept(&token.claims) {
            Ok(()) if user.has_expired(now) => closest = Mismatch::UserExpired,
            Ok(()) => fitting.push((user, login)),
            Err(mismatch) => closest = closest.max(mismatch),
        }
    }
    let Some(&(_, login)) = fitting.first().or(meant.first()) else {
        let (parties, audience) = (token.claims.parties(), users::audience(&store));
        return Err(refused(format!(
            "no user has its {parties}; both must match exactly, and the audience for jobs is {audience}"
        ))
        .into());
    };
    ISSUERS.verify(login, &token).await?;
    let subject = token.claims.text("sub");
    call.trail.set_user("", subject);
    token.claims.check(now)?;
    let user = match fitting[..] {
        [(user, _)] => user,
        [] => return Err(refused(closest.to_string()).into()),
        _ => {
            let names: Vec<&str> = fitting.iter().map(|(user, _)| user.name.as_str()).collect();
            return Err(
                Error::invalid(format!("--user: choose one of {}", names.join(", "))).into(),
            );
        }
    };
    let end = now.after(login.lifetime());
    let identity = Identity {
        user: user.id,
        name: user.name.clone(),
        subject: subject.to_owned(),
        expires_at: user.expires_at.map_or(end, |own| own.min(end)),
    };
    let answer = users::credentials(
        &call,
        &store,
        user,
        Some((request.certificate_request(), identity)),
    )?;
    call.trail.set_user(&user.name, subject);
    call.trail.begin().await?;
    call::ok(&answer)
}
