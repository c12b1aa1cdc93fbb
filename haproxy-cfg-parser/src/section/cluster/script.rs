//! Splits the command of a `track-script` line into words.

/// Splits `command` into words at whitespace. Single quotes group words, as in a shell, and `\'` outside
/// quotes is a literal quote. If a quote is never closed, all quotes are treated as ordinary characters.
pub(super) fn split(command: &str) -> Vec<String> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), None::<String>, false);
    let mut characters = command.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\'' => {
                is_quoted = !is_quoted;
                word.get_or_insert_default();
            }
            '\\' if !is_quoted && characters.next_if_eq(&'\'').is_some() => {
                word.get_or_insert_default().push('\'')
            }
            _ if character.is_whitespace() && !is_quoted => words.extend(word.take()),
            _ => word.get_or_insert_default().push(character),
        }
    }
    if is_quoted {
        return command.split_whitespace().map(str::to_owned).collect();
    }
    words.extend(word);
    words
}

#[cfg(test)]
mod tests {
    use super::split;

    #[test]
    fn single_quotes_group_words() {
        assert_eq!(split(" a  b\\c "), ["a", "b\\c"]);
        assert_eq!(split(r"sh -c 'a | grep '\''b c'\''' ''"), ["sh", "-c", "a | grep 'b c'", ""]);
        assert_eq!(split("echo it's"), ["echo", "it's"]);
    }
}
