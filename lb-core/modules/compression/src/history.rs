//! The most recent input of a stream, against which its next input is compressed.

/// Maximum length of a [`History`], in bytes. Longer pieces of a body compress well on their own.
pub(crate) const MAX_HISTORY_LEN: usize = 4096;

#[derive(Default)]
pub(crate) struct History(Vec<u8>);

impl History {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn extend(&mut self, data: &[u8]) {
        let data = &data[data.len().saturating_sub(MAX_HISTORY_LEN)..];
        self.0.drain(..(self.0.len() + data.len()).saturating_sub(MAX_HISTORY_LEN));
        self.0.reserve_exact(data.len());
        self.0.extend_from_slice(data);
    }
}
