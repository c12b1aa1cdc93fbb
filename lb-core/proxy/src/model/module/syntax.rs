//! Registers the keywords of modules with the configuration parser, so that it also accepts keywords that
//! HAProxy does not have.

use super::rows;
use crate::base::sample::Type;
use crate::model::sample::converter::Output;
use haproxy_cfg_parser::extension::{Provider, Word};
use haproxy_cfg_parser::tables::{self, Ruleset};

inventory::submit! { Provider(words) }

fn words() -> Vec<Word> {
    let mut words: Vec<Word> = rows(|module| module.filters).map(|spec| Word::Filter(spec.name)).collect();
    words.extend(rows(|module| module.services).map(|spec| Word::Service(spec.name)));
    for spec in rows(|module| module.actions) {
        let is_allowed =
            |ruleset: &Ruleset| spec.kinds.iter().any(|kind| kind.keyword() == ruleset.keyword());
        words.extend(
            Ruleset::ALL.into_iter().filter(is_allowed).map(|ruleset| Word::Action(spec.name, ruleset)),
        );
    }
    words.extend(
        rows(|module| module.fetches).map(|spec| Word::Fetch(spec.name, signature_type(spec.output))),
    );
    words.extend(rows(|module| module.converters).map(|spec| Word::Converter {
        name: spec.name,
        input: signature_type(spec.input),
        output: match spec.output {
            Output::Is(output) => signature_type(output),
            Output::Same => tables::Type::Any,
        },
    }));
    words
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
