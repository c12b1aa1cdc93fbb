//! Built-in error responses, byte for byte as HAProxy sends them.

use super::message::Message;

/// Status code, reason phrase and body text of each page.
const PAGES: &[(u16, &str, &str)] = &[
    (200, "OK", "Service ready."),
    (400, "Bad request", "Your browser sent an invalid request."),
    (401, "Unauthorized", "You need a valid user and password to access this content."),
    (403, "Forbidden", "Request forbidden by administrative rules."),
    (404, "Not Found", "The resource could not be found."),
    (
        405,
        "Method Not Allowed",
        "A request was made of a resource using a request method not supported by that resource.",
    ),
    (407, "Unauthorized", "You need a valid user and password to access this content."),
    (408, "Request Time-out", "Your browser didn't send a complete request in time."),
    (410, "Gone", "The resource is no longer available and will not be available again."),
    (411, "Length Required", "The request was sent without a required length indication."),
    (413, "Payload Too Large", "The request entity exceeds the maximum allowed."),
    (414, "URI Too Long", "The URI provided was too long for the server to process."),
    (421, "Misdirected Request", "Request sent to a non-authoritative server."),
    (422, "Unprocessable Content", "The server cannot process the contained instructions."),
    (425, "Too Early", "Your browser sent early data."),
    (429, "Too Many Requests", "You have sent too many requests in a given amount of time."),
    (431, "Request Header Fields Too Large", "Request Header Fields Too Large."),
    (500, "Internal Server Error", "An internal server error occurred."),
    (
        501,
        "Not Implemented",
        ".The server does not support the functionality required to fulfill the request.",
    ),
    (502, "Bad Gateway", "The server returned an invalid or incomplete response."),
    (503, "Service Unavailable", "No server is available to handle this request."),
    (504, "Gateway Time-out", "The server didn't respond in time."),
];

/// Returns the built-in pages as responses.
pub(crate) fn pages() -> impl Iterator<Item = Message> {
    PAGES.iter().map(|(status, reason, sentence)| {
        let page = format!("<html><body><h1>{status} {reason}</h1>\n{sentence}\n</body></html>\n");
        let mut message = Message::new(*status);
        message.reason = reason.as_bytes().into();
        message =
            message.header("content-length", page.len().to_string()).header("cache-control", "no-cache");
        if matches!(status, 400 | 408) {
            message = message.header("connection", "close");
        }
        message = message.header("content-type", "text/html");
        Message { body: page.into(), ..message }
    })
}

/// Returns whether the status has a built-in page. Only those can be replaced with `errorfile`.
pub(crate) fn has_page(status: u16) -> bool {
    PAGES.iter().any(|(known, ..)| *known == status)
}
