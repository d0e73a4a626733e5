//! `swarm ca`: prints or rotates the root certificate.

use serde_json::json;
use sha2::Digest;
use wsw_engine_types::{
    node::{Node, TlsInfo},
    swarm::Swarm,
};

use super::{external_ca, flags, update};
use crate::{
    Session,
    args::Matches,
    errors::Error,
    json::Editable,
    output,
    service::progress::{Display, Line},
};

/// Polling interval during a rotation.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let swarm: Swarm = session.client.get("/swarm", &[]).await?;
    if !matches.on("rotate") {
        for flag in ["ca-cert", "ca-key", "cert-expiry", "external-ca"] {
            if matches.changed(flag) {
                return Err(Error::Plain(format!(
                    "`--{flag}` flag requires the `--rotate` flag to update the CA"
                )));
            }
        }
        return show_root(&swarm);
    }
    let (cert, key, external) = (
        matches.text("ca-cert"),
        matches.text("ca-key"),
        matches.changed("external-ca"),
    );
    if external && cert.is_none() {
        return Err(Error::plain(
            "rotating to an external CA requires the `--ca-cert` flag to specify the external CA's cert - to add an external CA with the current root CA \
             certificate, use the `update` command instead",
        ));
    }
    if cert.is_some() && !external && key.is_none() {
        return Err(Error::plain(
            "the --ca-cert flag requires that a --ca-key flag and/or --external-ca flag be provided as well",
        ));
    }
    let read = |path: Option<&str>| {
        path.map_or(Ok(String::new()), external_ca::pem)
            .map_err(Error::Plain)
    };
    let (cert, key) = (read(cert)?, read(key)?);
    let change = |swarm: &mut Editable<Swarm>| {
        let spec = &mut swarm.spec;
        flags::change_ca(spec, &matches, Some(&cert))?;
        if cert.is_empty() && key.is_empty() {
            spec["CAConfig"]["ForceRotate"] = json!(swarm.current.spec().ca().force_rotate() + 1);
        } else {
            spec["CAConfig"]["SigningCACert"] = json!(cert);
            spec["CAConfig"]["SigningCAKey"] = json!(key);
        }
        Ok(())
    };
    update::rewrite(&session, update::Rotate::default(), change).await?;
    if matches.on("detach") {
        return Ok(());
    }
    show_root(&converged(&session, matches.on("quiet")).await?)
}

fn show_root(swarm: &Swarm) -> Result<(), Error> {
    match swarm.tls().trust_root().trim() {
        "" => Err(Error::plain("No CA information available")),
        root => output::line(root),
    }
}

/// Waits until every node has a certificate of the new root and trusts it.
async fn converged(session: &Session, quiet: bool) -> Result<Swarm, Error> {
    let mut display = Display::new(quiet);
    let mut done = false;
    loop {
        let swarm = session.client.get("/swarm", &[]).await?;
        if done {
            return Ok(swarm);
        }
        let nodes: Vec<Node> = session.client.get("/nodes", &[]).await?;
        for line in lines(&swarm, &nodes, &mut done) {
            display.show(line)?;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Builds the progress lines of a rotation.
fn lines(swarm: &Swarm, nodes: &[Node], done: &mut bool) -> [Line; 3] {
    let wanted = swarm.tls();
    let counted = |right: &dyn Fn(&TlsInfo) -> bool| {
        nodes
            .iter()
            .filter(|node| right(node.description().tls()))
            .count() as u64
    };
    let issued = counted(&|own| {
        own.issuer_public_key == wanted.issuer_public_key
            && own.issuer_subject == wanted.issuer_subject
    });
    let trusting = counted(&|own| own.trust_root() == wanted.trust_root());
    let total = nodes.len() as u64;
    // Until then, the nodes trust the old root.
    let follows = issued == total && !swarm.root_rotation();
    *done = follows && trusting == total;
    let digest = sha2::Sha256::digest(wanted.trust_root());
    let hex: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
    let line = |name: &str, action: &str, done: u64| Line {
        name: name.into(),
        action: action.into(),
        done: (done, total),
        units: "nodes",
    };
    [
        Line::action("desired root digest", format!("sha256:{hex}")),
        line("  rotated TLS certificates", "", issued),
        line(
            "  rotated CA certificates",
            " ",
            if follows { trusting } else { 0 },
        ),
    ]
}
