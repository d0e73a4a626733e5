//! Differential cases for the Engine API, as lines of a file in `tests/it/cases/`. ` :: ` separates
//! the parts of a line.
//!
//! | line | does | result |
//! |---|---|---|
//! | `METHOD /path :: BODY :: /pointer…` | sends the request | these values of the response |
//! | `config :: MEMBERS :: STEP…` | creates a container with these members of `Config` | that of each step |
//! | `host :: MEMBERS :: STEP…` | the same for `HostConfig` | also the members as `inspect` returns them |
//! | `invalid :: MEMBERS :: WORD` | creates and starts one with these members of `HostConfig` | whether either fails, with the word in its error |
//! | `differs :: TEXT :: REASON` | declares a [`Difference`] for the line above | |
//!
//! A step is a JSON pointer into `inspect`, `$ SCRIPT` for the container's command, or `update BODY`.

use super::differential::{Difference, Engine, Results};
use super::http::Response;
use serde_json::{Map, Value, json};

const SEPARATOR: &str = " :: ";
const DIFFERS: &str = "differs :: ";
/// For scripts: `cg FILE…` prints the first of these files of cgroup v1 and v2 that exists.
const FUNCTIONS: &str = "cg() { cd /sys/fs/cgroup; cat \"$@\" 2>/dev/null | head -n1; }; ";

/// Content of a file of cases.
pub struct Cases(pub String);

impl Cases {
    pub fn read(name: &str) -> Self {
        let text = std::fs::read_to_string(format!("tests/it/cases/{name}.txt"));
        Self(text.expect("the file of cases exists"))
    }

    fn lines(&self) -> impl Iterator<Item = &str> {
        self.0
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
    }

    pub fn differences(&self) -> Vec<Difference<'_>> {
        let pairs = self.lines().zip(self.lines().skip(1));
        let listed = pairs.filter_map(|(case, next)| {
            let (wsw, reason) = next.strip_prefix(DIFFERS)?.split_once(SEPARATOR)?;
            Some(Difference { case, wsw, reason })
        });
        listed.collect()
    }

    pub fn run(&self, engine: &Engine) -> Results {
        let cases = self.lines().filter(|line| !line.starts_with(DIFFERS));
        let result = |line| run(engine, line).unwrap_or_else(|refusal| refusal);
        cases.map(|line| (line.to_owned(), result(line))).collect()
    }
}

/// Sends a request. Of a refusal's status only 404 is compared, on which clients act: dockerd has
/// 500 for much invalid input.
fn send(engine: &Engine, step: &str, request: &str, body: &str) -> Result<Response, Value> {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let escape = |letter: char| match letter {
        ' ' | '"' | '{' | '}' | '\\' => format!("%{:02X}", letter as u8),
        _ => letter.to_string(),
    };
    let path: String = path.chars().map(escape).collect();
    let answer = engine.api(method, &path, &[], body.as_bytes());
    match answer.status {
        ..400 => Ok(answer),
        404 => Err(json!({"not found": step, "message": answer.message()})),
        _ => Err(json!({"refused": step, "message": answer.message()})),
    }
}

fn run(engine: &Engine, line: &str) -> Result<Value, Value> {
    let parts: Vec<&str> = line.split(SEPARATOR).map(str::trim).collect();
    let body = parts.get(1).copied().unwrap_or_default();
    let steps = parts.get(2..).unwrap_or_default();
    let host = format!(r#""HostConfig":{{{body}}}"#);
    match parts[0] {
        "config" => container(engine, body, steps),
        "host" => {
            let sent: Map<String, Value> =
                serde_json::from_str(&format!("{{{body}}}")).expect(line);
            let echo: Vec<_> = sent
                .keys()
                .map(|key| format!("/HostConfig/{key}"))
                .collect();
            let echo: Vec<_> = echo.iter().map(String::as_str).collect();
            container(engine, &host, &[&echo[..], steps].concat())
        }
        "invalid" => container(engine, &host, &["$ true"]).map_err(|refusal| {
            let message = refusal["message"].to_string().to_lowercase();
            json!({"refused by name": message.contains(steps[0]), "message": message})
        }),
        request => {
            let answer = send(engine, "request", request, body)?;
            let value = |pointer: &&str| json!(answer.json().pointer(pointer));
            Ok(steps.iter().map(value).collect())
        }
    }
}

fn container(engine: &Engine, members: &str, steps: &[&str]) -> Result<Value, Value> {
    let script = steps.iter().find_map(|step| step.strip_prefix("$ "));
    let command = json!([
        "sh",
        "-c",
        format!("{FUNCTIONS}{}", script.unwrap_or_default())
    ]);
    // The case's own `HostConfig` is merged into this one.
    let body = format!(
        r#"{{"Image":"busybox","Tty":true,"Cmd":{command},"HostConfig":{{"NetworkMode":"none"}},{members}}}"#
    );
    let created = send(engine, "create", "POST /containers/create", &body)?.json();
    let path = format!("/containers/{}", created["Id"].as_str().expect("an ID"));
    let ask = |method: &str, action: &str, body: &str| {
        send(engine, action, &format!("{method} {path}/{action}"), body)
    };
    let step = |step: &&str| -> Result<Value, Value> {
        Ok(match step.split_once(' ') {
            Some(("update", body)) => ask("POST", "update", body)?.status.into(),
            Some(("$", _)) => {
                ask("POST", "start", "")?;
                ask("POST", "wait", "")?;
                let output = ask("GET", "logs?stdout=1", "")?.body;
                output
                    .split_whitespace()
                    .collect::<Vec<_>>()
                    .join(" ")
                    .into()
            }
            _ => json!(ask("GET", "json", "")?.json().pointer(step)),
        })
    };
    let result = steps.iter().map(step).collect();
    engine.api("DELETE", &format!("{path}?force=1&v=1"), &[], b"");
    result
}
