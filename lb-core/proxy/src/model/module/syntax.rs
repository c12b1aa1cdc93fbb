//! Registers the keywords of modules with the configuration parser, so that it also accepts keywords that
//! HAProxy does not have.

use super::rows;
use crate::base::sample::Type;
use crate::model::rule::action::ActionSpec;
use crate::model::sample::converter::{ConverterSpec, Output};
use haproxy_cfg_parser::extension::{Provider, Word};
use haproxy_cfg_parser::tables;

inventory::submit! { Provider(words) }

fn words() -> Vec<Word> {
    let mut words: Vec<Word> = rows(|module| module.filters).map(|spec| Word::Filter(spec.name)).collect();
    words.extend(rows(|module| module.services).map(|spec| Word::Service(spec.name)));
    words.extend(rows(|module| module.actions).flat_map(action_words));
    words.extend(
        rows(|module| module.fetches).map(|spec| Word::Fetch(spec.name, signature_type(spec.output))),
    );
    words.extend(rows(|module| module.converters).map(converter_word));
    words
}

/// Returns one word for each ruleset that allows the action.
fn action_words(spec: &ActionSpec) -> Vec<Word> {
    spec.kinds.iter().map(|kind| Word::Action(spec.name, *kind)).collect()
}

fn converter_word(spec: &ConverterSpec) -> Word {
    let output = match spec.output {
        Output::Is(output) => signature_type(output),
        Output::Same => tables::Type::Any,
    };
    Word::Converter { name: spec.name, input: signature_type(spec.input), output }
}

fn signature_type(kind: Type) -> tables::Type {
    match kind {
        Type::Bool => tables::Type::Bool,
        Type::Int => tables::Type::Sint,
        Type::Str => tables::Type::Str,
        Type::Bin => tables::Type::Bin,
        _ => tables::Type::Any,
    }
}
