//! `/wsw/users` and `/wsw/access`: users, their certificates, and the settings of their port.
//!
//! Never: has a user's key. The client makes it, and sends a request for a certificate.

use crate::backend::SwarmState;
use crate::call::{self, Call};
use crate::error::{Answer, ApiError};
use crate::rule::Object;
use crate::time::rfc3339_seconds;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};
use wsw_access::Identity;
use wsw_api::access::{Access, Login, Role, User};
use wsw_api::control::Write;
use wsw_api::feature::Feature;
use wsw_api::id::UserId;
use wsw_api::spec::LogDriver;
use wsw_api::{Error, Time};
use wsw_engine_types::access::{AccessUpdate, Credentials, UserRequest, UserSummary};
use wsw_planner::Store;

/// Time in which this manager opens a new port, and the pause between two looks at it.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
const OPEN_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the state of a swarm whose leader can read writes about users.
pub(super) async fn view(call: &Call) -> Result<Store, ApiError> {
    let store = call.backend.view().await?;
    store.require(Feature::Access)?;
    Ok(store)
}

/// `POST /wsw/access`.
pub async fn set_access(mut call: Call) -> Answer {
    let update: AccessUpdate = call.json().await?;
    let mut access = match view(&call).await?.access() {
        Some(access) => (**access).clone(),
        None => wsw_access::new_authority(call.backend.now())?,
    };
    if let Some(port) = update.port {
        let port =
            u16::try_from(port).map_err(|_| ApiError::invalid("--api-port: use 0 to 65535"))?;
        if port != 0 && access.port != Some(port) {
            check_free(&call, port)?;
        }
        access.port = Some(port).filter(|port| *port != 0);
    }
    access.hosts = update.hosts.unwrap_or(access.hosts);
    match (update.audit_driver, update.audit_options) {
        (None, None) => {}
        (None, Some(_)) => return Err(ApiError::invalid("--audit-opt: it needs --audit-driver")),
        (Some(name), options) => {
            let options = options.unwrap_or_default();
            if wsw_api::passwords::names_secret(wsw_api::passwords::Of::Log, &options) {
                let why = "--audit-opt: only a service can take a password from a secret";
                return Err(ApiError::invalid(why));
            }
            access.audit = Some(LogDriver { name, options }).filter(|it| it.name != "none");
        }
    }
    let port = access.port;
    call.write(Write::SetAccess(Box::new(access))).await?;
    if let Some(address) = call.backend.local().published_on.first().copied().zip(port) {
        let opened = timeout(OPEN_TIMEOUT, until_open(address)).await;
        let late = "the settings are stored, but the port is not open yet; see wsw doctor";
        opened.map_err(|_| Error::unavailable(late))?;
    }
    call::empty()
}

async fn until_open(address: (IpAddr, u16)) {
    while TcpStream::connect(address).await.is_err() {
        sleep(OPEN_INTERVAL).await;
    }
}

/// Refuses a port that would lock all users out of this manager. Other managers report theirs as a problem.
fn check_free(call: &Call, port: u16) -> Result<(), ApiError> {
    for address in call.backend.local().published_on {
        match try_bind(SocketAddr::new(address, port)) {
            Err(error) if address.is_ipv4() || error.kind() == ErrorKind::AddrInUse => {
                return Err(ApiError::invalid(format!("--api-port {port}: {error}")));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Does not listen: a process that the daemon forks meanwhile has a copy of the socket for a moment, and that of a
/// listener would keep the port.
fn try_bind(address: SocketAddr) -> std::io::Result<()> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

fn summary(user: &User) -> UserSummary {
    let login = user.login.clone().unwrap_or_default();
    UserSummary {
        name: user.name.clone(),
        role: user.role.as_str().into(),
        stacks: user.stacks.iter().cloned().collect(),
        created_at: rfc3339_seconds(user.created_at),
        expires_at: user.expires_at.map(rfc3339_seconds).unwrap_or_default(),
        issuer: login.issuer,
        audience: login.audience,
        claims: login.claims,
    }
}

/// `GET /wsw/users`.
pub async fn list(call: Call) -> Answer {
    let mut all: Vec<_> = call.view().await?.users().map(|it| summary(it)).collect();
    all.sort_by(|a, b| a.name.cmp(&b.name));
    call::ok(&all)
}

/// `GET /wsw/user`: the client's own user. A socket of the daemon has one without a name.
pub async fn own(call: Call) -> Answer {
    call::ok(&call.user.as_deref().map_or_else(
        || UserSummary {
            role: Role::Admin.as_str().into(),
            ..UserSummary::default()
        },
        summary,
    ))
}

/// Audience of the ID tokens of jobs.
pub(super) fn audience(store: &Store) -> String {
    format!(
        "wsw:{}",
        store.cluster().map(|it| it.id).unwrap_or_default()
    )
}

pub(super) fn access(store: &Store) -> Result<(&Access, u16), Error> {
    let served = store
        .access()
        .and_then(|access| Some((&**access, access.port?)));
    served.ok_or_else(|| {
        Error::conflict("the managers serve no users; run: wsw swarm update --api-port 2376")
    })
}

/// Returns what a client needs to reach the managers, with a certificate if it has sent a request for one.
pub(super) fn credentials(
    call: &Call,
    store: &Store,
    user: &User,
    certified: Option<(&str, Identity)>,
) -> Result<Credentials, Error> {
    let (access, port) = access(store)?;
    let host = match (access.hosts.first(), call.backend.local().swarm) {
        (Some(host), _) => match host.parse::<IpAddr>() {
            Ok(address) => SocketAddr::new(address, port).to_string(),
            Err(_) => format!("{host}:{port}"),
        },
        (None, SwarmState::Manager { addr, .. }) => SocketAddr::new(addr.ip(), port).to_string(),
        (None, _) => return Err(Error::unavailable("this node is not a swarm manager")),
    };
    let end = certified
        .as_ref()
        .map(|(_, it)| it.expires_at)
        .filter(|it| *it != Time(u64::MAX));
    let certify =
        |(request, identity)| wsw_access::certify(access, request, &identity, call.backend.now());
    Ok(Credentials {
        user: user.name.clone(),
        host: format!("tcp://{host}"),
        authority: access.authority.clone(),
        certificate: certified.map(certify).transpose()?.unwrap_or_default(),
        expires_at: end.map(rfc3339_seconds).unwrap_or_default(),
        audience: user
            .login
            .as_ref()
            .map(|it| it.audience.clone())
            .unwrap_or_default(),
    })
}

/// Stores a user with a new id, and answers with its credentials.
async fn issue(
    call: &Call,
    store: &Store,
    user: User,
    old: Option<UserId>,
    request: &UserRequest,
) -> Answer {
    let user = User {
        id: UserId::from_bytes(rand::random()),
        expires_at: (request.lifetime.map(|it| call.backend.now().after(it))).or(user.expires_at),
        ..user
    };
    let identity = Identity {
        user: user.id,
        name: user.name.clone(),
        subject: String::new(),
        expires_at: user.expires_at.unwrap_or(Time(u64::MAX)),
    };
    let certified = user
        .login
        .is_none()
        .then(|| (request.certificate_request(), identity));
    let answer = credentials(call, store, &user, certified)?;
    let user = Box::new(user);
    call.write(Write::PutUser { user, old }).await?;
    call::ok(&answer)
}

/// `POST /wsw/users/create`.
pub async fn create(mut call: Call) -> Answer {
    let request: UserRequest = call.json().await?;
    let store = view(&call).await?;
    let login = request.issuer.clone().map(|issuer| Login {
        issuer,
        issuer_ca: request.issuer_ca().to_owned(),
        audience: request
            .client_id
            .clone()
            .unwrap_or_else(|| audience(&store)),
        is_for_people: request.client_id.is_some(),
        claims: request.claims.clone().unwrap_or_default(),
    });
    let has_details =
        request.claims.is_some() || request.client_id.is_some() || request.issuer_ca.is_some();
    if login.is_none() && has_details {
        return Err(ApiError::invalid(
            "--claim, --client-id and --issuer-ca need --issuer",
        ));
    }
    let user = User {
        name: request.name().to_owned(),
        role: Role::parse(request.role())?,
        stacks: request.stacks().iter().cloned().collect(),
        created_at: call.backend.now(),
        login,
        ..User::default()
    };
    call.trail.set_object(Object {
        name: user.name.clone(),
        stack: None,
    });
    issue(&call, &store, user, None, &request).await
}

fn find<'a>(call: &Call, store: &'a Store) -> Result<&'a Arc<User>, ApiError> {
    let found = store.user_by_name(&call.name);
    found.ok_or_else(|| ApiError::not_found(format!("user {} not found", call.name)))
}

/// `POST /wsw/users/{name}/renew`: ends the user's certificates, and gives it a new one.
pub async fn renew(mut call: Call) -> Answer {
    let request: UserRequest = call.json().await?;
    let store = view(&call).await?;
    let user = find(&call, &store)?;
    if user.has_expired(call.backend.now()) && request.lifetime.is_none() {
        return Err(ApiError::invalid(format!(
            "--expires: user {} has expired, so name its next lifetime, such as 90d",
            user.name
        )));
    }
    issue(&call, &store, (**user).clone(), Some(user.id), &request).await
}

/// `POST /wsw/users/{name}/update`: changes the role or the stacks. The certificates stay valid.
pub async fn update(mut call: Call) -> Answer {
    let request: UserRequest = call.json().await?;
    let mut user = Box::new((**find(&call, &view(&call).await?)?).clone());
    user.role = request.role.as_deref().map_or(Ok(user.role), Role::parse)?;
    match request.stacks {
        Some(stacks) => user.stacks = stacks.into_iter().collect(),
        None if user.is_admin() => user.stacks.clear(),
        None => {}
    }
    let old = Some(user.id);
    call.write(Write::PutUser { user, old }).await?;
    call::empty()
}

/// `DELETE /wsw/users/{name}`.
pub async fn remove(call: Call) -> Answer {
    let id = find(&call, &view(&call).await?)?.id;
    call.write(Write::RemoveUser { id }).await?;
    call::empty()
}
