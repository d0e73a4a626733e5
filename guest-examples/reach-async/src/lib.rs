//! Command of WASI 0.3 that tries to reach the targets in its arguments and prints one line for each,
//! as `reach` does with WASI 0.2.
//!
//! `tcp=IPV4:PORT` connects and reads until the end, `udp=IPV4:PORT` sends "ping" and waits for an
//! answer, `name=HOST` resolves a name, `own=IPV4:PORT` listens and connects to itself, `stdin` reads
//! its input to the end.

use std::fmt::Debug;
use std::net::SocketAddrV4;
use wasip3::cli::{environment, stdin, stdout};
use wasip3::sockets::ip_name_lookup;
use wasip3::sockets::types::{
    IpAddressFamily, IpSocketAddress, Ipv4SocketAddress, TcpSocket, UdpSocket,
};
use wasip3::wit_stream;

wasip3::cli::command::export!(Reach);

struct Reach;

impl wasip3::exports::cli::run::Guest for Reach {
    async fn run() -> Result<(), ()> {
        let (mut lines, output) = wit_stream::new();
        let written = stdout::write_via_stream(output);
        for word in environment::get_arguments().into_iter().skip(1) {
            let (what, target) = word.split_once('=').unwrap_or((&word, ""));
            let outcome = match what {
                "tcp" => tcp(target).await,
                "udp" => udp(target).await,
                "name" => name(target).await,
                "own" => own(target).await,
                "stdin" => {
                    String::from_utf8(stdin::read_via_stream().0.collect().await).map_err(text)
                }
                _ => Err("unknown word".to_owned()),
            };
            let line = match outcome {
                Ok(text) => format!("{word}: ok: {text}\n"),
                Err(text) => format!("{word}: error: {text}\n"),
            };
            if !lines.write_all(line.into_bytes()).await.is_empty() {
                return Err(());
            }
        }
        drop(lines);
        written.await.map_err(drop)
    }
}

async fn tcp(target: &str) -> Result<String, String> {
    let target = address(target)?;
    let socket = TcpSocket::create(IpAddressFamily::Ipv4).map_err(text)?;
    socket.connect(target).await.map_err(text)?;
    let (data, received) = socket.receive();
    let data = data.collect().await;
    received.await.map_err(text)?;
    Ok(String::from_utf8_lossy(&data).into_owned())
}

async fn own(local: &str) -> Result<String, String> {
    let listener = TcpSocket::create(IpAddressFamily::Ipv4).map_err(text)?;
    listener.bind(address(local)?).map_err(text)?;
    let mut accepted = listener.listen().map_err(text)?;
    let client = TcpSocket::create(IpAddressFamily::Ipv4).map_err(text)?;
    let target = listener.get_local_address().map_err(text)?;
    client.connect(target).await.map_err(text)?;
    accepted.next().await.ok_or("no connection")?;
    Ok("itself".to_owned())
}

async fn udp(target: &str) -> Result<String, String> {
    let target = address(target)?;
    let socket = UdpSocket::create(IpAddressFamily::Ipv4).map_err(text)?;
    let sent = socket.send(b"ping".to_vec(), Some(target)).await;
    sent.map_err(text)?;
    let (data, _) = socket.receive().await.map_err(text)?;
    Ok(String::from_utf8_lossy(&data).into_owned())
}

async fn name(host: &str) -> Result<String, String> {
    let found = ip_name_lookup::resolve_addresses(host.to_owned()).await;
    found.map(text).map_err(text)
}

fn address(target: &str) -> Result<IpSocketAddress, String> {
    let target: SocketAddrV4 = target.parse().map_err(text)?;
    let [a, b, c, d] = target.ip().octets();
    Ok(IpSocketAddress::Ipv4(Ipv4SocketAddress {
        port: target.port(),
        address: (a, b, c, d),
    }))
}

fn text(value: impl Debug) -> String {
    format!("{value:?}")
}
