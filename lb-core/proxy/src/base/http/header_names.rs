//! The names of the request headers that a section uses.

use lb_wire::http::HeaderId;
use lb_wire::http::header::{is_same_for_cgi, is_usual_name};

/// The lower-case names of the request headers that a section uses.
#[derive(Debug, Default)]
pub(crate) struct HeaderNames {
    /// The usual names, such as `x-user`, that the section tests, sets or deletes.
    guarded: Vec<Box<[u8]>>,
    /// The unusual names, such as `x_user`, that the section mentions.
    unusual: Vec<Box<[u8]>>,
    /// A bit for the length, modulo 64, of each guarded name that has other spellings.
    lengths: u64,
}

impl HeaderNames {
    /// Adds a header that the section tests, sets or deletes.
    pub(crate) fn guard(&mut self, name: &[u8]) {
        if !is_usual_name(name) {
            self.mention(name);
            return;
        }
        let name = name.to_ascii_lowercase().into_boxed_slice();
        // The codecs check these headers, and `Connection` must be able to list some of them.
        if HeaderId::of(&name).is_head_only() || self.guarded.contains(&name) {
            return;
        }
        if name.contains(&b'-') {
            self.lengths |= 1 << (name.len() % 64);
        }
        self.guarded.push(name);
    }

    /// Adds a header on which no decision depends, such as one that is only logged.
    pub(crate) fn mention(&mut self, name: &[u8]) {
        if !is_usual_name(name) && !self.mentions(name) {
            self.unusual.push(name.to_ascii_lowercase().into_boxed_slice());
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.guarded.is_empty() && self.unusual.is_empty()
    }

    /// Returns whether `name` is any spelling of a guarded name.
    pub(crate) fn guards(&self, name: &[u8]) -> bool {
        self.guarded.iter().any(|guarded| is_same_for_cgi(guarded, name))
    }

    /// Returns whether the section has the unusual `name` in exactly this spelling.
    pub(crate) fn mentions(&self, name: &[u8]) -> bool {
        self.unusual.iter().any(|unusual| unusual.eq_ignore_ascii_case(name))
    }

    /// Returns the argument for `Headers::has_other_name` that selects all other spellings of the guarded names.
    #[inline]
    pub(crate) fn lengths(&self) -> u64 {
        self.lengths
    }
}
