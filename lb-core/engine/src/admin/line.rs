//! Splits runtime API input into commands, arguments and payloads (management guide 9.3).

/// Splits a line into commands at unescaped semicolons.
pub fn commands(line: &str) -> Vec<&str> {
    let mut commands = Vec::new();
    let mut start = 0;
    let mut escaped = false;
    for (at, c) in line.char_indices() {
        match c {
            _ if escaped => escaped = false,
            '\\' => escaped = true,
            ';' => {
                commands.push(&line[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    commands.push(&line[start..]);
    // A trailing semicolon does not start another command.
    if commands.len() > 1 && commands.last().is_some_and(|last| last.trim().is_empty()) {
        commands.pop();
    }
    commands
}

/// Returns true if `input` starts with the command name `words`, such as `["show", "stat"]`.
pub(crate) fn matches_command(words: &[&str], input: &[String]) -> bool {
    input.len() >= words.len() && words.iter().zip(input).all(|(name, word)| name == word)
}

/// Splits a command into words. A backslash escapes the next character.
pub fn words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = command.chars();
    while let Some(c) = chars.next() {
        match c {
            ' ' | '\t' => {
                if let Some(word) = word.take() {
                    words.push(word);
                }
            }
            '\\' => {
                let word = word.get_or_insert_default();
                if let Some(escaped) = chars.next() {
                    word.push(escaped);
                }
            }
            c => word.get_or_insert_default().push(c),
        }
    }
    if let Some(word) = word {
        words.push(word);
    }
    words
}

/// Makes `word` a single argument of a command.
pub fn escape(word: &str) -> String {
    let mut escaped = String::new();
    for c in word.chars() {
        if matches!(c, ' ' | '\t' | ';' | '\\' | '<') {
            escaped.push('\\');
        }
        escaped.push(c);
    }
    escaped
}

/// Splits `command <<EOF` into the command and `EOF`, the line that will end its payload. After a bare `<<`,
/// an empty line ends the payload. Returns `None` if the line announces no payload.
pub fn payload(line: &str) -> Option<(&str, &str)> {
    let (command, pattern) = line.rsplit_once("<<")?;
    let separate = command.is_empty() || command.ends_with([' ', '\t']);
    (separate && !pattern.contains([' ', '\t', ';'])).then_some((command, pattern))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_split() {
        assert_eq!(commands("a b;c"), ["a b", "c"]);
        assert_eq!(commands(r"a\;b;c;"), [r"a\;b", "c"]);
        assert_eq!(commands("a;;b"), ["a", "", "b"]);
        assert_eq!(commands(";"), [""]);
        assert_eq!(words(r"  show  env A\;B \ x"), ["show", "env", "A;B", " x"]);
        assert_eq!(payload("add map x <<"), Some(("add map x ", "")));
        assert_eq!(payload("add map x <<EOF"), Some(("add map x ", "EOF")));
        assert_eq!(payload("add map x a<<"), None);
    }
}
