//! Traefik's middlewares.

use super::options::{Options, Result};
use crate::gateway::header::{header_name, header_text, token};
use crate::gateway::route::{
    BasicAuth, Errors, ForwardAuth, HeaderChanges, Middleware, Rate, Target,
};
use crate::gateway::{Pattern, htpasswd, path};
use crate::id::ServiceId;
use crate::payload::PayloadData;
use crate::shim::Ranges;
use crate::values;

/// Options of `headers` that switch a response header on.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("framedeny", "x-frame-options", "DENY"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
];
/// Options of `headers` whose value is that of a response header.
const VALUES: [(&str, &str); 7] = [
    ("customframeoptionsvalue", "x-frame-options"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("contentsecuritypolicy", "content-security-policy"),
    (
        "contentsecuritypolicyreportonly",
        "content-security-policy-report-only",
    ),
    ("referrerpolicy", "referrer-policy"),
    ("permissionspolicy", "permissions-policy"),
    ("featurepolicy", "feature-policy"),
];

pub(super) enum Definition {
    Steps(Vec<Middleware>),
    /// Names of other middlewares.
    Chain(Vec<String>),
}

/// Reads one middleware. `service` finds a service by the host of a URL, and `balancer` one of Traefik's
/// by its name.
pub(super) fn parse(
    mut all: Options<'_>,
    service: &dyn Fn(&str) -> Option<ServiceId>,
    balancer: &dyn Fn(&str) -> Result<Target>,
) -> Result<Definition> {
    let first = all.0.keys().next().and_then(|name| name.split('.').next());
    let kind = first.unwrap_or_default().to_owned();
    let mut own = all.below(&kind);
    all.finish()?;
    let options = &mut own;
    let one = |step| Definition::Steps(vec![step]);
    let definition = match kind.as_str() {
        "chain" => Definition::Chain(options.list("middlewares")),
        "basicauth" => one(Middleware::BasicAuth(basic_auth(options)?)),
        "forwardauth" => one(Middleware::ForwardAuth(forward_auth(options, service)?)),
        "ratelimit" => Definition::Steps(Vec::from_iter(rate(options)?.map(Middleware::RateLimit))),
        "errors" => one(Middleware::Errors(errors(options, balancer)?)),
        "ipallowlist" | "ipwhitelist" => {
            let text = options.require("sourcerange")?;
            let ranges = Ranges::parse(text).map(|ranges| Middleware::Allow(ranges.into()));
            one(ranges.ok_or_else(|| format!("sourcerange: {text:?} is not valid"))?)
        }
        "redirectscheme" => one(Middleware::RedirectScheme {
            scheme: token(options.require("scheme")?)?,
            port: options.parse("port")?,
            is_permanent: options.is_on("permanent")?,
        }),
        "redirectregex" => one(Middleware::RedirectRegex {
            pattern: Pattern::new(options.require("regex")?)?,
            replacement: header_text(options.require("replacement")?)?,
            is_permanent: options.is_on("permanent")?,
        }),
        "stripprefix" => {
            options.take("forceslash");
            let prefixes = options.list("prefixes");
            let prefixes = prefixes.iter().map(|text| prefix(text));
            one(Middleware::StripPrefix(prefixes.collect::<Result<_>>()?))
        }
        "addprefix" => one(Middleware::AddPrefix(prefix(options.require("prefix")?)?)),
        "replacepathregex" => one(Middleware::ReplacePath {
            pattern: Pattern::new(options.require("regex")?)?,
            replacement: header_text(options.require("replacement")?)?,
        }),
        "headers" => Definition::Steps(headers(options)?),
        // Its options are a matter of speed only.
        "compress" => match std::mem::take(options).parse("")? {
            Some(false) => Definition::Steps(Vec::new()),
            _ => one(Middleware::Compress),
        },
        _ => return Err(format!("the kind {kind} is not supported")),
    };
    own.finish().map(|()| definition)
}

fn prefix(text: &str) -> Result<String> {
    let path = path::normalize(text).map(Into::into);
    path.ok_or_else(|| format!("{text:?} is no path that begins with /"))
}

fn header_names(options: &mut Options<'_>, name: &str) -> Result<Vec<String>> {
    options
        .list(name)
        .iter()
        .map(|it| header_name(it))
        .collect()
}

fn basic_auth(options: &mut Options<'_>) -> Result<BasicAuth> {
    let users = PayloadData::new(options.require("users")?.replace(',', "\n").into_bytes());
    htpasswd::check(&users).map_err(|why| format!("users: {why}"))?;
    Ok(BasicAuth {
        realm: header_text(options.take("realm").unwrap_or("traefik"))?,
        users,
        user_header: options.take("headerfield").map(header_name).transpose()?,
        hides_password: options.is_on("removeheader")?,
    })
}

fn forward_auth(
    options: &mut Options<'_>,
    service: &dyn Fn(&str) -> Option<ServiceId>,
) -> Result<ForwardAuth> {
    let auth = ForwardAuth::parse(options.require("address")?, service)
        .map_err(|_| "address: use http://SERVICE:PORT/PATH with a service of the swarm")?;
    // The headers of untrusted clients are gone by then, and the answer is not buffered.
    options.take("trustforwardheader");
    options.take("maxresponsebodysize");
    Ok(ForwardAuth {
        request_headers: header_names(options, "authrequestheaders")?,
        response_headers: header_names(options, "authresponseheaders")?,
        ..auth
    })
}

/// None for an average of zero, which is no limit.
fn rate(options: &mut Options<'_>) -> Result<Option<Rate>> {
    let average: u64 = options.parse("average")?.unwrap_or(0);
    let burst: u32 = options.parse("burst")?.unwrap_or(1);
    let text = options.take("period").unwrap_or("1");
    let period = values::duration(text).or_else(|| values::duration(&format!("{text}s")));
    let period = period.ok_or_else(|| format!("period: {text:?} is not valid"))?;
    Ok(period.checked_div(average).map(|interval| Rate {
        interval: interval.max(1),
        burst: burst.max(1),
    }))
}

fn errors(options: &mut Options<'_>, balancer: &dyn Fn(&str) -> Result<Target>) -> Result<Errors> {
    let range = |text: &String| {
        let (from, to) = text.split_once('-').unwrap_or((text, text));
        (from.parse().ok().zip(to.parse().ok()))
            .ok_or_else(|| format!("status: {text:?} is not valid"))
    };
    let query = options.take("query").unwrap_or("/");
    if !query.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("query: {query:?} is not valid"));
    }
    let statuses = options.list("status");
    Ok(Errors {
        statuses: statuses.iter().map(range).collect::<Result<_>>()?,
        target: balancer(options.require("service")?)?,
        path: format!("/{}", query.trim_start_matches('/')),
    })
}

fn headers(options: &mut Options<'_>) -> Result<Vec<Middleware>> {
    let pair = |name: &str, value: &str| Ok((header_name(name)?, header_text(value)?));
    let mut custom = |name: &str| -> Result<Vec<_>> {
        let own = options.below(name).0;
        own.iter().map(|(name, value)| pair(name, value)).collect()
    };
    let mut changes = HeaderChanges {
        request: custom("customrequestheaders")?,
        response: custom("customresponseheaders")?,
        ..HeaderChanges::default()
    };
    for (option, name, value) in SWITCHES {
        if options.is_on(option)? {
            changes.response.push(pair(name, value)?);
        }
    }
    for (option, name) in VALUES {
        if let Some(value) = options.take(option) {
            changes.response.push(pair(name, value)?);
        }
    }
    let seconds: Option<u64> = options.parse("stsseconds")?;
    let mut policy = format!("max-age={}", seconds.unwrap_or_default());
    if options.is_on("stsincludesubdomains")? {
        policy += "; includeSubDomains";
    }
    if options.is_on("stspreload")? {
        policy += "; preload";
    }
    let list = match options.is_on("forcestsheader")? {
        true => &mut changes.response,
        false => &mut changes.secure_response,
    };
    list.extend(seconds.map(|_| ("strict-transport-security".into(), policy)));
    cors(options, &mut changes)?;
    let redirect = options
        .is_on("sslredirect")?
        .then(|| Middleware::RedirectScheme {
            scheme: "https".into(),
            port: None,
            is_permanent: true,
        });
    Ok(redirect
        .into_iter()
        .chain([Middleware::Headers(changes)])
        .collect())
}

fn cors(options: &mut Options<'_>, changes: &mut HeaderChanges) -> Result<()> {
    let mut header = |option: &str, name: &str| {
        let value = header_text(&options.list(&format!("accesscontrol{option}")).join(","))?;
        let is_set = !value.is_empty() && value != "false";
        Result::Ok(is_set.then(|| (format!("access-control-{name}"), value)))
    };
    let credentials = header("allowcredentials", "allow-credentials")?;
    changes.response.extend(credentials.clone());
    (changes.response).extend(header("exposeheaders", "expose-headers")?);
    changes.preflight.extend(credentials);
    (changes.preflight).extend(header("allowheaders", "allow-headers")?);
    (changes.preflight).extend(header("allowmethods", "allow-methods")?);
    let age = header("maxage", "max-age")?;
    changes.origins = options.list("accesscontrolalloworiginlist");
    changes.varies_by_origin = options.is_on("addvaryheader")?;
    if age.is_some() || !changes.preflight.is_empty() || !changes.origins.is_empty() {
        let none = || ("access-control-max-age".into(), "0".into());
        changes.preflight.push(age.unwrap_or_else(none));
    }
    Ok(())
}
