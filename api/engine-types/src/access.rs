//! Users, grants, logins and the audit log.

use super::{Map, model, whole};

model! {
    /// Body of `POST /wsw/access`; what is missing stays. The port 0 and the driver `none` switch off.
    AccessUpdate {
        port: u64 = "Port", hosts: Vec<String> = "Hosts",
        audit_driver: String = "AuditDriver", audit_options: Map = "AuditOptions",
    }
    /// Body of the requests that create, update and renew a user.
    UserRequest {
        name: String = "Name", role: String = "Role", stacks: Vec<String> = "Stacks",
        lifetime: u64 = "Lifetime", certificate_request: String = "CertificateRequest",
        issuer: String = "Issuer", issuer_ca: String = "IssuerCA", client_id: String = "ClientID",
        claims: Map = "Claims",
    }
    /// Body of `POST /wsw/stacks/{name}/grants`. A grant is a flag without its dashes, `=` and its value.
    GrantChange { add: Vec<String> = "Add", remove: Vec<String> = "Remove" }
    /// Body of `POST /wsw/login`.
    LoginRequest { token: String = "Token", user: String = "User", certificate_request: String = "CertificateRequest" }
}

whole! {
    /// Element of the response of `GET /wsw/users`, and the response of `GET /wsw/user`.
    UserSummary {
        name: String = "Name", role: String = "Role", stacks: Vec<String> = "Stacks",
        created_at: String = "CreatedAt", expires_at: String = "ExpiresAt",
        issuer: String = "Issuer", audience: String = "Audience", claims: Map = "Claims",
    }
    /// What a client needs for a context. A new user that logs in has no certificate.
    Credentials {
        user: String = "User", host: String = "Host", authority: String = "Authority",
        certificate: String = "Certificate", expires_at: String = "ExpiresAt", audience: String = "Audience",
    }
    /// Response of `GET /wsw/stacks/{name}/grants`, and element of that of `GET /wsw/grants`.
    StackGrants {
        stack: String = "Stack", grants: Vec<String> = "Grants", missing: Vec<String> = "Missing",
    }
    /// Response of `GET /wsw/login`.
    LoginOptions { authority: String = "Authority", audience: String = "Audience", clients: Vec<LoginClient> = "Clients" }
    /// A client for the device flow, with the names of the claims that its users need.
    LoginClient {
        issuer: String = "Issuer", issuer_ca: String = "IssuerCA", client_id: String = "ClientID",
        claims: Vec<String> = "Claims",
    }
    /// One line of the audit log. The line before an action and the one with its outcome have the same id.
    AuditRecord {
        time: String = "time", id: String = "id", node: String = "node", user: String = "user",
        #[serde(skip_serializing_if = "String::is_empty")]
        subject: String = "subject",
        address: String = "address", action: String = "action", object: String = "object",
        stack: String = "stack", outcome: String = "outcome",
        #[serde(skip_serializing_if = "String::is_empty")]
        reason: String = "reason",
    }
}

impl AuditRecord {
    /// Outcome of the line that is written before an action.
    pub const STARTED: &str = "started";
}
