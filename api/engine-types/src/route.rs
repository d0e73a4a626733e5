//! Routes of the gateway.

use super::whole;

whole! {
    /// Response of `GET /wsw/routes`.
    RouteList {
        routes: Vec<RouteSummary> = "Routes",
        warnings: Vec<String> = "Warnings",
        addresses: Vec<AddressSummary> = "Addresses",
    }
    /// A floating address. The node is empty unless one reports that it has the address.
    AddressSummary { address: String = "Address", node: String = "Node", error: String = "Error" }
    /// One route, or one host of a route that has several.
    RouteSummary {
        name: String = "Name",
        url: String = "URL",
        service: String = "Service",
        port: u64 = "Port",
        weight: u64 = "Weight",
        tasks: u64 = "Tasks",
        asleep: bool = "Asleep",
        error: String = "Error",
        certificate: Option<CertificateSummary> = "Certificate",
    }
    /// Times are in RFC 3339, and empty where there is none.
    CertificateSummary {
        issuer: String = "Issuer",
        not_before: String = "NotBefore",
        not_after: String = "NotAfter",
        renew_at: String = "RenewAt",
        error: String = "Error",
        retry_at: String = "RetryAt",
    }
}
