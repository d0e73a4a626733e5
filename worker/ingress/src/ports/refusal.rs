//! Refusal of a connection to a service that sleeps and cannot be woken in time.
//!
//! Owns: the answer. A client that has sent the start of an HTTP/1 request gets 503 with `Retry-After`,
//! the connection of any other is reset.
//! Invariant: bounded in time and memory, so that a flood of connections is refused as well.

use socket2::SockRef;
use std::os::fd::OwnedFd;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Time for the first bytes of a request: a client of HTTP sends them with the connection.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_millis(250);
/// Time for the client to read the answer and to close its side. Closing with unread bytes of the
/// client would reset the connection, and with it the answer.
const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// Beginnings of HTTP/1 requests.
const METHODS: [&[u8]; 8] = [
    b"GET ",
    b"HEAD ",
    b"POST ",
    b"PUT ",
    b"PATCH ",
    b"DELETE ",
    b"OPTIONS ",
    b"CONNECT ",
];
const HEAD: &str = "HTTP/1.1 503 Service Unavailable\r\n\
    Retry-After: 5\r\n\
    Connection: close\r\n\
    Content-Type: text/plain; charset=utf-8\r\n\
    Content-Length: ";
const TEXT: &str = "the service was asleep and is not ready yet; try again\n";

/// Refuses the connection and closes it.
pub async fn refuse(connection: OwnedFd) {
    let Ok(mut stream) = TcpStream::from_std(connection.into()) else {
        return;
    };
    let mut start = [0; 8];
    let length = match timeout(FIRST_BYTES_TIMEOUT, stream.peek(&mut start)).await {
        Ok(Ok(length)) => length,
        Ok(Err(_)) | Err(_) => 0,
    };
    let start = start.get(..length).unwrap_or_default();
    if !METHODS.iter().any(|method| start.starts_with(method)) {
        let _ = SockRef::from(&stream).set_linger(Some(Duration::ZERO));
        return;
    }
    // The answer to HEAD has the length, but no text.
    let text = if start.starts_with(b"HEAD ") {
        ""
    } else {
        TEXT
    };
    let answer = format!("{HEAD}{}\r\n\r\n{text}", TEXT.len());
    let answering = async {
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await?;
        let mut rest = [0; 1_024];
        while stream.read(&mut rest).await? > 0 {}
        std::io::Result::Ok(())
    };
    // The client may be gone, or keep its side open.
    let _ = timeout(LINGER_TIMEOUT, answering).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    /// Sends the bytes on a connection that is refused, and returns what the client reads.
    async fn refused(request: &[u8]) -> std::io::Result<String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        client.write_all(request).await.unwrap();
        let (connection, _) = listener.accept().await.unwrap();
        let refusing = tokio::spawn(refuse(connection.into_std().unwrap().into()));
        let mut answer = String::new();
        let read = client.read_to_string(&mut answer).await;
        drop(client);
        refusing.await.unwrap();
        read.map(|_| answer)
    }

    #[tokio::test]
    async fn http_clients_are_asked_to_retry() {
        let get = refused(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
        assert!(get.starts_with("HTTP/1.1 503 Service Unavailable\r\nRetry-After: 5\r\n"));
        let (_, body) = get.split_once("\r\n\r\n").unwrap();
        assert_eq!(body, TEXT);
        let head = refused(b"HEAD / HTTP/1.1\r\n\r\n").await.unwrap();
        assert!(head.ends_with("\r\n\r\n"), "{head}");
    }

    #[tokio::test]
    async fn other_clients_get_a_reset() {
        let error = refused(b"\x16\x03\x01\x02\x00").await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
    }
}
