//! Guests in text format, each for a single purpose.

pub const NOTHING: &str = r#"(module (memory (export "memory") 1) (func (export "_start")))"#;
pub const TRAP: &str =
    r#"(module (memory (export "memory") 1) (func (export "_start") unreachable))"#;
pub const SPIN: &str =
    r#"(module (memory (export "memory") 1) (func (export "_start") (loop br 0)))"#;

/// Recurses endlessly.
pub const RECURSE: &str = r#"(module (memory (export "memory") 1)
  (func $down (param i32) (result i32) (i32.add (call $down (i32.add (local.get 0) (i32.const 1))) (i32.const 1)))
  (func (export "_start") (drop (call $down (i32.const 0)))))"#;

/// Grows its memory by 64 KiB at a time, endlessly.
pub const HOG: &str = r#"(module (memory (export "memory") 1) (func (export "_start") (loop (drop (memory.grow (i32.const 1))) (br 0))))"#;

/// Grows its table by 1,000 entries at a time, endlessly.
pub const TABLES: &str = r#"(module (memory (export "memory") 1) (table 1 funcref)
  (func (export "_start") (loop (drop (table.grow (ref.null func) (i32.const 1000))) (br 0))))"#;

/// Exits with code 3.
pub const EXIT_3: &str = r#"(module (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
  (memory (export "memory") 1) (func (export "_start") (call $exit (i32.const 3))))"#;

/// Writes its arguments to stdout and its environment to stderr, as NUL-separated bytes.
pub const ECHO: &str = r#"(module
  (import "wasi_snapshot_preview1" "args_sizes_get" (func $args_sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "args_get" (func $args (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_sizes_get" (func $env_sizes (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "environ_get" (func $env (param i32 i32) (result i32)))
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func $print (param $fd i32)
    (i32.store (i32.const 8) (i32.const 1024))
    (i32.store (i32.const 12) (i32.load (i32.const 4)))
    (drop (call $write (local.get $fd) (i32.const 8) (i32.const 1) (i32.const 0))))
  (func (export "_start")
    (drop (call $args_sizes (i32.const 0) (i32.const 4)))
    (drop (call $args (i32.const 16) (i32.const 1024)))
    (call $print (i32.const 1))
    (drop (call $env_sizes (i32.const 0) (i32.const 4)))
    (drop (call $env (i32.const 16) (i32.const 1024)))
    (call $print (i32.const 2))))"#;

/// Writes "x\n" endlessly, as fast as possible.
pub const CHATTER: &str = r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1) (data (i32.const 1024) "x\n")
  (func (export "_start")
    (i32.store (i32.const 8) (i32.const 1024))
    (i32.store (i32.const 12) (i32.const 2))
    (loop (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 0))) (br 0))))"#;

/// Number of lines that [`FLOOD`] writes.
pub const FLOOD_LINES: u64 = 65_536 / 64 * 1_000;
/// Writes 64 MB in lines of 64 bytes, 64 KiB at a time.
pub const FLOOD: &str = r#"(module
  (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 2)
  (func (export "_start") (local $n i32)
    (memory.fill (i32.const 65536) (i32.const 121) (i32.const 65536))
    (loop $lines
      (i32.store8 (i32.add (i32.const 65599) (local.get $n)) (i32.const 10))
      (br_if $lines (i32.lt_u (local.tee $n (i32.add (local.get $n) (i32.const 64))) (i32.const 65536))))
    (local.set $n (i32.const 1000))
    (loop $pieces
      (i32.store (i32.const 8) (i32.const 65536))
      (i32.store (i32.const 12) (i32.const 65536))
      (loop $rest
        (drop (call $write (i32.const 1) (i32.const 8) (i32.const 1) (i32.const 0)))
        (i32.store (i32.const 8) (i32.add (i32.load (i32.const 8)) (i32.load (i32.const 0))))
        (i32.store (i32.const 12) (i32.sub (i32.load (i32.const 12)) (i32.load (i32.const 0))))
        (br_if $rest (i32.load (i32.const 12))))
      (br_if $pieces (local.tee $n (i32.sub (local.get $n) (i32.const 1)))))))"#;

/// Sleeps for a day (`poll_oneoff` with one clock).
pub const SLEEP: &str = r#"(module
  (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1)
  (func (export "_start")
    (i32.store (i32.const 16) (i32.const 1))
    (i64.store (i32.const 24) (i64.const 861500000000000))
    (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))"#;

/// Creates a component whose `run` returns ok (0) or err (1).
pub fn command(answer: u8) -> String {
    format!(
        r#"(component
          (core module $m (func (export "run") (result i32) (i32.const {answer})))
          (core instance $i (instantiate $m))
          (func $run (result (result)) (canon lift (core func $i "run")))
          (instance $run-instance (export "run" (func $run)))
          (export "wasi:cli/run@0.2.0" (instance $run-instance)))"#
    )
}

/// HTTP server whose behaviour depends on the first letter of the path: `/t` traps, `/s` spins,
/// `/w` computes for a while and responds, `/h` allocates memory endlessly, `/n` returns without a
/// response, `/b` traps after it has begun a body. Any other path gets status 200 without a body.
pub const SERVER: &str = r#"(component
  (import "wasi:http/types@0.2.0" (instance $types
    (export "fields" (type $fields (sub resource)))
    (export "incoming-request" (type $request (sub resource)))
    (export "outgoing-response" (type $response (sub resource)))
    (export "response-outparam" (type $outparam (sub resource)))
    (export "outgoing-body" (type $body (sub resource)))
    (type $dns (record (field "rcode" (option string)) (field "info-code" (option u16))))
    (export "DNS-error-payload" (type $dns-error (eq $dns)))
    (type $tls (record (field "alert-id" (option u8)) (field "alert-message" (option string))))
    (export "TLS-alert-received-payload" (type $tls-alert (eq $tls)))
    (type $field (record (field "field-name" (option string)) (field "field-size" (option u32))))
    (export "field-size-payload" (type $field-size (eq $field)))
    (type $error (variant
      (case "DNS-timeout") (case "DNS-error" $dns-error) (case "destination-not-found") (case "destination-unavailable")
      (case "destination-IP-prohibited") (case "destination-IP-unroutable") (case "connection-refused") (case "connection-terminated")
      (case "connection-timeout") (case "connection-read-timeout") (case "connection-write-timeout") (case "connection-limit-reached")
      (case "TLS-protocol-error") (case "TLS-certificate-error") (case "TLS-alert-received" $tls-alert) (case "HTTP-request-denied")
      (case "HTTP-request-length-required") (case "HTTP-request-body-size" (option u64)) (case "HTTP-request-method-invalid")
      (case "HTTP-request-URI-invalid") (case "HTTP-request-URI-too-long") (case "HTTP-request-header-section-size" (option u32))
      (case "HTTP-request-header-size" (option $field-size)) (case "HTTP-request-trailer-section-size" (option u32))
      (case "HTTP-request-trailer-size" $field-size) (case "HTTP-response-incomplete") (case "HTTP-response-header-section-size" (option u32))
      (case "HTTP-response-header-size" $field-size) (case "HTTP-response-body-size" (option u64))
      (case "HTTP-response-trailer-section-size" (option u32)) (case "HTTP-response-trailer-size" $field-size)
      (case "HTTP-response-transfer-coding" (option string)) (case "HTTP-response-content-coding" (option string))
      (case "HTTP-response-timeout") (case "HTTP-upgrade-failed") (case "HTTP-protocol-error") (case "loop-detected")
      (case "configuration-error") (case "internal-error" (option string))))
    (export "error-code" (type $error-code (eq $error)))
    (export "[constructor]fields" (func (result (own $fields))))
    (export "[constructor]outgoing-response" (func (param "headers" (own $fields)) (result (own $response))))
    (export "[method]outgoing-response.body" (func (param "self" (borrow $response)) (result (result (own $body)))))
    (export "[method]incoming-request.path-with-query" (func (param "self" (borrow $request)) (result (option string))))
    (export "[static]response-outparam.set"
      (func (param "param" (own $outparam)) (param "response" (result (own $response) (error $error-code)))))))
  (alias export $types "incoming-request" (type $request))
  (alias export $types "response-outparam" (type $outparam))
  (core module $memory
    (memory (export "memory") 1)
    (global $next (mut i32) (i32.const 1024))
    (func (export "realloc") (param i32 i32 i32 i32) (result i32)
      (local.set 0 (i32.and (i32.add (global.get $next) (i32.const 7)) (i32.const -8)))
      (global.set $next (i32.add (local.get 0) (local.get 3)))
      (local.get 0)))
  (core instance $m (instantiate $memory))
  (core func $fields (canon lower (func $types "[constructor]fields")))
  (core func $response (canon lower (func $types "[constructor]outgoing-response")))
  (core func $body (canon lower (func $types "[method]outgoing-response.body") (memory (core memory $m "memory"))))
  (core func $path (canon lower (func $types "[method]incoming-request.path-with-query") (memory (core memory $m "memory")) (realloc (core func $m "realloc"))))
  (core func $set (canon lower (func $types "[static]response-outparam.set") (memory (core memory $m "memory")) (realloc (core func $m "realloc"))))
  (core module $server
    (import "m" "memory" (memory 1))
    (import "t" "fields" (func $fields (result i32)))
    (import "t" "response" (func $response (param i32) (result i32)))
    (import "t" "body" (func $body (param i32 i32)))
    (import "t" "path" (func $path (param i32 i32)))
    (import "t" "set" (func $set (param i32 i32 i32 i32 i64 i32 i32 i32 i32)))
    (func (export "handle") (param $request i32) (param $out i32) (local $letter i32) (local $work i32) (local $response i32)
      (call $path (local.get $request) (i32.const 0))
      (if (i32.gt_u (i32.load (i32.const 8)) (i32.const 1))
        (then (local.set $letter (i32.load8_u offset=1 (i32.load (i32.const 4))))))
      (if (i32.eq (local.get $letter) (i32.const 116)) (then unreachable))
      (if (i32.eq (local.get $letter) (i32.const 115)) (then (loop br 0)))
      (if (i32.eq (local.get $letter) (i32.const 104)) (then (loop (drop (memory.grow (i32.const 1))) (br 0))))
      (if (i32.eq (local.get $letter) (i32.const 110)) (then return))
      (if (i32.eq (local.get $letter) (i32.const 119)) (then
        (local.set $work (i32.const 1500000000))
        (loop (br_if 0 (local.tee $work (i32.sub (local.get $work) (i32.const 1)))))))
      (local.set $response (call $response (call $fields)))
      (if (i32.eq (local.get $letter) (i32.const 98)) (then (call $body (local.get $response) (i32.const 16))))
      (call $set (local.get $out) (i32.const 0) (local.get $response)
        (i32.const 0) (i64.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0))
      (if (i32.eq (local.get $letter) (i32.const 98)) (then unreachable))))
  (core instance $i (instantiate $server
    (with "m" (instance $m))
    (with "t" (instance (export "fields" (func $fields)) (export "response" (func $response)) (export "body" (func $body)) (export "path" (func $path)) (export "set" (func $set))))))
  (func $handle (param "request" (own $request)) (param "response-out" (own $outparam)) (canon lift (core func $i "handle")))
  (instance $handler (export "handle" (func $handle)))
  (export "wasi:http/incoming-handler@0.2.0" (instance $handler)))"#;

/// Creates a component that connects to this address and succeeds if the connection is made and has
/// the address as its remote end.
pub fn connect(address: [u8; 4], port: u16) -> String {
    let address = address.map(|byte| format!("(i32.const {byte})")).join(" ");
    CONNECT
        .replace("ADDRESS", &address)
        .replace("PORT", &port.to_string())
}

const CONNECT: &str = r#"(component
  (import "wasi:io/streams@0.2.0" (instance $streams
    (export "input-stream" (type (sub resource)))
    (export "output-stream" (type (sub resource)))))
  (alias export $streams "input-stream" (type $input))
  (alias export $streams "output-stream" (type $output))
  (import "wasi:sockets/network@0.2.0" (instance $net
    (export "network" (type (sub resource)))
    (type $code (enum "unknown" "access-denied" "not-supported" "invalid-argument" "out-of-memory" "timeout" "concurrency-conflict"
      "not-in-progress" "would-block" "invalid-state" "new-socket-limit" "address-not-bindable" "address-in-use" "remote-unreachable"
      "connection-refused" "connection-reset" "connection-aborted" "datagram-too-large" "name-unresolvable"
      "temporary-resolver-failure" "permanent-resolver-failure"))
    (export "error-code" (type (eq $code)))
    (type $family (enum "ipv4" "ipv6"))
    (export "ip-address-family" (type (eq $family)))
    (type $four (tuple u8 u8 u8 u8))
    (export "ipv4-address" (type $ipv4 (eq $four)))
    (type $six (tuple u16 u16 u16 u16 u16 u16 u16 u16))
    (export "ipv6-address" (type $ipv6 (eq $six)))
    (type $four-socket (record (field "port" u16) (field "address" $ipv4)))
    (export "ipv4-socket-address" (type $ipv4-socket (eq $four-socket)))
    (type $six-socket (record (field "port" u16) (field "flow-info" u32) (field "address" $ipv6) (field "scope-id" u32)))
    (export "ipv6-socket-address" (type $ipv6-socket (eq $six-socket)))
    (type $socket-address (variant (case "ipv4" $ipv4-socket) (case "ipv6" $ipv6-socket)))
    (export "ip-socket-address" (type (eq $socket-address)))))
  (alias export $net "network" (type $network))
  (alias export $net "error-code" (type $error-code))
  (alias export $net "ip-address-family" (type $ip-family))
  (alias export $net "ip-socket-address" (type $address))
  (import "wasi:sockets/instance-network@0.2.0" (instance $instance-network
    (alias outer 1 $network (type $n))
    (export "network" (type $own (eq $n)))
    (export "instance-network" (func (result (own $own))))))
  (import "wasi:sockets/tcp@0.2.0" (instance $tcp
    (alias outer 1 $network (type $n)) (export "network" (type $network (eq $n)))
    (alias outer 1 $error-code (type $e)) (export "error-code" (type $error (eq $e)))
    (alias outer 1 $address (type $a)) (export "ip-socket-address" (type $address (eq $a)))
    (alias outer 1 $input (type $i)) (export "input-stream" (type $input (eq $i)))
    (alias outer 1 $output (type $o)) (export "output-stream" (type $output (eq $o)))
    (export "tcp-socket" (type $socket (sub resource)))
    (export "[method]tcp-socket.start-connect"
      (func (param "self" (borrow $socket)) (param "network" (borrow $network)) (param "remote-address" $address) (result (result (error $error)))))
    (export "[method]tcp-socket.finish-connect"
      (func (param "self" (borrow $socket)) (result (result (tuple (own $input) (own $output)) (error $error)))))
    (export "[method]tcp-socket.remote-address" (func (param "self" (borrow $socket)) (result (result $address (error $error)))))))
  (alias export $tcp "tcp-socket" (type $socket))
  (import "wasi:sockets/tcp-create-socket@0.2.0" (instance $create
    (alias outer 1 $error-code (type $e)) (export "error-code" (type $error (eq $e)))
    (alias outer 1 $ip-family (type $f)) (export "ip-address-family" (type $family (eq $f)))
    (alias outer 1 $socket (type $s)) (export "tcp-socket" (type $socket (eq $s)))
    (export "create-tcp-socket" (func (param "address-family" $family) (result (result (own $socket) (error $error)))))))
  (core module $memory (memory (export "memory") 1))
  (core instance $m (instantiate $memory))
  (core func $network (canon lower (func $instance-network "instance-network")))
  (core func $create-socket (canon lower (func $create "create-tcp-socket") (memory (core memory $m "memory"))))
  (core func $start (canon lower (func $tcp "[method]tcp-socket.start-connect") (memory (core memory $m "memory"))))
  (core func $finish (canon lower (func $tcp "[method]tcp-socket.finish-connect") (memory (core memory $m "memory"))))
  (core func $remote (canon lower (func $tcp "[method]tcp-socket.remote-address") (memory (core memory $m "memory"))))
  (core module $client
    (import "m" "memory" (memory 1))
    (import "t" "network" (func $network (result i32)))
    (import "t" "create" (func $create (param i32 i32)))
    (import "t" "start" (func $start (param i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32 i32)))
    (import "t" "finish" (func $finish (param i32 i32)))
    (import "t" "remote" (func $remote (param i32 i32)))
    (func (export "run") (result i32) (local $socket i32)
      (call $create (i32.const 0) (i32.const 0))
      (if (i32.load8_u (i32.const 0)) (then (return (i32.const 1))))
      (local.set $socket (i32.load (i32.const 4)))
      (call $start (local.get $socket) (call $network)
        (i32.const 0) (i32.const PORT) ADDRESS
        (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 16))
      (if (i32.load8_u (i32.const 16)) (then (return (i32.const 1))))
      ;; Error 8 is would-block.
      (loop $again
        (call $finish (local.get $socket) (i32.const 32))
        (br_if $again (i32.and (i32.load8_u (i32.const 32)) (i32.eq (i32.load8_u (i32.const 36)) (i32.const 8)))))
      (if (i32.load8_u (i32.const 32)) (then (return (i32.const 1))))
      (call $remote (local.get $socket) (i32.const 64))
      (i32.or (i32.load8_u (i32.const 64)) (i32.ne (i32.load16_u (i32.const 72)) (i32.const PORT)))))
  (core instance $i (instantiate $client
    (with "m" (instance $m))
    (with "t" (instance (export "network" (func $network)) (export "create" (func $create-socket)) (export "start" (func $start))
      (export "finish" (func $finish)) (export "remote" (func $remote))))))
  (func $run (result (result)) (canon lift (core func $i "run")))
  (instance $run-instance (export "run" (func $run)))
  (export "wasi:cli/run@0.2.0" (instance $run-instance)))"#;
