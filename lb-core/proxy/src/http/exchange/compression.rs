//! Response compression: algorithm negotiation, eligibility of the response, and counters.

use super::Run;
use crate::http::compress::Compressor;
use crate::http::message::{Framing, Method, Version};
use crate::proxy::{Algorithm, Compression, ProxyCounters, compress, hide_encodings};
use bytes::Bytes;

/// Fastest compression level, which is HAProxy's default.
const LEVEL: u32 = 1;

impl Run<'_> {
    /// Returns the `compression` settings of the backend, if one is chosen, and of the frontend.
    fn compression_settings(&self) -> impl Iterator<Item = &Compression> + Clone {
        let backend = self.exchange.backend.as_ref().and_then(|backend| backend.compression.as_ref());
        backend.into_iter().chain(&self.exchange.frontend.compression)
    }

    /// Selects the algorithm for the response from the request's `Accept-Encoding`.
    pub(super) fn choose_compression(&mut self) {
        let request = &self.exchange.request;
        let mut settings = self.compression_settings();
        let offloads = settings.clone().any(|settings| settings.offload);
        let chosen = settings
            .find(|settings| settings.is_active())
            .and_then(|settings| settings.choose(&request.headers));
        drop(settings);
        self.compression = chosen.filter(|_| request.version != Version::Http10);
        if offloads && chosen.is_some() {
            hide_encodings(&mut self.exchange.request.headers);
        }
    }

    /// Rewrites the response head for compression. Returns `None` if the body stays as it is.
    pub(super) fn compress(&mut self, algorithm: Algorithm) -> Option<Box<Compressor>> {
        let settings = self.compression_settings().cloned().reduce(Compression::or)?;
        let framing = self.exchange.response.framing;
        let adapted = compress(&settings, algorithm, self.original_method, &mut self.exchange.response);
        adapted.then(|| Box::new(Compressor::new(framing, algorithm, LEVEL)))
    }

    /// Arranges for the body to be copied during the transfer if the response is to be cached.
    pub(super) fn copy_body(&mut self, compressor: Option<Box<Compressor>>) -> Option<Box<Compressor>> {
        let caching = self.exchange.caching.as_mut()?;
        let max_size = caching.cache.max_object_size();
        let framing = self.exchange.response.framing;
        if caching.draft.is_none() || matches!(framing, Framing::Length(length) if length > max_size as u64) {
            return compressor;
        }
        if framing == Framing::None {
            if let Some(draft) = caching.draft.take().filter(|_| self.original_method == Method::Get) {
                caching.cache.put(*draft, Bytes::new());
            }
            return compressor;
        }
        let copying = compressor.map_or_else(|| Compressor::passthrough(framing), |compressor| *compressor);
        Some(Box::new(copying.with_copy(max_size)))
    }

    /// Stores the response in the cache if its body was copied completely.
    pub(super) fn store_in_cache(&mut self, compressor: &mut Compressor) {
        if let Some(caching) = &mut self.exchange.caching
            && let Some(body) = compressor.take_copy()
            && let Some(draft) = caching.draft.take()
        {
            // Shrink the body to its length, because the cache's size limit does not count spare `Vec`
            // capacity.
            caching.cache.put(*draft, body.into_boxed_slice().into());
        }
    }

    /// Updates the compression counters for a response.
    pub(super) fn count_compressed(&self, compressor: &Compressor) {
        if compressor.is_passthrough {
            return;
        }
        let count = |counters: &ProxyCounters| {
            counters.comp_rsp.inc();
            if compressor.is_plain() {
                counters.comp_byp.add(compressor.bytes_in);
            } else {
                counters.comp_in.add(compressor.bytes_in);
                counters.comp_out.add(compressor.bytes_out);
            }
        };
        count(self.exchange.frontend.stats.counters.mine());
        if let Some(backend) = &self.exchange.backend {
            count(backend.stats.counters.mine());
        }
    }
}
