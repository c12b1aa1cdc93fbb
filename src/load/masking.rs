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
