//! `scripts/junit.awk` gives one line for each failed or flaky test, with its message.

use std::io::Write;
use std::process::{Command, Stdio};

const REPORT: &str = r#"<testsuite name="wsw::it" tests="4">
    <testcase name="a::passes" classname="wsw::it" time="1.2"/>
    <testcase name="a::fails" classname="wsw::it" time="30.6">
        <failure message="thread &apos;a::fails&apos; (7) panicked at a.rs:1:5" type="test failure">thread
waited for &quot;x&quot; &amp; y;
  last seen: &lt;none&gt;
stack backtrace:
   0: it::a::fails</failure>
        <rerunFailure message="thread &apos;a::fails&apos; (8) panicked at a.rs:2:5" type="test failure">thread
another message</rerunFailure>
    </testcase>
    <testcase name="a::wavers" classname="wsw::it" time="2">
        <flakyFailure message="thread &apos;a::wavers&apos; (9) panicked at a.rs:3:5" type="test failure">thread
too early
            <system-out>output</system-out>
        </flakyFailure>
    </testcase>
    <testcase name="a::hangs" classname="wsw::it" time="180.0">
        <failure type="test timeout"/>
        <system-out>output</system-out>
    </testcase>
</testsuite>
"#;

#[test]
fn names_test_message_and_command() {
    let mut awk = Command::new("awk");
    awk.args(["-v", "settings=SEED=7 ", "-f", "scripts/junit.awk"]);
    awk.current_dir(crate::root());
    let mut awk = awk
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    awk.stdin
        .take()
        .unwrap()
        .write_all(REPORT.as_bytes())
        .unwrap();
    let output = String::from_utf8(awk.wait_with_output().unwrap().stdout).unwrap();
    assert_eq!(
        output.lines().collect::<Vec<_>>(),
        [
            "TIME     1 s  wsw::it a::passes",
            "TIME    31 s  wsw::it a::fails",
            "FAILED a::fails: a.rs:1:5 waited for \"x\" & y; last seen: <none>; repeat: SEED=7 make test TEST=a::fails",
            "TIME     2 s  wsw::it a::wavers",
            "FLAKY a::wavers: a.rs:3:5 too early; repeat: SEED=7 make test TEST=a::wavers",
            "TIME   180 s  wsw::it a::hangs",
            "FAILED a::hangs: test timeout; repeat: SEED=7 make test TEST=a::hangs",
        ]
    );
}
