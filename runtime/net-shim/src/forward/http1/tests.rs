//! Tests of the parser with whole messages, in pieces of several sizes, and with random and
//! corrupted ones.

use super::*;
use wsw_test_support::corrupt::{Input, Mutator, cases};

/// Random connections in a plain `cargo test`, which take less than a second.
const FEW: usize = 3_000;
const GET: &[u8] = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n";
const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// Requests and their responses.
const EXCHANGES: [(&[u8], &[u8]); 10] = [
    (GET, OK),
    (GET, b"HTTP/1.1 204 No Content\r\n\r\n"),
    (GET, b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n"),
    (
        b"HEAD / HTTP/1.1\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n",
    ),
    (
        b"POST / HTTP/1.1\r\ncontent-length: 3\r\n\r\nabc",
        b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n",
    ),
    (
        b"PUT / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
        OK,
    ),
    (
        GET,
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: Chunked\r\n\r\n3;a=b\r\na\r\n\r\n1f\r\n0123456789012345678901234567890\r\n0\r\nX: y\r\n\r\n",
    ),
    (
        b"GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
        b"HTTP/1.0 200 OK\r\nConnection: keep-alive\r\nContent-Length: 1\r\n\r\n.",
    ),
    (GET, b"HTTP/1.1 200\r\ncontent-length: 000001\r\n\r\n."),
    (
        GET,
        b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\nconnection: Keep-Alive\r\nContent-Length: 1\r\n\r\n.",
    ),
];

/// Follows a request and its response in pieces of `size` bytes. The connection must be idle
/// afterwards, and at no time before.
fn exchange(messages: &mut Messages, request: &[u8], response: &[u8], size: usize) {
    for piece in request.chunks(size) {
        messages.follow_client(piece);
        assert!(!messages.is_idle() && !messages.is_opaque());
    }
    let mut left = response.len();
    for piece in response.chunks(size) {
        messages.follow_server(piece);
        left -= piece.len();
        assert_eq!(messages.is_idle(), left == 0, "{left} bytes are missing");
    }
}

#[test]
fn finds_the_end_of_each_message() {
    for size in [1, 2, 7, 4096] {
        let mut messages = Messages::default();
        for (request, response) in EXCHANGES {
            exchange(&mut messages, request, response, size);
            // An empty line between two messages begins none.
            messages.follow_client(b"\r\n");
            assert!(messages.is_idle());
        }
    }
}

#[test]
fn pipelined_requests_are_answered_in_order() {
    let mut messages = Messages::default();
    messages.follow_client(&[GET, b"HEAD / HTTP/1.1\r\n\r\n", GET].concat());
    let head_only = b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n";
    messages.follow_server(&[OK, head_only].concat());
    assert!(!messages.is_idle());
    messages.follow_server(OK);
    assert!(messages.is_idle());
}

#[test]
fn gives_up_on_anything_uncertain() {
    let requests: [&[u8]; 11] = [
        b"\x16\x03\x01\x02\x00",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
        b"*1\r\n$4\r\nPING\r\n",
        b"CONNECT a:443 HTTP/1.1\r\n\r\n",
        b"POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n",
        b"POST / HTTP/1.1\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
        b"POST / HTTP/1.1\r\nContent-Length: +1\r\n\r\n",
        b"POST / HTTP/1.1\r\nTransfer-Encoding: gzip\r\n\r\n",
        b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n\r\n",
        b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n",
        b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\n",
    ];
    for request in requests {
        let mut messages = Messages::default();
        messages.follow_client(request);
        assert!(messages.is_opaque(), "{}", request.escape_ascii());
    }
    let responses: [&[u8]; 3] = [
        b"HTTP/1.1 101 Switching Protocols\r\n\r\n",
        b"220 ready\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: x\r\n\r\n",
    ];
    for response in responses {
        let mut messages = Messages::default();
        messages.follow_client(GET);
        messages.follow_server(response);
        assert!(messages.is_opaque(), "{}", response.escape_ascii());
    }
    let mut greeted = Messages::default();
    greeted.follow_server(b"220 ready\r\n");
    assert!(greeted.is_opaque(), "the server speaks first");
}

#[test]
fn keeps_a_limited_number_of_bytes() {
    let mut messages = Messages::default();
    messages.follow_client(b"GET / HTTP/1.1\r\n");
    for _ in 0..MAX_HEAD {
        messages.follow_client(b"a: b\r\n");
        assert!(messages.requests.partial.len() < MAX_HEAD);
    }
    assert!(messages.is_opaque());
    let mut messages = Messages::default();
    messages.follow_client(&GET.repeat(MAX_UNANSWERED));
    assert!(!messages.is_opaque());
    messages.follow_client(GET);
    assert!(messages.is_opaque());
}

#[test]
fn announces_the_close_in_the_last_response() {
    let kept_alive = b"HTTP/1.1 200 OK\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\nok";
    let closing = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nConnection: close\r\n\r\nok";
    for size in [1, 5, 4096] {
        let mut messages = Messages::default();
        messages.follow_client(&GET.repeat(2));
        // Only the second response is the last one.
        let both = [OK, b"HTTP/1.1 103 Early Hints\r\n\r\n", kept_alive].concat();
        let mut passed = Vec::new();
        for piece in both.chunks(size) {
            assert!(!messages.is_answered());
            passed.extend(messages.pass_last(piece));
        }
        let expected = [OK, b"HTTP/1.1 103 Early Hints\r\n\r\n", closing.as_bytes()].concat();
        assert_eq!(
            passed.escape_ascii().to_string(),
            expected.escape_ascii().to_string()
        );
        assert!(messages.is_last() && messages.is_idle());
    }
}

#[test]
fn a_head_that_has_begun_passes_unchanged() {
    let mut messages = Messages::default();
    messages.follow_client(GET);
    let (before, after) = OK.split_at(10);
    messages.follow_server(before);
    assert_eq!(messages.pass_last(after), after);
    assert!(!messages.is_last() && messages.is_idle());
    // The next response announces the close.
    messages.follow_client(GET);
    assert_ne!(messages.pass_last(OK), OK);
    assert!(messages.is_last());
}

#[test]
fn opaque_bytes_pass_unchanged() {
    let mut messages = Messages::default();
    messages.follow_client(GET);
    let upgrade = b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\n\r\n\x81\x00";
    assert_eq!(messages.pass_last(&upgrade[..20]), b"");
    assert_eq!(messages.pass_last(&upgrade[20..]), upgrade);
    assert_eq!(
        messages.pass_last(b"HTTP/1.1 200 OK\r\n"),
        b"HTTP/1.1 200 OK\r\n"
    );
    assert!(messages.is_opaque() && !messages.is_last());
    let mut messages = Messages::default();
    messages.follow_client(GET);
    assert_eq!(messages.pass_last(b"HTTP/1.1 2"), b"");
    assert_eq!(messages.release(), b"HTTP/1.1 2", "the server ended early");
}

#[test]
fn an_early_response_ends_a_chunked_request() {
    let mut messages = Messages::default();
    messages.follow_client(b"POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1");
    assert!(!messages.is_answered());
    messages.follow_server(OK);
    assert!(messages.is_answered() && !messages.is_idle());
    messages.follow_client(b"\r\n.\r\n0\r\n\r\n");
    assert!(messages.is_idle());
    messages.follow_client(b"G");
    assert!(!messages.is_answered());
}

#[test]
fn an_empty_first_line_begins_a_message() {
    let mut messages = Messages::default();
    messages.follow_client(b"\r\n");
    assert!(!messages.is_idle());
    messages.follow_client(GET);
    messages.follow_server(OK);
    assert!(messages.is_idle());
}

/// Removes the lines that a drain may change.
fn without_connection(bytes: &[u8]) -> String {
    let lines = bytes.split_inclusive(|byte| *byte == b'\n');
    let is_kept = |line: &&[u8]| !line.to_ascii_lowercase().starts_with(b"connection:");
    let kept = lines.filter(is_kept).collect::<Vec<_>>().concat();
    kept.escape_ascii().to_string()
}

/// Returns the next bytes from `start` on, at least one unless `start` is the end.
fn piece<'a>(random: &mut Mutator, bytes: &'a [u8], start: &mut usize) -> &'a [u8] {
    let end = (*start + 1 + random.below(60)).min(bytes.len());
    let piece = &bytes[*start..end];
    *start = end;
    piece
}

/// Passes bytes of the server, as a connection does before and during a drain.
fn pass(messages: &mut Messages, bytes: &[u8], is_draining: bool) -> Vec<u8> {
    if is_draining {
        return messages.pass_last(bytes);
    }
    messages.follow_server(bytes);
    bytes.to_vec()
}

#[test]
fn random_drains_answer_every_request() {
    let random = &mut Mutator::new(1);
    let mut announced = 0;
    for _ in cases(FEW) {
        let exchanges = (0..=random.below(4))
            .map(|_| EXCHANGES[random.below(EXCHANGES.len())])
            .collect::<Vec<_>>();
        let requests = exchanges.iter().map(|(request, _)| *request);
        let requests = requests.collect::<Vec<_>>().concat();
        let responses = exchanges.iter().map(|(_, response)| *response);
        let responses = responses.collect::<Vec<_>>().concat();
        let mut messages = Messages::default();
        let (mut sent, mut answered) = (0, 0);
        let mut passed = Vec::new();
        let mut is_draining = false;
        loop {
            is_draining |= random.below(20) == 0;
            // The server answers complete requests only.
            let (mut asked, mut answerable) = (0, 0);
            for (request, response) in &exchanges {
                asked += request.len();
                if asked <= sent {
                    answerable += response.len();
                }
            }
            let can_send = sent < requests.len() && !messages.is_last();
            if can_send && (answered == answerable || random.below(2) == 0) {
                messages.follow_client(piece(random, &requests, &mut sent));
            } else if answered < answerable {
                let bytes = piece(random, &responses[..answerable], &mut answered);
                passed.extend(pass(&mut messages, bytes, is_draining));
            } else {
                break;
            }
        }
        assert!(messages.is_idle() && messages.is_answered());
        assert_eq!(messages.release(), b"");
        assert_eq!(
            without_connection(&passed),
            without_connection(&responses[..answered])
        );
        assert!(messages.is_last() || answered == responses.len());
        let closes = passed.windows(CLOSE.len()).filter(|part| *part == CLOSE);
        assert_eq!(closes.count(), usize::from(messages.is_last()));
        announced += usize::from(messages.is_last());
    }
    assert!(announced > FEW / 4, "{announced} announced their end");
}

#[test]
fn corrupted_messages_pass_unchanged() {
    let random = &mut Mutator::new(2);
    let (mut followed, mut opaque) = (0, 0);
    for _ in cases(FEW) {
        let (request, response) = EXCHANGES[random.below(EXCHANGES.len())];
        let requests = random.mutant(&request.repeat(2));
        let responses = random.mutant(&response.repeat(2));
        let both = [&requests[..], b" / ", &responses[..]].concat();
        let _given = Input {
            what: "HTTP/1",
            bytes: &both,
        };
        let mut messages = Messages::default();
        let (mut sent, mut answered) = (0, 0);
        let mut passed = Vec::new();
        let mut is_draining = false;
        while sent < requests.len() || answered < responses.len() {
            is_draining |= random.below(10) == 0;
            if random.below(2) == 0 {
                messages.follow_client(piece(random, &requests, &mut sent));
            } else {
                let bytes = piece(random, &responses, &mut answered);
                passed.extend(pass(&mut messages, bytes, is_draining));
            }
        }
        passed.extend(messages.release());
        assert_eq!(without_connection(&passed), without_connection(&responses));
        match messages.is_opaque() {
            true => opaque += 1,
            false => followed += 1,
        }
    }
    assert!(
        followed > 0 && opaque > 0,
        "{followed} followed, {opaque} opaque"
    );
}
