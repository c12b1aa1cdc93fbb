//! The client of a rehearsal.

use crate::explanation::split;
use crate::request::{Request, Url};
use crate::stand_in::RUN_CONTEXT;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Turns of the event loop after which lb has done all that it can without more input.
const TURNS_UNTIL_IDLE: usize = 12;
/// Headers of one HTTP/1 connection (RFC 9113 8.2.2).
pub(crate) const CONNECTION_HEADERS: [&str; 4] =
    ["connection", "keep-alive", "proxy-connection", "transfer-encoding"];

async fn yield_until_idle() {
    for _ in 0..TURNS_UNTIL_IDLE {
        tokio::task::yield_now().await;
    }
}

/// Sends `early`, then `late` once lb has processed that, closes the sending side, and returns all input. lb may close
/// first, so errors only end the call.
pub(crate) async fn send_and_receive(mut stream: UnixStream, early: &[u8], late: &[u8]) -> Vec<u8> {
    let mut input = Vec::new();
    let (mut reader, mut writer) = stream.split();
    let send = async {
        writer.write_all(early).await?;
        if !late.is_empty() {
            yield_until_idle().await;
            writer.write_all(late).await?;
        }
        writer.shutdown().await
    };
    _ = tokio::join!(send, reader.read_to_end(&mut input));
    input
}

/// Returns the head of `request` for HTTP/2, or `None` if only HTTP/1 can express it.
pub(crate) fn http2_head(request: &Request, url: &Url) -> Option<http::Request<()>> {
    let message = request.bytes(url);
    let (head_bytes, _) = split(&message, b"\r\n\r\n")?;
    let mut lines = std::str::from_utf8(head_bytes).ok()?.lines();
    let method = lines.next()?.split(' ').next()?;
    if method == "CONNECT" {
        return None;
    }
    let mut head = http::Request::builder().method(method);

    let mut authority = None;
    for line in lines {
        let (name, value) = line.split_once(':')?;
        match name.to_ascii_lowercase().as_str() {
            "host" if authority.is_none() => authority = Some(value.trim()),
            "upgrade" => return None,
            "te" if value.trim() != "trailers" => {}
            name if CONNECTION_HEADERS.contains(&name) => {}
            name => head = head.header(name, value.trim()),
        }
    }

    let uri =
        http::Uri::builder().scheme(url.scheme).authority(authority?).path_and_query(url.target.as_str());
    head.uri(uri.build().ok()?).version(http::Version::HTTP_2).body(()).ok()
}

/// Sends a request over HTTP/2, and returns the response in the syntax of HTTP/1, or nothing.
pub(crate) async fn send_and_receive_http2(
    stream: UnixStream,
    head: http::Request<()>,
    body: &str,
    is_late: bool,
) -> Vec<u8> {
    let mut input = Vec::new();
    let Ok((mut sender, connection)) = h2::client::handshake(stream).await else { return input };
    let exchange = async {
        let (response, mut upload) = sender.send_request(head, body.is_empty())?;
        if !body.is_empty() {
            if is_late {
                yield_until_idle().await;
            }
            // lb may already have responded.
            _ = upload.send_data(haproxy_cfg_parser::raw::bytes(body).into_owned().into(), true);
        }
        RUN_CONTEXT.with_borrow_mut(|context| context.is_stream_sent = true);

        let (head, mut download) = response.await?.into_parts();
        input.extend(format!("HTTP/1.1 {}\r\n", head.status).bytes());
        for (name, value) in &head.headers {
            input.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        input.extend(b"\r\n");
        while let Some(data) = download.data().await.transpose()? {
            input.extend_from_slice(&data);
            download.flow_control().release_capacity(data.len())?;
        }
        Ok::<(), h2::Error>(())
    };

    // A response can be waiting when the connection ends, even with an error.
    let drive = async {
        _ = connection.await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        _ = exchange => {}
        () = drive => {}
    }
    input
}
