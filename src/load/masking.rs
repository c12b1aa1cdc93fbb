//! Masks the values of environment variables in the messages of a check, a start, a reload and a push.

use super::world::inherited_variables;
use crate::cli::message::Mask;
use haproxy_cfg_parser::Source;

/// Returns a mask that shows `${NAME}` in place of each inherited variable that `sources` use.
pub(super) fn of_variables(sources: &[Source]) -> Mask {
    let mask = lb_rehearsal::variable_masker(sources, inherited_variables());

    // Editors and pipelines follow a message's location, so a file keeps its name even if that contains a value.
    let mut file_names = Vec::new();
    for source in sources {
        let name = source.name.to_string();
        let masked_name = mask(&name);
        if masked_name != name {
            file_names.push((masked_name, name));
        }
    }

    Box::new(move |text: &str| {
        let mut text = mask(text);
        for (masked_name, name) in &file_names {
            text = text.replace(masked_name.as_str(), name);
        }
        text
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masking_leaves_another_address_that_contains_a_value_intact() {
        let variables = [("OWN", "10.0.0.1"), ("OWN6", "fd00::1"), ("NET", "10.9.8"), ("PIN", "4711")];
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let text = r#"global
            description "${OWN}" "${OWN6}" "${NET}" "${PIN}"
        "#;
        let mask = lb_rehearsal::variable_masker(&[Source::new("haproxy.cfg", text)], &environment);

        let others = "10.0.0.12:80: 110.0.0.1, [fd00::1a]:80 and 10.9.87.6.";
        assert_eq!(mask(others), others);
        assert_eq!(
            mask("10.0.0.1:80: [fd00::1]:80, 10.9.8.7 and 047112"),
            "${OWN}:80: [${OWN6}]:80, ${NET}.7 and 0${PIN}2"
        );
    }
}
