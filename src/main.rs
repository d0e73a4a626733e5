//! The `wsw` binary: the client, `wsw daemon`, and the internal subcommands that the daemon starts
//! (shims, compiler, probe of a runtime, deployment of a source), all in one file.
//!
//! Owns: the choice between them. The internal subcommands are checked first and never reach the
//! client's parser.

mod daemon;

use std::process::ExitCode;

/// The daemon in a session of its own, as `wsw up` starts it.
const BACKGROUND: &str = "daemon-background";

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args_os()
        .skip(1)
        .map(|word| word.to_string_lossy().into_owned())
        .collect();
    match words.first().map(String::as_str) {
        Some("wasm-shim") => {
            set_name(c"wsw-wasm-shim");
            reset_oom_score();
            wsw_runtime::heap::arena_per_thread();
            wsw_wasm_shim::shim_main(words[1..].to_vec())
        }
        Some("wasm-compile") => {
            set_name(c"wsw-compiler");
            reset_oom_score();
            wsw_wasm_shim::compile_main(words[1..].to_vec())
        }
        Some(wsw_net_shim::SUBCOMMAND) => {
            set_name(c"wsw-net-shim");
            wsw_runtime::heap::one_arena();
            wsw_net_shim::main(&words[1..])
        }
        Some(wsw_runtime::runtime_probe::SUBCOMMAND) => {
            set_name(c"wsw-probe");
            wsw_runtime::runtime_probe::main(&words[1..])
        }
        Some(wsw_api::gateway::shim::SUBCOMMAND) => {
            set_name(c"wsw-gateway");
            wsw_gateway::main(&words[1..])
        }
        Some(wsw_runtime::volumes::pause::SUBCOMMAND) => {
            set_name(c"wsw-end-pause");
            wsw_runtime::volumes::pause::main(&words[1..])
        }
        Some(wsw_api::source::SUBCOMMAND) if !wsw_api::worker_only::IS_WORKER_ONLY => {
            set_name(c"wsw-deploy");
            reset_oom_score();
            match wsw_node::confine_deployment(&words[1..]) {
                Ok(()) => wsw_cli::deploy_commit(),
                Err(error) => {
                    eprintln!("wsw deploy cannot be confined: {error}");
                    ExitCode::FAILURE
                }
            }
        }
        Some("daemon") => run_daemon(&words[1..]),
        Some(BACKGROUND) => {
            // Fails only for the leader of a process group, which is detached enough.
            let _ = rustix::process::setsid();
            run_daemon(&words[1..])
        }
        _ => wsw_cli::run(&words),
    }
}

/// Sets the name that `ps`, `top` and `ss` show, of at most 15 bytes. The kernel's choice is the last
/// part of the executed path, which is the number of a descriptor.
fn set_name(name: &std::ffi::CStr) {
    // The process works under any name.
    let _ = rustix::thread::set_name(name);
}

/// Resets the protection from the kernel's out-of-memory killer (`OOMScoreAdjust` of the daemon's
/// unit), which children inherit: it is not meant for the memory of guests.
fn reset_oom_score() {
    let own = "/proc/self/oom_score_adj";
    if std::fs::read_to_string(own).is_ok_and(|score| score.starts_with('-')) {
        // Fails only where `/proc` is read-only; then the score stays.
        let _ = std::fs::write(own, "0");
    }
}

fn run_daemon(words: &[String]) -> ExitCode {
    wsw_runtime::heap::one_arena();
    let args = match wsw_settings::parse(words) {
        Ok(args) => args,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { 125 } else { 0 });
        }
    };
    match daemon::run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("wsw daemon: {error:#}");
            ExitCode::FAILURE
        }
    }
}
