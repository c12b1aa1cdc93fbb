//! *Documents*: request bodies that are a form or JSON. Access rules test their fields, so a client must not be able to
//! hide one beyond the ordinary view of the body.

use super::Exchange;
use lb_wire::http::HeaderId;
use lb_wire::http::message::Method;
use lb_wire::process::shortage;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Maximum size of all documents of the process. Each is in memory twice: for the rules, and for the server.
const MAX_TOTAL_SIZE: usize = 256 << 20;

static TOTAL_SIZE: AtomicUsize = AtomicUsize::new(0);

/// The parts of a `Content-Type` that mark a document. Some frameworks search the whole header for them.
const TYPE_MARKS: [&[u8]; 4] = [b"x-www-form-urlencoded", b"/json", b"+json", b"-json"];

/// The payload of a document that exceeds the ordinary view, or of any such body with `use-large-buffer`.
#[derive(Debug, Default)]
pub(crate) struct Document {
    payload: Vec<u8>,
    /// Capacity of the buffer that replaces the sender's regular one until the body has been forwarded, if any.
    pub(crate) buffer_size: Option<usize>,
    /// Whether a rule has requested the payload with `use-large-buffer`, so that `req.body_len` or `res.body_len`
    /// counts it.
    pub(crate) is_large_buffer: bool,
}

impl Document {
    pub(crate) fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// Appends `data`. Returns `false` instead if the process holds too many documents. `limit` is the maximum size of
    /// one, for which an idle process always has room.
    pub(crate) fn append(&mut self, data: &[u8], limit: usize) -> bool {
        let maximum = MAX_TOTAL_SIZE.max(limit);
        let add = |total: usize| total.checked_add(data.len()).filter(|total| *total <= maximum);
        if TOTAL_SIZE.fetch_update(Relaxed, Relaxed, add).is_err() {
            return false;
        }
        shortage::record_growth(data.len());
        self.payload.extend_from_slice(data);
        true
    }
}

impl Drop for Document {
    fn drop(&mut self) {
        TOTAL_SIZE.fetch_sub(self.payload.len(), Relaxed);
    }
}

impl Exchange {
    /// Returns the request's payload as far as rules can see it: its document, or else the ordinary view.
    pub(crate) fn request_payload(&self) -> &[u8] {
        self.inspection.document.as_deref().map_or(self.request_body.as_slice(), Document::payload)
    }

    /// Returns the length of the ordinary view of the request's body, or of its large buffer.
    pub(crate) fn buffered_request_len(&self) -> usize {
        let large = self.inspection.document.as_deref().filter(|document| document.is_large_buffer);
        large.map_or(self.request_body.len(), |document| document.payload.len())
    }

    /// Returns the response's payload as far as rules can see it: its large buffer, or else the ordinary view.
    pub(crate) fn response_payload(&self) -> &[u8] {
        let large = self.inspection.large_response.as_deref().filter(|document| document.is_large_buffer);
        large.map_or(self.response_body.as_slice(), Document::payload)
    }

    /// Returns whether an access rule that may still run depends on a field of the request's document.
    pub(crate) fn tests_documents(&self) -> bool {
        match &self.backend {
            Some(backend) if backend.id != self.frontend.id => {
                backend.rules_for(&self.frontend).tests_documents
            }
            _ => self.frontend.rules.tests_documents,
        }
    }

    /// Returns whether an application may read the request's body as a form or as JSON.
    pub(crate) fn is_document(&self) -> bool {
        let mut types = self
            .request
            .headers
            .values_of(HeaderId::ContentType)
            .filter(|value| !value.is_empty())
            .peekable();
        if types.peek().is_some() {
            return types.any(is_document_type);
        }
        // Rack reads a body without a type as a form, and FastAPI as JSON. Files are uploaded like that with PUT.
        self.request.method() != Method::Put
            || matches!(self.request_body.trim_ascii_start().first(), None | Some(b'{' | b'['))
    }

    /// Returns whether the request's body has been waited for, is a document, and is too long for rules to see it all.
    #[inline]
    pub(crate) fn is_document_cut(&self) -> bool {
        self.inspection.is_body_cut && self.is_document()
    }

    /// Calls `read` while fetches see only the ordinary view of each body, which fits in one buffer.
    #[doc(hidden)]
    pub fn with_short_body<T>(&mut self, read: impl FnOnce(&Self) -> T) -> T {
        let document = self.inspection.document.take();
        let large_response = self.inspection.large_response.take();
        let result = read(self);
        self.inspection.large_response = large_response;
        self.inspection.document = document;
        result
    }
}

fn is_document_type(value: &[u8]) -> bool {
    let value = value.to_ascii_lowercase();
    // The parameters of a multipart upload can name the type of one part.
    !value.starts_with(b"multipart/")
        && TYPE_MARKS.iter().any(|mark| memchr::memmem::find(&value, mark).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_and_json_are_documents_in_every_spelling() {
        for name in [
            "application/x-www-form-urlencoded",
            "Application/X-WWW-Form-URLEncoded; charset=UTF-8",
            "application/x-www-form-urlencoded,text/plain",
            "APPLICATION/JSON",
            "application/merge-patch+json",
            "application/x-amz-json-1.1",
            "text/plain; x=/json",
        ] {
            assert!(is_document_type(name.as_bytes()), "{name}");
        }
        for name in ["image/png", "application/x-ndjson", "multipart/related; type=\"application/json\""] {
            assert!(!is_document_type(name.as_bytes()), "{name}");
        }
    }
}
