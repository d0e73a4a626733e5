//! Reasons why a service does not run.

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
    }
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
