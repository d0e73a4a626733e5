//! The service labels `wsw.http.*`, and the routes that they describe.
//!
//! `wsw.http.SETTING` belongs to the routes of `wsw.http.route`, and `wsw.http.NAME.SETTING` to those of
//! `wsw.http.NAME.route`, which inherit nothing but the port.

use super::header::header_name;
use super::route::{
    BasicAuth, Cookie, DEFAULT_WEIGHT, ForwardAuth, MAX_SERVICE_ROUTES, Middleware, Rate, Route,
    Rule, Schemes, Target, Tls,
};
use super::{host, htpasswd, log_id, path};
use crate::error::{Error, Result};
use crate::id::{PayloadId, ServiceId};
use crate::labels::{self, HTTP_PREFIX as PREFIX, Labels};
use crate::payload::{Payload, PayloadKind};
use crate::shim::Ranges;
use crate::values;
use std::collections::BTreeSet;
use std::sync::Arc;

const SECRET: &str = "secret:";
/// End of the reason for a route whose login is missing. A stack may create that service next.
pub const NO_LOGIN: &str = "does not exist; it is the login";
/// Headers in which oauth2-proxy and Authelia name a user.
const LOGIN_HEADERS: &str = "x-auth-request-user,x-auth-request-email,x-auth-request-groups,\
    x-auth-request-preferred-username,remote-user,remote-name,remote-email,remote-groups";

/// A service, as far as its routes depend on more than its labels.
#[derive(Clone, Copy)]
pub struct Owner<'a> {
    pub service: ServiceId,
    pub labels: &'a Labels,
    /// Port of routes that name none.
    pub port: u16,
    /// Finds a secret or config by the name in a label.
    pub payload: &'a dyn Fn(PayloadKind, &str) -> Option<&'a Payload>,
    /// Finds a service by the host in a URL.
    pub find_service: &'a dyn Fn(&str) -> Option<ServiceId>,
}

impl<'a> Owner<'a> {
    /// A service in a swarm that has nothing else.
    pub fn alone(service: ServiceId, labels: &'a Labels) -> Self {
        Self {
            service,
            labels,
            port: super::DEFAULT_PORT,
            payload: &|_, _| None,
            find_service: &|_| None,
        }
    }

    fn secret(&self, name: &str) -> Option<&'a Payload> {
        (self.payload)(PayloadKind::Secret, name)
    }
}

/// The labels, each with the name of its route and its setting.
fn own(labels: &Labels) -> impl Iterator<Item = (Option<&str>, &str, &str)> {
    let later = labels.range(PREFIX.to_owned()..);
    later.map_while(|(label, value)| {
        let rest = label.strip_prefix(PREFIX)?;
        Some(match rest.rsplit_once('.') {
            Some((name, setting)) => (Some(name), setting, value.trim()),
            None => (None, rest, value.trim()),
        })
    })
}

/// True if the labels name a route.
pub fn has_routes(labels: &Labels) -> bool {
    own(labels).any(|(_, setting, _)| setting == "route")
}

/// True if the service has said that it shares its routes.
pub fn has_weight(labels: &Labels) -> bool {
    own(labels).any(|(_, setting, _)| setting == "weight")
}

/// Ports that the labels name.
pub fn ports(labels: &Labels) -> impl Iterator<Item = u16> {
    let named = own(labels).filter(|(_, setting, _)| *setting == "port");
    named.filter_map(|(_, _, value)| value.parse().ok())
}

/// Secrets and configs, by their names in the labels.
pub fn payloads(labels: &Labels) -> impl Iterator<Item = (PayloadKind, &str)> {
    own(labels).filter_map(|(_, setting, value)| match setting {
        "auth" => Some((PayloadKind::Secret, value)),
        "tls" => Some((PayloadKind::Secret, value.strip_prefix(SECRET)?)),
        "error-page" => Some((PayloadKind::Config, value)),
        _ => None,
    })
}

/// Secrets with the files of `htpasswd`, by their names in the labels.
pub fn password_files(labels: &Labels) -> impl Iterator<Item = &str> {
    own(labels).filter_map(|(_, setting, value)| (setting == "auth").then_some(value))
}

/// The versions of [`payloads`] that a release has chosen.
pub fn versions(labels: &Labels) -> impl Iterator<Item = PayloadId> {
    let listed = labels.get(labels::ROUTE_VERSIONS).into_iter();
    listed
        .flat_map(|it| it.split(','))
        .filter_map(|it| it.parse().ok())
}

/// True if managers of version 0.3.0 could not read the labels.
pub fn needs_front_door(labels: &Labels) -> bool {
    labels::feature(labels, &[labels::Group::Route]).is_some()
        || own(labels).any(|(_, setting, value)| (setting, value) == ("protocol", "https"))
}

/// Parses the labels. A route is disabled if something that they name is missing or wrong.
pub fn routes(owner: Owner<'_>) -> Result<Vec<Route>> {
    let mut names = BTreeSet::new();
    for (name, setting, value) in own(owner.labels) {
        let group = Group { owner, name };
        if labels::find(&group.label(setting)).is_none() {
            let known = labels::ALL
                .iter()
                .filter_map(|label| label.name.strip_prefix(PREFIX));
            let why = format!(
                "unknown setting; use one of {}",
                Vec::from_iter(known).join(", ")
            );
            return Err(group.error(setting, &why));
        }
        let stands_alone = name.is_none() && ["port", "tls"].contains(&setting);
        if group.get("route").is_none() && !stands_alone {
            let why = format!("the label {} is missing", group.label("route"));
            return Err(group.error(setting, &why));
        }
        labels::check_value(&group.label(setting), value)?;
        names.insert(name);
    }
    let (mut routes, mut seen) = (Vec::new(), BTreeSet::new());
    for group in names.into_iter().map(|name| Group { owner, name }) {
        group.tls()?;
        for text in group.get("route").into_iter().flat_map(|it| it.split(',')) {
            let route = group.route(text.trim())?;
            if !seen.insert(route.name.clone()) {
                return Err(group.error("route", &format!("{} is named twice", route.name)));
            }
            if seen.len() > MAX_SERVICE_ROUTES {
                let why = format!("a service has at most {MAX_SERVICE_ROUTES} routes");
                return Err(group.error("route", &why));
            }
            routes.push(route);
        }
    }
    Ok(routes)
}

/// Source of the certificates for routes from other labels, if `wsw.http.tls` names one.
pub fn tls(owner: Owner<'_>) -> Option<Tls> {
    Group { owner, name: None }.tls().ok().flatten()
}

/// Labels of the routes that share their settings.
struct Group<'a> {
    owner: Owner<'a>,
    name: Option<&'a str>,
}

impl Group<'_> {
    fn label(&self, setting: &str) -> String {
        match self.name {
            Some(name) => format!("{PREFIX}{name}.{setting}"),
            None => format!("{PREFIX}{setting}"),
        }
    }

    fn get(&self, setting: &str) -> Option<&str> {
        Some(self.owner.labels.get(&self.label(setting))?.trim())
    }

    fn error(&self, setting: &str, why: &str) -> Error {
        labels::refused(&self.label(setting), why)
    }

    fn parse<T>(&self, setting: &str, read: impl FnOnce(&str) -> Option<T>) -> Result<Option<T>> {
        labels::read(self.owner.labels, &self.label(setting), |text| {
            read(text.trim())
        })
    }

    fn is_on(&self, setting: &str) -> bool {
        self.get(setting).and_then(values::boolean) == Some(true)
    }

    fn port(&self) -> u16 {
        let unnamed = Self {
            name: None,
            ..*self
        };
        let given = self.get("port").or(unnamed.get("port"));
        given
            .and_then(|port| port.parse().ok())
            .unwrap_or(self.owner.port)
    }

    fn tls(&self) -> Result<Option<Tls>> {
        let read = |text: &str| match text {
            "auto" => Some(Some(Tls::Auto)),
            "internal" => Some(Some(Tls::Internal)),
            "off" => Some(None),
            _ => {
                let name = text.strip_prefix(SECRET).filter(|it| !it.is_empty())?;
                let full = self.owner.secret(name).map_or(name, Payload::name);
                Some(Some(Tls::Secret(full.to_owned())))
            }
        };
        let given = self.parse("tls", read)?;
        Ok(given.unwrap_or(Some(Tls::Auto)))
    }

    fn route(&self, text: &str) -> Result<Route> {
        let wrong = |why: &str| self.error("route", &format!("{text:?} is not valid; {why}"));
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let host = host::parse(host).map_err(wrong)?;
        let has_pattern = path.contains(['*', '?', '#', ' ']);
        let path = format!("{path}/");
        let path = path::normalize(&path).filter(|_| !has_pattern);
        let path = path.ok_or_else(|| wrong("its path is a prefix, such as /shop"))?;
        let path = path.trim_end_matches('/').to_owned();
        let tls = match self.tls()? {
            Some(_) if host::is_address(&host) && self.get("tls").is_some() => {
                return Err(self.error("tls", &format!("the address {host} needs the value off")));
            }
            tls => tls.filter(|_| !host::is_address(&host)),
        };
        let name = format!("{host}{path}");
        let weight = self.parse("weight", |text| text.parse().ok())?;
        let (login, missing) = self.login()?;
        let page = |name| (self.owner.payload)(PayloadKind::Config, name);
        let mut route = Route {
            schemes: tls.as_ref().map_or(Schemes::Both, |_| Schemes::Https),
            middlewares: self.middlewares(&path, login)?,
            error_page: self.get("error-page").and_then(page).map(|it| it.id),
            stack: None,
            except: Default::default(),
            target: Ok(self.target(&name, tls.is_some())),
            weight: weight.unwrap_or(DEFAULT_WEIGHT),
            rule: Rule::Prefix { host, path },
            name,
            tls,
        };
        if let Some(error) = self.check_payloads().err().or(missing) {
            route.disable(error.message);
        }
        Ok(route)
    }

    /// Returns the login, or the error for a service that does not exist.
    fn login(&self) -> Result<(Option<ForwardAuth>, Option<Error>)> {
        let names = self.get("login-headers");
        let Some(url) = self.get("login") else {
            let why = format!("the label {} is missing", self.label("login"));
            return names.map_or(Ok((None, None)), |_| Err(self.error("login-headers", &why)));
        };
        let names = super::settings::list(names.unwrap_or(LOGIN_HEADERS));
        let names = names.iter().map(|name| header_name(name));
        let names: std::result::Result<_, _> = names.collect();
        let response_headers = names.map_err(|why| self.error("login-headers", &why))?;
        match ForwardAuth::parse(url, self.owner.find_service) {
            Ok(auth) => Ok((
                Some(ForwardAuth {
                    response_headers,
                    ..auth
                }),
                None,
            )),
            Err(Some(name)) => {
                let why = format!("service {name} {NO_LOGIN}");
                Ok((None, Some(self.error("login", &why))))
            }
            Err(None) => Err(labels::invalid(&self.label("login"), url)),
        }
    }

    fn target(&self, route: &str, is_secure: bool) -> Target {
        let cookie = || Cookie {
            // Routes of one host need different names.
            name: format!("wsw_{:.8}", log_id(route).to_string()),
            attributes: format!(
                "; Path=/; HttpOnly; SameSite=Lax{}",
                if is_secure { "; Secure" } else { "" }
            ),
        };
        Target {
            service: self.owner.service,
            port: self.port(),
            is_h2c: self.get("protocol") == Some("h2c"),
            sticky: (self.get("sticky") == Some("cookie")).then(cookie),
            is_tls: self.get("protocol") == Some("https"),
        }
    }

    fn middlewares(&self, path: &str, login: Option<ForwardAuth>) -> Result<Vec<Arc<Middleware>>> {
        let allow = self.parse("allow", Ranges::parse)?;
        let users = self.get("auth").and_then(|name| self.owner.secret(name));
        let auth = users.map(|secret| BasicAuth {
            realm: "restricted".into(),
            users: secret.spec.data.clone(),
            user_header: Some("x-forwarded-user".into()),
            hides_password: true,
        });
        let url = |text: &str| {
            let rest = (text.strip_prefix("https://")).or_else(|| text.strip_prefix("http://"))?;
            let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"?#".contains(&byte);
            let is_url = !rest.is_empty() && !rest.starts_with('/') && rest.bytes().all(is_allowed);
            is_url.then(|| text.trim_end_matches('/').to_owned())
        };
        let redirect = self.parse("redirect", url)?;
        let prefix = path.to_owned();
        let strips = self.is_on("strip") && !path.is_empty();
        let all = [
            allow.map(|ranges| Middleware::Allow(ranges.into())),
            self.parse("rate", Rate::parse)?.map(Middleware::RateLimit),
            auth.map(Middleware::BasicAuth),
            login.map(Middleware::ForwardAuth),
            redirect.map(|url| Middleware::Redirect { prefix, url }),
            strips.then(|| Middleware::StripPrefix(vec![path.to_owned()])),
            self.is_on("compress").then_some(Middleware::Compress),
        ];
        Ok(all.into_iter().flatten().map(Arc::new).collect())
    }

    fn check_payloads(&self) -> Result<()> {
        let find = |setting: &str, name: &str| {
            let missing = || self.error(setting, &format!("secret {name} not found"));
            self.owner.secret(name).ok_or_else(missing)
        };
        if let Some(name) = self.get("error-page")
            && (self.owner.payload)(PayloadKind::Config, name).is_none()
        {
            return Err(self.error("error-page", &format!("config {name} not found")));
        }
        if let Some(name) = self.get("tls").and_then(|it| it.strip_prefix(SECRET)) {
            find("tls", name)?;
        }
        if let Some(name) = self.get("auth") {
            htpasswd::check(&find("auth", name)?.spec.data)
                .map_err(|why| self.error("auth", &format!("secret {name}: {why}")))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Parses labels without their prefix, separated by spaces.
    fn parse(text: &str) -> Result<Vec<Route>> {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        let labels = pairs.map(|(name, value)| (format!("{PREFIX}{name}"), value.to_owned()));
        routes(Owner::alone(ServiceId::default(), &labels.collect()))
    }

    #[test]
    fn named_routes_inherit_the_port_only() {
        let routes = parse(
            "route=Shop.example.com,example.com/shop/ port=3000 strip=true api.route=10.0.0.1/a",
        );
        let shown = |route: &Route| {
            let port = route.target.as_ref().unwrap().port;
            let steps = route.middlewares.len();
            format!("{} {:?} {port} {steps}", route.name, route.schemes)
        };
        assert_eq!(
            routes.unwrap().iter().map(shown).collect::<Vec<_>>(),
            [
                "shop.example.com Https 3000 0",
                "example.com/shop Https 3000 1",
                "10.0.0.1/a Both 3000 0"
            ]
        );
    }

    #[test]
    fn a_missing_secret_disables_the_route() {
        let routes = parse("route=a.example.com auth=staff").unwrap();
        let reason = "label wsw.http.auth: secret staff not found";
        assert_eq!(routes[0].target, Err(reason.into()));
    }

    #[test]
    fn a_missing_login_admits_nobody() {
        let routes = parse("route=a.example.com login=http://auth:4180/").unwrap();
        assert!(routes[0].target.as_ref().unwrap_err().ends_with(NO_LOGIN));
    }

    #[test]
    fn errors_name_the_label() {
        for (labels, wanted) in [
            ("route=", "route: \"\" is not valid"),
            ("route=https://a.com", "scheme"),
            ("route=a.com/x/*", "prefix"),
            ("route=a.com/%zz", "prefix"),
            (
                "route=a.com b.route=A.com/",
                "b.route: a.com is named twice",
            ),
            ("route=a.com rate=100", "100/m"),
            ("route=a.com rate=0/s", "100/m"),
            ("route=a.com rate=1/", "100/m"),
            ("route=a.com login=https://auth/", "http://SERVICE"),
            (
                "route=a.com login-headers=X-User",
                "wsw.http.login is missing",
            ),
            (
                "route=a.com login=http://a login-headers=a:b",
                "not a valid name",
            ),
            ("route=10.0.0.1 tls=auto", "tls: the address"),
            ("route=a.com tls=secret:", "secret:NAME"),
            ("route=a.com prot=80", "prot: unknown setting"),
            ("auth=staff", "auth: the label wsw.http.route is missing"),
            ("route=a.com b.port=1", "wsw.http.b.route is missing"),
            ("port=0", "1 to 65535"),
            ("route=a.com weight=-1", "0 to 1000000"),
            ("route=a.com protocol=h3", "http1 or https"),
            ("route=a.com allow=", "10.0.0.0/8"),
            ("route=a.com redirect=b.com", "https://"),
        ] {
            let error = parse(labels).unwrap_err().message;
            assert!(error.starts_with("label wsw.http."), "{error}");
            assert!(error.contains(wanted), "{labels}: {error}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in r"((a\.)?(route|port|tls|allow|redirect|rate|login|ä)=[a*.,/:%2äh0-9]{0,9} ){0,4}") {
            let _ = parse(&text);
        }
    }
}
