//! Reads lines of bounded length from a file or a pipe.

use std::io::{self, BufRead};

/// Replaces `line` with up to `max_len` bytes of the next line, without its line feed, and skips the rest of that line.
/// Returns false at the end of the input.
///
/// Unlike [`BufRead::read_until`], this searches with vector instructions.
///
/// # Errors
/// Fails if reading fails.
pub fn read_line(input: &mut impl BufRead, max_len: usize, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    let mut has_input = false;
    loop {
        let buffered = match input.fill_buf() {
            Ok([]) => return Ok(has_input),
            Ok(buffered) => buffered,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        has_input = true;

        let line_feed = memchr::memchr(b'\n', buffered);
        let length = line_feed.unwrap_or(buffered.len());
        let room = max_len - line.len();
        line.extend_from_slice(&buffered[..length.min(room)]);
        if line_feed.is_some() {
            input.consume(length + 1);
            return Ok(true);
        }
        input.consume(length);
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::read_line;
    use std::io::BufReader;

    #[test]
    fn long_lines_are_cut_with_any_size_of_buffer() {
        let text = "ab\n\nabcd\nabcdefgh\nlast line";
        for capacity in 1..=text.len() {
            let mut input = BufReader::with_capacity(capacity, text.as_bytes());
            let mut line = Vec::new();
            let mut lines = Vec::new();
            while read_line(&mut input, 4, &mut line).unwrap() {
                lines.push(String::from_utf8(line.clone()).unwrap());
            }
            assert_eq!(lines, ["ab", "", "abcd", "abcd", "last"], "{capacity}");
        }
    }
}
