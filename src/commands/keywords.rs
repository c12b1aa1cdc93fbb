//! `-dK`: lists the keywords that this build implements, in HAProxy's format.

use haproxy_cfg_parser::model::Class;
use haproxy_cfg_parser::tables::reach::Stage;
use haproxy_cfg_parser::tables::{self, acl, converter, fetch};
use lb_proxy::compile::{Support, supports};
use std::collections::BTreeSet;
use std::fmt::Write;

/// A keyword class of `-dK`: its name, help text, heading and keyword list.
struct KeywordClass {
    name: &'static str,
    doc: &'static str,
    title: &'static str,
    lines: fn() -> BTreeSet<String>,
}

const CLASSES: &[KeywordClass] = &[
    KeywordClass { name: "acl", doc: "ACL keywords", title: "ACL keywords", lines: acls },
    KeywordClass {
        name: "cfg",
        doc: "configuration keywords",
        title: "configuration keywords",
        lines: configuration,
    },
    KeywordClass {
        name: "cnv",
        doc: "sample converter keywords",
        title: "sample converter functions",
        lines: converters,
    },
    KeywordClass {
        name: "smp",
        doc: "sample fetch functions",
        title: "sample fetch functions",
        lines: fetches,
    },
];

/// Formats the keyword lists for a comma-separated list of classes. `all` selects every class;
/// `help` lists the classes.
pub(super) fn list(classes: &str) -> String {
    let requested: Vec<&str> = classes.split(',').collect();
    let mut text = String::new();
    if requested.contains(&"help") {
        text.push_str("# List of supported keyword classes:\nall: list all keywords\n");
        for class in CLASSES {
            let _ = writeln!(text, "{}: {}", class.name, class.doc); // writing to a String cannot fail
        }
    }

    for class in CLASSES.iter().filter(|class| requested.contains(&"all") || requested.contains(&class.name))
    {
        let _ = writeln!(text, "# List of registered {}:", class.title);
        for line in (class.lines)() {
            let _ = writeln!(text, "{line}");
        }
    }
    text
}

/// Returns whether lb fully supports the sample fetch or converter called `name`.
fn is_supported(class: Class, name: &str) -> bool {
    supports(class, "", name) == Support::Full
}

fn acls() -> BTreeSet<String> {
    let rows = acl::KEYWORDS.iter().filter(|(_, fetch, _)| is_supported(Class::Fetch, fetch));
    rows.map(|(name, fetch, matcher)| match matcher {
        Some(matcher) => format!("{name} = {fetch} -m {matcher}"),
        None => format!("{name} = {fetch}"),
    })
    .collect()
}

fn configuration() -> BTreeSet<String> {
    let rows =
        tables::rows().into_iter().filter(|row| supports(row.class, row.section, row.name) == Support::Full);
    rows.filter_map(|row| match row.class {
        Class::Section | Class::Keyword | Class::Action => Some(format!("\t{}", row.name)),
        Class::Bind => Some(format!("\tbind <addr> {}", row.name)),
        Class::Server => Some(format!("\tserver <name> <addr> {}", row.name)),
        Class::Fetch | Class::Converter | Class::Matcher => None,
    })
    .collect()
}

fn signature(name: &str, args: &str) -> String {
    if args.is_empty() { name.to_owned() } else { format!("{name}({args})") }
}

fn converters() -> BTreeSet<String> {
    let rows = converter::all().filter(|row| is_supported(Class::Converter, row.name));
    rows.map(|row| {
        format!("{}: {} => {}", signature(row.name, row.args), row.input.name(), row.output.name())
    })
    .collect()
}

fn fetches() -> BTreeSet<String> {
    let rows = fetch::all().filter(|row| is_supported(Class::Fetch, row.name));
    rows.map(|row| {
        // One column per processing stage shows whether the fetch is available there.
        let columns =
            (0..=Stage::Cli as u8).map(|column| if row.reach & (1 << column) != 0 { "Y " } else { ". " });
        format!("[ {}] {}: {}", columns.collect::<String>(), signature(row.name, row.args), row.output.name())
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_have_haproxys_form() {
        let all = list("all");
        assert!(all.contains("# List of registered sample fetch functions:\n"));
        assert!(all.lines().any(|line| line == "path_beg = path -m beg"));
        assert!(all.lines().any(|line| line == "\tserver <name> <addr> weight"));
        assert!(all.lines().any(|line| line == "lower: str => str"));
        assert!(all.lines().any(|line| line == "[ . . Y Y Y Y Y Y Y Y Y . . . . . . . . . . . ] path: str"));
        assert!(!list("smp").contains("registered ACL"));
    }

    #[test]
    fn help_names_the_classes() {
        assert!(
            list("help").starts_with("# List of supported keyword classes:\nall: list all keywords\nacl: ")
        );
        assert_eq!(list(""), "");
    }
}
