//! TCP server over wasi:sockets: sends the task's name on each connection, then echoes the received
//! data until the client closes it.
//!
//! Usage: `echo-tcp [address] [--plain|--upgrade]`. The default address is `0.0.0.0:8080`; `--plain` omits
//! the name, and `--upgrade` first accepts an HTTP request for another protocol. The guest has a single thread and serves one connection at a time; others wait in the
//! backlog.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

fn main() {
    let mut words = std::env::args().skip(1);
    let (mut address, mut greets) = ("0.0.0.0:8080".to_owned(), true);
    let mut upgrades = false;
    for word in &mut words {
        match word.as_str() {
            "--plain" => greets = false,
            "--upgrade" => upgrades = true,
            other => address = other.to_owned(),
        }
    }
    let listener = match TcpListener::bind(&address) {
        Ok(listener) => listener,
        Err(error) => {
            eprintln!("cannot listen on {address}: {error} ({:?})", error.kind());
            std::process::exit(1);
        }
    };
    println!(
        "listening on {}",
        listener
            .local_addr()
            .map_or_else(|error| error.to_string(), |address| address.to_string())
    );
    loop {
        match listener.accept() {
            Ok((stream, from)) => {
                // A client that disconnects early is not an error of the server.
                if let Err(error) = serve(stream, greets, upgrades) {
                    eprintln!("{from}: {error}");
                }
            }
            Err(error) => eprintln!("accept: {error}"),
        }
    }
}

fn serve(mut stream: TcpStream, greets: bool, upgrades: bool) -> std::io::Result<()> {
    if upgrades {
        let mut last = [0; 4];
        while &last != b"\r\n\r\n" {
            last.rotate_left(1);
            stream.read_exact(&mut last[3..])?;
        }
        stream.write_all(b"HTTP/1.1 101 \r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")?;
    }
    if greets {
        let name = std::env::var("WSW_TASK_NAME").unwrap_or_else(|_| "nobody".into());
        stream.write_all(format!("{name}\n").as_bytes())?;
    }
    let mut buffer = vec![0; 16 << 10];
    loop {
        match stream.read(&mut buffer)? {
            0 => return Ok(()),
            count => stream.write_all(&buffer[..count])?,
        }
    }
}
