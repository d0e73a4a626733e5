//! Secrets and configs (`swarm.Secret`, `swarm.Config`).
//!
//! Both have the same JSON, except that a config has no driver. The server reads and writes both
//! with the types of secrets; docker's client prints a config by [`Config`].

use super::{
    Driver, Map, Version, answers, model,
    schema::{Bytes, Time},
};

model! {
    /// A secret or config as its user described it; the data is base64.
    SecretSpec as "swarm.SecretSpec" {
        name: String = "Name",
        labels: Map = "Labels" [always],
        data: String = "Data" as Bytes,
        driver: Driver = "Driver",
        templating: Driver = "Templating",
    }
    /// A config as its user described it.
    ConfigSpec as "swarm.ConfigSpec" {
        name: String = "Name",
        labels: Map = "Labels" [always],
        data: String = "Data" as Bytes,
        templating: Driver = "Templating",
    }
}
answers! {
    /// A secret or config.
    Secret as "swarm.Secret" {
        id: String = "ID" [always],
        version: Version = "Version" [always],
        created_at: String = "CreatedAt" [always] as Time,
        updated_at: String = "UpdatedAt" [always] as Time,
        spec: SecretSpec = "Spec" [always],
    }
    /// A config.
    Config as "swarm.Config" {
        id: String = "ID" [always],
        version: Version = "Version" [always],
        created_at: String = "CreatedAt" [always] as Time,
        updated_at: String = "UpdatedAt" [always] as Time,
        spec: ConfigSpec = "Spec" [always],
    }
}
