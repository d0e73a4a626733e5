//! Problems of the swarm, and the reasons why a service does not run.

use super::whole;

whole! {
    /// Response of `GET /wsw/services/{id}/why`. Without a problem, `Problem` is empty.
    Diagnosis {
        service: String = "Service",
        summary: String = "Summary",
        problem: String = "Problem",
        reason: String = "Reason",
        advice: String = "Advice",
        nodes: Vec<RefusingNodes> = "Nodes",
        task: Option<DiagnosedTask> = "Task",
        warnings: Vec<String> = "Warnings",
        further: Vec<ListedProblem> = "Further",
    }
    /// Response of `GET /wsw/problems`. `More` counts the problems that are left out. `Ending` has alerts
    /// whose problems are gone, and `Advice` what would make the swarm safer.
    ProblemList {
        problems: Vec<ListedProblem> = "Problems",
        more: u64 = "More",
        ending: Vec<ListedProblem> = "Ending",
        receivers: Vec<String> = "Receivers",
        mutes: Vec<Mute> = "Mutes",
        advice: Vec<String> = "Advice",
    }
    /// `Key` is the id of a node, and else the name. `Since` is empty until it is an alert. `Messages` says
    /// who was told, or why nobody was.
    ListedProblem {
        object: String = "Object",
        key: String = "Key",
        name: String = "Name",
        kind: String = "Kind",
        is_mild: bool = "Mild",
        summary: String = "Summary",
        reason: String = "Reason",
        advice: String = "Advice",
        fix: String = "Fix",
        services: Vec<String> = "Services",
        since: String = "Since",
        messages: String = "Messages",
    }
    /// One without a name is for all alerts.
    Mute { name: String = "Name", until: String = "Until" }
    /// Nodes that take no task for one reason. `Names` may have fewer than `Count`.
    RefusingNodes { reason: String = "Reason", names: Vec<String> = "Names", count: u64 = "Count" }
    /// The task that shows the problem. `Health` is the result of its last health check.
    DiagnosedTask {
        id: String = "ID",
        name: String = "Name",
        node: String = "Node",
        state: String = "State",
        since: String = "Since",
        error: String = "Error",
        exit_code: Option<u64> = "ExitCode",
        health: String = "Health",
        log: Vec<String> = "Log",
    }
}
