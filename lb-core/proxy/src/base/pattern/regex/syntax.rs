//! Parses the *common syntax*: the part of PCRE2's syntax that most expressions use (pcre2pattern(3)).
//!
//! The input is an expression that PCRE2 has accepted. Every function returns `None` at any other syntax, such as a
//! back reference, a recursion or a verb.

use regex_syntax::hir::{ClassBytes, ClassBytesRange, Look};

/// PCRE2's limit for nested parentheses.
const MAX_DEPTH: usize = 250;

const DIGITS: &[[u8; 2]] = &[*b"09"];
const SPACES: &[[u8; 2]] = &[*b"\t\r", *b"  "];
const WORD: &[[u8; 2]] = &[*b"09", *b"AZ", *b"__", *b"az"];
const POSIX_CLASSES: &[(&[u8], &[[u8; 2]])] = &[
    (b"[:alnum:]", &[*b"09", *b"AZ", *b"az"]),
    (b"[:alpha:]", &[*b"AZ", *b"az"]),
    (b"[:blank:]", &[*b"\t\t", *b"  "]),
    (b"[:cntrl:]", &[*b"\0\x1f", *b"\x7f\x7f"]),
    (b"[:digit:]", DIGITS),
    (b"[:graph:]", &[*b"!~"]),
    (b"[:lower:]", &[*b"az"]),
    (b"[:print:]", &[*b" ~"]),
    (b"[:punct:]", &[*b"!/", *b":@", *b"[`", *b"{~"]),
    (b"[:space:]", SPACES),
    (b"[:upper:]", &[*b"AZ"]),
    (b"[:word:]", WORD),
    (b"[:xdigit:]", &[*b"09", *b"AF", *b"af"]),
];

/// The branches of an expression or a group.
pub(super) type Alternatives = Vec<Vec<Node>>;

pub(super) enum Node {
    Byte {
        byte: u8,
        ignore_case: bool,
    },
    Class(ClassBytes),
    /// An assertion about the position. `$` is [`Look::EndLF`], although it accepts only the text's last line feed.
    Position(Look),
    /// A lookahead or lookbehind.
    Lookaround,
    /// A group, with its number if it captures.
    Group(Option<u32>, Alternatives),
    Repeated(Box<Node>, Quantifier),
}

pub(super) struct Quantifier {
    pub(super) min: u32,
    pub(super) max: Option<u32>,
    pub(super) greed: Greed,
}

#[derive(PartialEq)]
pub(super) enum Greed {
    Lazy,
    Greedy,
    Possessive,
}

#[derive(Clone, Copy)]
struct Flags {
    ignore_case: bool,
    dot_matches_line_feed: bool,
}

/// What a backslash stands for, inside or outside a class.
enum Member {
    Byte(u8),
    Class(ClassBytes),
}

pub(super) fn parse(expression: &[u8], ignore_case: bool) -> Option<Alternatives> {
    let mut parser = Parser { rest: expression, last_group: 0 };
    let alternatives = parser.alternatives(Flags { ignore_case, dot_matches_line_feed: false }, 0)?;
    parser.rest.is_empty().then_some(alternatives)
}

pub(super) fn class_of(ranges: &[[u8; 2]]) -> ClassBytes {
    ClassBytes::new(ranges.iter().map(|&[first, last]| ClassBytesRange::new(first, last)))
}

struct Parser<'a> {
    rest: &'a [u8],
    last_group: u32,
}

impl<'a> Parser<'a> {
    /// Reads up to the `)` of the current group, or to the end.
    fn alternatives(&mut self, mut flags: Flags, depth: usize) -> Option<Alternatives> {
        if depth > MAX_DEPTH {
            return None;
        }
        let mut alternatives = Vec::new();
        let mut nodes = Vec::new();
        while self.rest.first().is_some_and(|byte| *byte != b')') {
            if self.skip(b"|") {
                alternatives.push(std::mem::take(&mut nodes));
            } else if let Some(changed) = self.flags(flags, b")") {
                flags = changed;
            } else {
                let atom = self.atom(flags, depth)?;
                nodes.push(self.quantified(atom)?);
            }
        }
        alternatives.push(nodes);
        Some(alternatives)
    }

    /// Reads an opening such as `(?i` or `(?s-i`, and then `ending`. Reads nothing if they are not there.
    fn flags(&mut self, mut flags: Flags, ending: &[u8]) -> Option<Flags> {
        let mut rest = self.rest.strip_prefix(b"(?")?;
        let mut is_on = true;
        while !rest.starts_with(ending) {
            match rest.split_off_first()? {
                b'i' => flags.ignore_case = is_on,
                b's' => flags.dot_matches_line_feed = is_on,
                b'-' => is_on = false,
                _ => return None,
            }
        }
        self.rest = rest.strip_prefix(ending)?;
        Some(flags)
    }

    fn atom(&mut self, flags: Flags, depth: usize) -> Option<Node> {
        if self.rest.starts_with(b"(") {
            let group = self.group(flags, depth + 1)?;
            return self.skip(b")").then_some(group);
        }

        let ignore_case = flags.ignore_case;
        Some(match self.next()? {
            b'^' => Node::Position(Look::Start),
            b'$' => Node::Position(Look::EndLF),
            b'.' if flags.dot_matches_line_feed => Node::Class(class_of(&[*b"\0\xff"])),
            b'.' => Node::Class(class_of(&[*b"\0\t", *b"\x0b\xff"])),
            b'[' => Node::Class(self.class(ignore_case)?),
            b'*' | b'+' | b'?' | b'{' => return None,
            b'\\' if self.skip(b"A") => Node::Position(Look::Start),
            b'\\' if self.skip(b"Z") => Node::Position(Look::EndLF),
            b'\\' if self.skip(b"z") => Node::Position(Look::End),
            b'\\' if self.skip(b"b") => Node::Position(Look::WordAscii),
            b'\\' if self.skip(b"B") => Node::Position(Look::WordAsciiNegate),
            b'\\' => match self.escape()? {
                Member::Byte(byte) => Node::Byte { byte, ignore_case },
                Member::Class(class) => Node::Class(class),
            },
            byte => Node::Byte { byte, ignore_case },
        })
    }

    /// Reads a group without its `)`.
    fn group(&mut self, flags: Flags, depth: usize) -> Option<Node> {
        if let Some(flags) = self.flags(flags, b":") {
            return Some(Node::Group(None, self.alternatives(flags, depth)?));
        }
        if self.skip(b"(?=") || self.skip(b"(?!") || self.skip(b"(?<=") || self.skip(b"(?<!") {
            self.alternatives(flags, depth)?;
            return Some(Node::Lookaround);
        }

        if self.skip(b"(?<") || self.skip(b"(?P<") {
            self.take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
            self.rest = self.rest.strip_prefix(b">")?;
        } else {
            // After any other opening, such as `(?x` or `(*`, the second character is no atom.
            self.next()?;
        }
        self.last_group += 1;
        let number = self.last_group;
        Some(Node::Group(Some(number), self.alternatives(flags, depth)?))
    }

    /// Reads what follows a backslash.
    fn escape(&mut self) -> Option<Member> {
        let letter = self.next()?;
        let ranges = match letter {
            b'd' | b'D' => DIGITS,
            b's' | b'S' => SPACES,
            b'w' | b'W' => WORD,
            b'h' | b'H' => &[*b"\t\t", *b"  ", *b"\xa0\xa0"],
            b'v' | b'V' => &[*b"\n\r", *b"\x85\x85"],
            b'f' => return Some(Member::Byte(0x0c)),
            b'n' => return Some(Member::Byte(b'\n')),
            b'r' => return Some(Member::Byte(b'\r')),
            b't' => return Some(Member::Byte(b'\t')),
            b'x' => {
                let has_braces = self.skip(b"{");
                let mut byte = [0];
                hex::decode_to_slice(self.rest.split_off(..2)?, &mut byte).ok()?;
                return (!has_braces || self.skip(b"}")).then_some(Member::Byte(byte[0]));
            }
            _ => return (!letter.is_ascii_alphanumeric()).then_some(Member::Byte(letter)),
        };
        let mut class = class_of(ranges);
        if letter.is_ascii_uppercase() {
            class.negate();
        }
        Some(Member::Class(class))
    }

    /// Reads what follows the `[` of a character class.
    fn class(&mut self, ignore_case: bool) -> Option<ClassBytes> {
        let is_negated = self.skip(b"^");
        let mut class = ClassBytes::empty();
        // A `]` at the start is a member.
        loop {
            match self.member()? {
                Member::Class(members) => class.union(&members),
                Member::Byte(first) if !self.rest.starts_with(b"-]") && self.skip(b"-") => {
                    let Member::Byte(last) = self.member()? else { return None };
                    class.push(ClassBytesRange::new(first, last));
                }
                Member::Byte(byte) => class.push(ClassBytesRange::new(byte, byte)),
            }
            if self.skip(b"]") {
                break;
            }
        }
        if ignore_case {
            class.case_fold_simple();
        }
        if is_negated {
            class.negate();
        }
        Some(class)
    }

    fn member(&mut self) -> Option<Member> {
        if let [b'[', b':' | b'.' | b'=', ..] = self.rest {
            let (_, ranges) = POSIX_CLASSES.iter().find(|(name, _)| self.skip(name))?;
            return Some(Member::Class(class_of(ranges)));
        }
        match self.next()? {
            b'\\' => self.escape(),
            byte => Some(Member::Byte(byte)),
        }
    }

    /// Applies the quantifier that follows `atom`, if there is one.
    fn quantified(&mut self, atom: Node) -> Option<Node> {
        let (min, max) = if self.skip(b"*") {
            (0, None)
        } else if self.skip(b"+") {
            (1, None)
        } else if self.skip(b"?") {
            (0, Some(1))
        } else if self.skip(b"{") {
            self.bounds()?
        } else {
            return Some(atom);
        };
        let greed = if self.skip(b"?") {
            Greed::Lazy
        } else if self.skip(b"+") {
            Greed::Possessive
        } else {
            Greed::Greedy
        };

        let is_common = match atom {
            Node::Byte { .. } | Node::Class(_) => true,
            // The JIT compiler of PCRE2 10.46 has faults in both kinds of group.
            Node::Group(..) => greed != Greed::Possessive && max != Some(0),
            Node::Position(_) | Node::Lookaround | Node::Repeated(..) => false,
        };
        is_common.then(|| Node::Repeated(Box::new(atom), Quantifier { min, max, greed }))
    }

    /// Reads `n}`, `n,}` or `n,m}`, and returns the minimum and the maximum.
    fn bounds(&mut self) -> Option<(u32, Option<u32>)> {
        let min = self.number()?;
        let max = if self.skip(b",") { self.number() } else { Some(min) };
        self.skip(b"}").then_some((min, max))
    }

    fn number(&mut self) -> Option<u32> {
        std::str::from_utf8(self.take_while(u8::is_ascii_digit)).ok()?.parse().ok()
    }

    fn take_while(&mut self, is_wanted: impl Fn(&u8) -> bool) -> &'a [u8] {
        let length = self.rest.iter().take_while(|byte| is_wanted(byte)).count();
        self.rest.split_off(..length).unwrap_or_default()
    }

    fn next(&mut self) -> Option<u8> {
        self.rest.split_off_first().copied()
    }

    /// Skips `prefix`, and returns whether it was there.
    fn skip(&mut self, prefix: &[u8]) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else { return false };
        self.rest = rest;
        true
    }
}
