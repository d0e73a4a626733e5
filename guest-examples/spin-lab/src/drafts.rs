//! Proposals of WASI that Spin's SDK lacks, with the functions that the tests call.

use super::Answer;
use bindings::wasi::blobstore::{
    blobstore,
    types::{IncomingValue, OutgoingValue},
};
use bindings::wasi::tls::types::ClientHandshake;
use std::io::{Read, Write};
use wasip2::sockets::{instance_network, network, tcp_create_socket};

mod bindings {
    use spin_sdk::wit_bindgen;

    wit_bindgen::generate!({
        runtime_path: "spin_sdk::wit_bindgen::rt",
        inline: r#"
            package wsw:drafts;

            world drafts {
                import wasi:blobstore/blobstore@0.2.0-draft;
                import wasi:tls/types@0.2.0-draft;
            }

            package wasi:io@0.2.1 {
                interface error { resource error; }
                interface poll { resource pollable; }
                interface streams { resource input-stream; resource output-stream; }
            }

            package wasi:blobstore@0.2.0-draft {
                interface types {
                    use wasi:io/streams@0.2.1.{input-stream, output-stream};
                    resource outgoing-value {
                        new-outgoing-value: static func() -> outgoing-value;
                        outgoing-value-write-body: func() -> result<output-stream>;
                        finish: static func(this: outgoing-value) -> result<_, string>;
                    }
                    resource incoming-value {
                        incoming-value-consume-async: static func(this: incoming-value) -> result<input-stream, string>;
                    }
                }
                interface container {
                    use types.{incoming-value, outgoing-value};
                    resource container {
                        get-data: func(name: string, start: u64, end: u64) -> result<incoming-value, string>;
                        write-data: func(name: string, data: borrow<outgoing-value>) -> result<_, string>;
                        list-objects: func() -> result<stream-object-names, string>;
                    }
                    resource stream-object-names {
                        read-stream-object-names: func(len: u64) -> result<tuple<list<string>, bool>, string>;
                    }
                }
                interface blobstore {
                    use container.{container};
                    create-container: func(name: string) -> result<container, string>;
                }
            }

            package wasi:tls@0.2.0-draft {
                interface types {
                    use wasi:io/error@0.2.1.{error};
                    use wasi:io/poll@0.2.1.{pollable};
                    use wasi:io/streams@0.2.1.{input-stream, output-stream};
                    resource client-handshake {
                        constructor(server-name: string, input: input-stream, output: output-stream);
                        finish: static func(this: client-handshake) -> future-client-streams;
                    }
                    resource client-connection;
                    resource future-client-streams {
                        subscribe: func() -> pollable;
                        get: func() -> option<result<result<tuple<client-connection, input-stream, output-stream>, error>>>;
                    }
                }
            }
        "#,
        with: {
            "wasi:io/error@0.2.1": wasip2::io::error,
            "wasi:io/poll@0.2.1": wasip2::io::poll,
            "wasi:io/streams@0.2.1": wasip2::io::streams,
        },
        generate_all,
    });
}

/// Writes an object; returns whether it reads the same again, and the names of all objects.
pub fn blob(name: &str, content: &str) -> Answer {
    let container = blobstore::create_container("lab")?;
    let value = OutgoingValue::new_outgoing_value();
    let mut body = value.outgoing_value_write_body().map_err(|()| "no body")?;
    container.write_data(name, &value)?;
    body.write_all(content.as_bytes())?;
    drop(body);
    OutgoingValue::finish(value)?;
    let (stored, mut read) = (container.get_data(name, 0, u64::MAX)?, String::new());
    IncomingValue::incoming_value_consume_async(stored)?.read_to_string(&mut read)?;
    let (names, _) = container.list_objects()?.read_stream_object_names(100)?;
    Ok(format!("{} {}", read == content, names.join(",")))
}

/// Returns the status line of the HTTPS server `host` on a port of loopback.
pub fn tls(host: &str, port: &str) -> Answer {
    let (port, address) = (port.parse()?, (127, 0, 0, 1));
    let target = network::IpSocketAddress::Ipv4(network::Ipv4SocketAddress { port, address });
    let socket = tcp_create_socket::create_tcp_socket(network::IpAddressFamily::Ipv4)?;
    socket.start_connect(&instance_network::instance_network(), target)?;
    socket.subscribe().block();
    let (input, output) = socket.finish_connect()?;
    let handshake = ClientHandshake::finish(ClientHandshake::new(host, input, output));
    handshake.subscribe().block();
    let done = handshake.get().and_then(Result::ok).ok_or("no result")?;
    let (_connection, mut input, mut output) = done.map_err(|error| error.to_debug_string())?;
    output.write_all(b"GET /v2/ HTTP/1.0\r\n\r\n")?;
    Write::flush(&mut output)?;
    let mut status = [0; 12];
    input.read_exact(&mut status)?;
    Ok(String::from_utf8(status.into())?)
}
