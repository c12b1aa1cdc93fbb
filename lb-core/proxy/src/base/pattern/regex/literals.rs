//! Finds the substrings that every match of a regex must contain. If a text lacks one of them, the regex need not run.

use super::syntax::{self, Alternatives, Node};

/// Returns the lowercased literals that every match of a valid regex must contain.
pub(in crate::base::pattern) fn required_literals(expression: &[u8]) -> Vec<Vec<u8>> {
    let mut literals = Vec::new();
    if let Some(alternatives) = syntax::parse(expression, false) {
        collect(&alternatives, &mut literals);
    }
    literals
}

fn collect(alternatives: &Alternatives, literals: &mut Vec<Vec<u8>>) {
    let [nodes] = alternatives.as_slice() else { return };
    let mut current = Vec::new();
    for node in nodes {
        let required = match node {
            Node::Repeated(inner, quantifier) if quantifier.min > 0 => inner,
            node => node,
        };
        if let Node::Byte { byte, .. } = required {
            current.push(byte.to_ascii_lowercase());
        }
        if !matches!(node, Node::Byte { .. }) && !current.is_empty() {
            literals.push(std::mem::take(&mut current));
        }
        if let Node::Group(_, alternatives) = required {
            collect(alternatives, literals);
        }
    }
    if !current.is_empty() {
        literals.push(current);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn extracts_required_literals() {
        for (expression, expected) in [
            ("^/Shop/item[0-9]+$", &["/shop/item"][..]),
            ("(?i)Ab[cd]e", &["ab", "e"]),
            ("a(b(c))d?e", &["a", "b", "c", "e"]),
            ("(ab)+c*", &["ab"]),
            ("x(ab|cd)y", &["x", "y"]),
            (r"^[^.]+\.example\.com$", &[".example.com"]),
            (r"^/api(?!/public)/\d{1,3}x{0,2}", &["/api", "/"]),
            (".*|a", &[]),
            ("a(?x) b", &[]),
            (r"a\x62", &["ab"]),
        ] {
            let found = required_literals(expression.as_bytes());
            let found: Vec<&str> = found.iter().map(|piece| std::str::from_utf8(piece).unwrap()).collect();
            assert_eq!(found, expected, "{expression}");
        }
    }
}
