//! Each field of `HostConfig` has dockerd's effect or is refused by name, and invalid settings are
//! refused no later than by dockerd.

use crate::harness::cases::Cases;
use crate::harness::differential::compare;
use crate::harness::{Root, require};

#[test]
fn host_config_has_the_effect_that_it_has_in_dockerd() {
    require!(Root);
    let cases = Cases::read("host_config");
    compare("host_config", &cases.differences(), |engine| {
        let results = cases.run(engine);
        let inspected = engine.api("GET", "/containers/other/json", &[], b"").json();
        for field in inspected["HostConfig"].as_object().unwrap().keys() {
            assert!(
                cases.0.contains(&format!("\"{field}\":")),
                "no case has {field}"
            );
        }
        engine.api("DELETE", "/containers/other?force=1&v=1", &[], b"");
        results
    });
}

#[test]
fn requests_are_validated_as_by_dockerd() {
    require!(Root);
    let cases = Cases::read("validation");
    compare("validation", &cases.differences(), |engine| {
        cases.run(engine)
    });
}
