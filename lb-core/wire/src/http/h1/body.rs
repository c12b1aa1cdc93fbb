//! Zero-copy body decoder that separates payload from framing and detects the end of the body.

use super::parse::TOKEN;
use crate::http::message::Framing;
use memchr::memchr;

/// Decoder state of one body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Body {
    state: State,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Done,
    Length(u64),
    UntilClose,
    /// Expecting a chunk's size line.
    ChunkSize,
    /// Inside a chunk's data, with the number of bytes left.
    Data(u64),
    /// Expecting the CRLF after a chunk's data.
    ChunkEnd,
    /// Expecting the trailers.
    Trailers,
}

/// Classification of the next input bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    /// This many bytes are framing. Discard them and call `step` again.
    Skip(usize),
    /// This many bytes are payload (at least one).
    Data(usize),
    /// The body ends. Holds the lengths of the trailer lines and of the blank line after them.
    End(usize, usize),
    /// More bytes are needed.
    More,
}

/// Error for invalid chunked encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyError;

impl std::fmt::Display for BodyError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("the body does not match its framing")
    }
}

impl std::error::Error for BodyError {}

/// Maximum length of a chunk size line, including extensions.
const MAX_SIZE_LINE: usize = 4096;
/// Number of hexadecimal digits in a `u64`.
const MAX_SIZE_DIGITS: usize = 16;

impl Body {
    /// Creates a decoder for a body with the given framing.
    #[inline]
    pub fn new(framing: Framing) -> Self {
        let state = match framing {
            Framing::None | Framing::Length(0) => State::Done,
            Framing::Length(length) => State::Length(length),
            Framing::Chunked => State::ChunkSize,
            Framing::UntilClose => State::UntilClose,
        };
        Self { state }
    }

    /// Returns whether the whole body has been decoded.
    #[inline]
    pub fn is_done(&self) -> bool {
        self.state == State::Done
    }

    /// Returns whether the body is delimited by the connection close.
    #[inline]
    pub fn ends_at_close(&self) -> bool {
        self.state == State::UntilClose
    }

    /// Returns the number of payload bytes left, if the framing specifies it.
    #[inline]
    pub fn remaining(&self) -> Option<u64> {
        match self.state {
            State::Done => Some(0),
            State::Length(remaining) => Some(remaining),
            _ => None,
        }
    }

    /// Returns the number of bytes left in the current chunk, or `None` between chunks.
    #[inline]
    pub fn left_of_chunk(&self) -> Option<u64> {
        match self.state {
            State::Data(remaining) => Some(remaining),
            State::ChunkEnd => Some(0),
            _ => None,
        }
    }

    /// Classifies the start of `input`. The caller must consume the reported bytes before the next
    /// call.
    #[inline]
    pub fn step(&mut self, input: &[u8]) -> Result<Progress, BodyError> {
        match self.state {
            State::Done => Ok(Progress::End(0, 0)),
            _ if input.is_empty() => Ok(Progress::More),
            State::UntilClose => Ok(Progress::Data(input.len())),
            State::Length(remaining) => {
                let n = payload_len(remaining, input.len());
                self.state =
                    if remaining == n as u64 { State::Done } else { State::Length(remaining - n as u64) };
                Ok(Progress::Data(n))
            }
            State::Data(remaining) => {
                let n = payload_len(remaining, input.len());
                self.state =
                    if remaining == n as u64 { State::ChunkEnd } else { State::Data(remaining - n as u64) };
                Ok(Progress::Data(n))
            }
            State::ChunkEnd => match input {
                [b'\r', b'\n', ..] => self.skip(2, State::ChunkSize),
                [b'\r'] => Ok(Progress::More),
                _ => Err(BodyError),
            },
            State::ChunkSize => self.parse_size_line(input),
            State::Trailers => self.parse_trailers(input),
        }
    }

    fn skip(&mut self, n: usize, next: State) -> Result<Progress, BodyError> {
        self.state = next;
        Ok(Progress::Skip(n))
    }

    /// Parses a chunk size line: `hex[;extensions]CRLF`.
    fn parse_size_line(&mut self, input: &[u8]) -> Result<Progress, BodyError> {
        let digits = input.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
        let significant = input[..digits].iter().skip_while(|digit| **digit == b'0');
        if (digits == 0 && !input.is_empty()) || significant.clone().count() > MAX_SIZE_DIGITS {
            return Err(BodyError);
        }

        let blanks = input[digits..].iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count();
        let at = digits + blanks;
        let end = match &input[at..] {
            [] | [b'\r'] => return self.incomplete_size_line(input),
            [b'\r', b'\n', ..] => at + 2,
            [b';', ..] => match memchr(b'\n', &input[at..]) {
                None => return self.incomplete_size_line(input),
                Some(offset) => {
                    let extensions = input[at..at + offset].strip_suffix(b"\r");
                    if !extensions.is_some_and(are_valid_extensions) {
                        return Err(BodyError);
                    }
                    at + offset + 1
                }
            },
            _ => return Err(BodyError),
        };
        if end > MAX_SIZE_LINE {
            return Err(BodyError);
        }

        let size = significant.fold(0_u64, |sum, digit| (sum << 4) | hex_value(*digit));
        if size > i64::MAX as u64 {
            return Err(BodyError);
        }
        self.skip(end, if size == 0 { State::Trailers } else { State::Data(size) })
    }

    fn incomplete_size_line(&self, input: &[u8]) -> Result<Progress, BodyError> {
        if input.len() > MAX_SIZE_LINE { Err(BodyError) } else { Ok(Progress::More) }
    }

    /// Finds the end of the trailer lines and the blank line after them.
    fn parse_trailers(&mut self, input: &[u8]) -> Result<Progress, BodyError> {
        let mut at = 0;
        loop {
            let rest = &input[at..];
            let blank = match rest {
                [b'\r', b'\n', ..] => 2,
                [b'\n', ..] => 1,
                _ => 0,
            };
            if blank > 0 {
                self.state = State::Done;
                return Ok(Progress::End(at, blank));
            }
            match memchr(b'\n', rest) {
                Some(end) => at += end + 1,
                None => return Ok(Progress::More),
            }
        }
    }
}

/// Returns whether `text` is a sequence of `;name` and `;name=value` (RFC 9112 7.1.1). Parsers disagree about where
/// a line with other text ends, such as one with an open quote.
#[cold]
fn are_valid_extensions(mut text: &[u8]) -> bool {
    while !text.is_empty() {
        let Some(rest) = skip_extension(text) else { return false };
        text = rest;
    }
    true
}

/// Returns the text after one extension and the blanks that follow it.
fn skip_extension(text: &[u8]) -> Option<&[u8]> {
    let name = skip_blanks(text.strip_prefix(b";")?);
    let rest = skip_blanks(skip_token(name)?);
    let Some(value) = rest.strip_prefix(b"=").map(skip_blanks) else { return Some(rest) };
    let Some(quoted) = value.strip_prefix(b"\"") else { return skip_token(value).map(skip_blanks) };

    let mut is_escaped = false;
    for (at, byte) in quoted.iter().enumerate() {
        if byte.is_ascii_control() && *byte != b'\t' {
            return None;
        }
        if *byte == b'"' && !is_escaped {
            return Some(skip_blanks(&quoted[at + 1..]));
        }
        is_escaped = *byte == b'\\' && !is_escaped;
    }
    None
}

fn skip_token(text: &[u8]) -> Option<&[u8]> {
    let length = text.iter().take_while(|byte| TOKEN[usize::from(**byte)] != 0).count();
    (length > 0).then_some(&text[length..])
}

fn skip_blanks(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|byte| matches!(byte, b' ' | b'\t')).count()..]
}

fn payload_len(remaining: u64, available: usize) -> usize {
    usize::try_from(remaining).unwrap_or(usize::MAX).min(available)
}

fn hex_value(digit: u8) -> u64 {
    u64::from(match digit {
        b'0'..=b'9' => digit - b'0',
        b'a'..=b'f' => digit - b'a' + 10,
        _ => digit.wrapping_sub(b'A').wrapping_add(10) & 0xf,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn data(framing: Framing, mut input: &[u8]) -> Result<(Vec<u8>, bool, usize), BodyError> {
        let mut body = Body::new(framing);
        let mut out = Vec::new();
        loop {
            match body.step(input)? {
                Progress::Skip(n) => input = &input[n..],
                Progress::Data(n) => {
                    out.extend_from_slice(&input[..n]);
                    input = &input[n..];
                }
                Progress::End(lines, blank) => return Ok((out, true, input.len() - lines - blank)),
                Progress::More => return Ok((out, false, input.len())),
            }
        }
    }

    #[test]
    fn chunks_are_decoded() {
        assert_eq!(
            data(Framing::Chunked, b"3\r\nabc\r\n2;x=y\r\nde\r\n0\r\nT: v\r\n\r\nrest"),
            Ok((b"abcde".to_vec(), true, 4))
        );
        assert_eq!(data(Framing::Chunked, b"3\r\nab"), Ok((b"ab".to_vec(), false, 0)));
        for bad in [
            &b"x\r\n"[..],
            b"3\r\nabcd\r\n",
            b"-1\r\n",
            b"11111111111111111\r\n",
            b"ffffffffffffffff\r\n",
            b"3\nabc\n",
            b"3;x\n",
            b"3 x\r\n",
        ] {
            assert_eq!(data(Framing::Chunked, bad), Err(BodyError), "{bad:?}");
        }
    }

    #[test]
    fn extensions_must_follow_the_grammar() {
        let is_valid = |text: &str| data(Framing::Chunked, format!("1{text}\r\nx").as_bytes()).is_ok();
        for text in [";a", " ; a = b", ";a=b;c", ";a=\"b;\\\"c\";d", ";a=\"\"", " "] {
            assert!(is_valid(text), "{text:?}");
        }
        for text in [";", ";=b", ";a=", ";a b", ";a=\"b", ";a=\"b\\\"", ";a=\"b\"c", ";a\0", ";a=\"\r\""] {
            assert!(!is_valid(text), "{text:?}");
        }
    }

    #[test]
    fn unchunked_bodies_end_according_to_their_framing() {
        assert_eq!(data(Framing::Length(3), b"abcd"), Ok((b"abc".to_vec(), true, 1)));
        assert_eq!(data(Framing::None, b"abcd"), Ok((vec![], true, 4)));
        assert_eq!(data(Framing::UntilClose, b"abcd"), Ok((b"abcd".to_vec(), false, 0)));
    }
}
