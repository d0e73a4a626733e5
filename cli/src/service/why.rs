//! `service why`: prints the daemon's diagnosis of a service.

use wsw_engine_types::{
    Decode,
    diagnosis::{DiagnosedTask, Diagnosis},
    human_duration,
};

use crate::{
    Session,
    args::Matches,
    client::escape,
    errors::Error,
    format::{text::harmless, time},
    output,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let path = format!("/wsw/services/{}/why", escape(&matches.args[0]));
    let answer: serde_json::Value = session.client.get(&path, &[]).await?;
    if matches.on("json") {
        return output::line(&format!("{answer:#}"));
    }
    let found = Diagnosis::decode(answer);
    for line in lines(&found) {
        output::line(&harmless(&line))?;
    }
    for warning in &found.warnings {
        output::warn(&format!("WARNING: {}", harmless(warning)));
    }
    Ok(())
}

fn lines(found: &Diagnosis) -> Vec<String> {
    let mut lines = vec![
        format!("{}: {}", found.service, found.summary),
        String::new(),
    ];
    lines.push(match found.problem.as_str() {
        "" => "No problem found.".to_owned(),
        problem => format!("Problem: {problem}: {}", found.reason),
    });
    for group in &found.nodes {
        let more = match group.count.saturating_sub(group.names.len() as u64) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        lines.push(format!(
            "  {}{more}: {}",
            group.names.join(", "),
            group.reason
        ));
    }
    if let Some(task) = &found.task {
        lines.push(String::new());
        lines.extend(of_task(task, &found.reason));
    }
    if !found.advice.is_empty() {
        lines.extend([String::new(), found.advice.clone()]);
    }
    for problem in &found.further {
        lines.push(String::new());
        lines.extend(crate::alert::explain(problem).lines().map(str::to_owned));
    }
    lines
}

fn of_task(task: &DiagnosedTask, reason: &str) -> Vec<String> {
    let age = human_duration(time::since(&task.since)).to_lowercase();
    let code = task
        .exit_code
        .map(|code| format!(", exit code {code}"))
        .unwrap_or_default();
    let mut lines = vec![format!(
        "Task {} on {}: {} {age} ago{code}",
        task.name, task.node, task.state
    )];
    if !task.error.is_empty() && task.error != reason {
        lines.push(format!("Error: {}", task.error));
    }
    if !task.health.is_empty() {
        lines.push(format!("Last health check: {}", task.health));
    }
    if !task.log.is_empty() {
        lines.push("Last log lines:".to_owned());
        lines.extend(task.log.iter().map(|line| format!("  {line}")));
    }
    lines
}
