//! The parts of a request on which an expression depends.

use std::ops::{BitAnd, BitOr, BitOrAssign, Not};

/// A set of request parts, with some facts about how an expression uses them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reads(u16);

impl Reads {
    pub(crate) const NOTHING: Self = Self(0);
    pub(crate) const PATH: Self = Self(1);
    pub(crate) const QUERY: Self = Self(1 << 1);
    pub(crate) const HOST: Self = Self(1 << 2);
    /// The scheme and authority of an absolute target.
    pub(crate) const AUTHORITY: Self = Self(1 << 3);
    /// A variable that depends on one of the parts above, or on a document.
    pub(crate) const VARIABLE: Self = Self(1 << 4);
    /// A field of a form or JSON body.
    pub(crate) const DOCUMENT: Self = Self(1 << 5);
    /// The body as text, of which `json_query` can make a [`Self::DOCUMENT`].
    pub(crate) const BODY: Self = Self(1 << 6);
    /// A variable that depends on the path.
    pub(crate) const STORED_PATH: Self = Self(1 << 7);
    /// A variable that depends on a [`Self::DOCUMENT`].
    pub(crate) const STORED_DOCUMENT: Self = Self(1 << 10);
    /// The value is still the text of the path or host, and not the result of a lookup.
    pub(crate) const TEXT: Self = Self(1 << 8);
    /// The value comes from a stick table whose keys are normal forms.
    pub(crate) const COUNTER: Self = Self(1 << 9);

    /// The parts that have other forms.
    pub(crate) const SPELLED: Self = Self::PATH.or(Self::QUERY).or(Self::HOST).or(Self::AUTHORITY);
    /// The parts that a rule cannot always take as they are.
    pub(crate) const CHECKED: Self = Self::SPELLED.or(Self::VARIABLE).or(Self::DOCUMENT);

    /// Returns what a test reads through a variable that is computed from these parts.
    pub(crate) fn stored(self) -> Self {
        let mut stored = self & !(Self::SPELLED | Self::DOCUMENT);
        for (part, fact) in [
            (Self::SPELLED | Self::DOCUMENT, Self::VARIABLE),
            (Self::PATH, Self::STORED_PATH),
            (Self::DOCUMENT, Self::STORED_DOCUMENT),
        ] {
            if self.has(part) {
                stored |= fact;
            }
        }
        stored
    }

    const fn or(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns whether the sets have a member in common.
    #[inline]
    pub(crate) fn has(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }
}

impl BitOr for Reads {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        self.or(other)
    }
}

impl BitOrAssign for Reads {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

impl BitAnd for Reads {
    type Output = Self;
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Not for Reads {
    type Output = Self;
    fn not(self) -> Self {
        Self(!self.0)
    }
}
