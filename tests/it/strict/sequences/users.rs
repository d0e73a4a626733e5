//! The operator's two users: one has the role `deploy` in the application's stack, the other in a stack beside it.
//!
//! Invariant: neither is ever shown a name of the other's stack.

use crate::harness::Node;
use crate::harness::team::{Member, Requests};

/// The stack's commands, which its user types instead of the operator.
const OWN: [&str; 4] = ["stack rm", "deploy ", "service ", "stack ro"];
const READ: [&str; 17] = [
    "/services?status=true",
    "/tasks",
    "/networks",
    "/secrets",
    "/configs",
    "/volumes",
    "/images/json",
    "/containers/json?all=1",
    "/nodes",
    "/info",
    "/wsw/volumes",
    "/wsw/routes",
    "/wsw/releases",
    "/wsw/problems",
    "/wsw/usage",
    "/wsw/grants",
    "/wsw/swarm/backups",
];

pub struct Users {
    /// Each with the beginning of the names that it must not see.
    all: [(Member, Requests, &'static str); 2],
}

impl Users {
    pub fn create(manager: &Node) -> Self {
        let address = manager.serve_users();
        manager.line("stack grant app --port 8000-8010").ok();
        manager.line("stack grant blog").ok();
        let all =
            [("ana", "app", "blog"), ("eve", "blog", "app_")].map(|(name, stack, foreign)| {
                let member = manager.user(&format!("{name} --role deploy --stack {stack}"));
                let requests = member.requests(&address, true);
                (member, requests, foreign)
            });
        let create =
            "service create -d --name blog_web --replicas 0 --mount src=blog_data,dst=/data lab";
        all[1].0.wsw(create).ok();
        Self { all }
    }

    /// Returns the user who types this command, if it is not an administrator's.
    pub fn typist(&self, line: &str) -> Option<&Member> {
        let is_own = OWN.iter().any(|start| line.starts_with(start));
        is_own.then_some(&self.all[0].0)
    }

    /// Reads everything as both users. A manager that has just started may not answer.
    pub fn check(&self) {
        for (member, requests, foreign) in &self.all {
            let answers = READ
                .iter()
                .filter_map(|it| requests.send("GET", it, "").ok());
            let events = member.wsw("events --since 1h --until 0s").out;
            for text in answers.map(|it| it.body).chain([events]) {
                assert!(!text.contains(foreign), "{foreign} is shown in {text}");
            }
        }
    }
}
