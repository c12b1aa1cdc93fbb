//! The *blocks* in which an entry of a cluster table stores the counts of each node.
//!
//! This node's block comes first. Each other node that has counted something for the key has a block after it, with its
//! values and then its ID.

use super::cluster::MAX_STORED_NODES;

/// Number of words that a node's ID takes.
const ID_WORDS: usize = 2;

/// The position of one node's block in an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Block(usize);

impl Block {
    pub(super) const OWN: Self = Self(0);

    pub(super) fn offset(self) -> usize {
        self.0
    }
}

/// The sizes of the blocks, in 32-bit words. Both are 0 for values that are not summed over nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct NodeBlocks {
    own_words: u32,
    value_words: u32,
}

impl NodeBlocks {
    pub(super) fn new(own_words: usize, value_words: usize) -> Self {
        Self { own_words: own_words as u32, value_words: value_words as u32 }
    }

    #[inline]
    pub(super) fn is_clustered(self) -> bool {
        self.own_words != 0
    }

    /// Returns the size of another node's block.
    fn other_words(self) -> usize {
        self.value_words as usize + ID_WORDS
    }

    /// Returns the block of the other node at `index`.
    fn nth_other(self, index: usize) -> Block {
        Block(self.own_words as usize + index * self.other_words())
    }

    fn other_count(self, words: &[u32]) -> usize {
        if self.is_clustered() {
            words.len().saturating_sub(self.own_words as usize) / self.other_words()
        } else {
            0
        }
    }

    /// Iterates over the blocks of an entry, starting with this node's.
    pub(super) fn all(self, words: &[u32]) -> impl Iterator<Item = Block> + use<> {
        std::iter::once(Block::OWN)
            .chain((0..self.other_count(words)).map(move |index| self.nth_other(index)))
    }

    /// Iterates over the ID and the values of each other node.
    pub(super) fn others(self, words: &[u32]) -> impl Iterator<Item = (u64, &[u32])> {
        let blocks =
            words.get(self.own_words as usize..).unwrap_or_default().chunks_exact(self.other_words());
        blocks.filter_map(|block| {
            let (values, [low, high]) = block.split_last_chunk::<ID_WORDS>()?;
            Some((u64::from(*high) << 32 | u64::from(*low), values))
        })
    }

    pub(super) fn find(self, words: &[u32], node: u64) -> Option<Block> {
        self.others(words).position(|(other, _)| other == node).map(|index| self.nth_other(index))
    }

    /// Appends an empty block for `node`. At the limit, it replaces the oldest block, which is a former member's or
    /// returns with its node's next update.
    pub(super) fn add(self, words: &mut Box<[u32]>, node: u64) -> Block {
        if self.other_count(words) >= MAX_STORED_NODES {
            self.remove_block(words, self.nth_other(0));
        }
        let block = Block(words.len());
        let values = std::iter::repeat_n(0, self.value_words as usize);
        *words = words.iter().copied().chain(values).chain([node as u32, (node >> 32) as u32]).collect();
        block
    }

    fn remove_block(self, words: &mut Box<[u32]>, block: Block) {
        let mut shorter = std::mem::take(words).into_vec();
        shorter.drain(block.0..block.0 + self.other_words());
        *words = shorter.into();
    }
}
