//! Files for systemd in `dist/`: the manual names existing units, and systemd accepts all of them.
//!
//! Never starts a unit or asks the machine's service manager.

use crate::harness::{Home, Prerequisite, WSW, require, run};
use std::process::Command;
use wsw_tidy::pages::{code, commands, pages, quoted};
use wsw_tidy::{none, root};

#[test]
fn systemctl_commands_name_existing_units() {
    let (mut checked, mut offences) = (0, Vec::new());
    for (name, text) in pages() {
        let typed = code(&text).into_iter().flat_map(commands);
        for command in typed.chain(quoted(&text)) {
            let Some(words) = command.strip_prefix("systemctl ") else {
                continue;
            };
            let words = words.split_whitespace().skip(1);
            for unit in words.filter(|word| !word.starts_with('-')) {
                // A name without a type is that of a service.
                let kind = if unit.contains('.') { "" } else { ".service" };
                checked += 1;
                if !root().join("dist").join(format!("{unit}{kind}")).is_file() {
                    offences.push(format!("{name}: {command}"));
                }
            }
        }
    }
    assert!(checked > 8, "only {checked} units were found");
    none("units that are not in dist/", &offences);
}

#[test]
fn systemd_accepts_units_and_users() {
    require!(
        Prerequisite::Program("systemd-analyze"),
        Prerequisite::Program("systemd-sysusers"),
    );
    let home = Home::new();
    let mut verify = Command::new("systemd-analyze");
    verify.args(["verify", "--man=no"]);
    for name in ["wsw.service", "wsw.socket", "wsw-docker.socket"] {
        let unit =
            std::fs::read_to_string(root().join("dist").join(name)).expect("the unit exists");
        // systemd refuses a unit whose binary is not installed.
        let unit = unit.replace("/usr/bin/wsw", *WSW);
        let file = home.path().join(name);
        std::fs::write(&file, unit).expect("the directory is writable");
        verify.arg(file);
    }
    let verified = run(&mut verify);
    // Unknown settings are warnings that begin with the unit's path.
    assert!(
        verified.code == 0 && !verified.err.contains("wsw"),
        "{verified}"
    );
    let mut users = Command::new("systemd-sysusers");
    run(users
        .arg("--dry-run")
        .arg(root().join("dist").join("wsw.sysusers")))
    .ok();
}
