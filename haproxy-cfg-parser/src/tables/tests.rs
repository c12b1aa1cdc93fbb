//! Checks that every table entry has a unique name, a description and an example that parses.

#![allow(clippy::unwrap_used, clippy::expect_used)]

use super::{Type, action, converter, fetch, rows};
use crate::language::{Param, Signature};
use crate::model::Class;
use crate::model::rule::Kind;
use crate::section::keywords::{
    bind, cluster, global, option, other, proxy, resolvers, server, timeout, tune, userlist,
};
use crate::{Severity, Source, SystemWorld, World, WorldWrapper, parse};
use std::collections::HashSet;
use std::io;
use std::path::Path;

/// Sections that the examples may reference.
const PRELUDE: &str = "\
peers p
    peer a 127.0.0.1:1024
resolvers r
    nameserver n 127.0.0.1:53
global
    expose-experimental-directives
userlist u
    user a insecure-password b
cache c
    total-max-size 4
backend t
    stick-table type ip size 1k
backend b
    mode http
    server s 127.0.0.1:80
backend a
    server b 127.0.0.1:80 check
";

/// Parser environment that uses the real system but adds the mock files that keyword examples reference.
struct ExampleWorld(SystemWorld);

impl WorldWrapper for ExampleWorld {
    fn inner(&self) -> &dyn World {
        &self.0
    }

    fn addresses(&self, _: &str) -> io::Result<Vec<std::net::IpAddr>> {
        Err(io::ErrorKind::NotFound.into())
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match path.to_str() {
            Some("otel.cfg") => Ok(b"otel-instrumentation i\n config /dev/null\n".to_vec()),
            Some("f") => Ok(b"spoe-agent a\n use-backend b\n".to_vec()),
            _ => self.0.read(path),
        }
    }
}

/// Parses `text` and returns its error messages.
fn errors(text: &str) -> Vec<String> {
    // The keywords that scripts register only exist after a `lua-load` line.
    let loads = if text.contains("lua.a") { "global\n    lua-load /dev/null\n" } else { "" };
    let source = Source::new("t.cfg", format!("{loads}{text}").as_str());
    let (_, diagnostics) = parse(&[source], &ExampleWorld(SystemWorld::default()));
    let alerts = diagnostics.into_iter().filter(|diagnostic| diagnostic.severity == Severity::Alert);
    alerts.map(|diagnostic| diagnostic.message).collect()
}

/// Asserts that the line parses in at least one kind of proxy section.
fn parses_in_a_proxy(line: &str) {
    let in_section = |section: &str| {
        errors(&format!("{PRELUDE}{section}\n    mode http\n    server s0 127.0.0.1:80\n    {line}\n"))
    };
    let all = [
        in_section("listen x"),
        errors(&format!("{PRELUDE}frontend x\n    mode http\n    {line}\n")),
        errors(&format!("{PRELUDE}defaults x\n    {line}\n")),
    ];
    assert!(all.iter().any(Vec::is_empty), "{line}: {all:?}");
}

#[test]
fn names_are_unique_and_documented() {
    let mut seen = HashSet::new();
    for row in rows() {
        // Every entry needs a description. Names must also be unique, except for keywords (`bind` occurs in
        // several sections) and actions (which occur in several rule sets).
        assert!(!row.doc.is_empty(), "{} has no doc", row.name);
        assert!(row.doc.ends_with('.'), "{}: {}", row.name, row.doc);
        if row.class != Class::Keyword && row.class != Class::Action {
            assert!(seen.insert((row.class, row.name)), "{} is listed twice", row.name);
        }
    }
    for names in [
        global::KEYWORDS.iter().chain(tune::KEYWORDS).map(|row| row.name).collect::<Vec<_>>(),
        proxy::KEYWORDS.iter().chain(timeout::KEYWORDS).map(|row| row.name).collect(),
        option::OPTIONS.iter().map(|row| row.name).collect(),
    ] {
        let unique: HashSet<_> = names.iter().collect();
        assert_eq!(unique.len(), names.len());
    }
}

#[test]
fn examples_of_keywords_parse() {
    for row in proxy::KEYWORDS.iter().chain(timeout::KEYWORDS) {
        parses_in_a_proxy(row.example);
        assert!(row.example.starts_with(row.name), "{}", row.name);
    }
    for row in option::OPTIONS {
        parses_in_a_proxy(row.example);
        assert!(row.example.starts_with(row.name), "{}", row.name);
    }
    for row in global::KEYWORDS.iter().chain(tune::KEYWORDS) {
        let found = errors(&format!("global\n    {}\n", row.example));
        assert!(found.is_empty(), "{}: {found:?}", row.example);
        assert!(row.example.starts_with(row.name), "{}", row.name);
    }
    for row in crate::section::keywords::udp::KEYWORDS {
        let found = errors(&format!("udp-lb u\n    dgram-bind :514\n    {}\n", row.example));
        assert!(found.is_empty(), "{}: {found:?}", row.example);
    }
    for row in resolvers::KEYWORDS {
        let found = errors(&format!("resolvers r\n    {}\n", row.example));
        assert!(found.is_empty(), "{}: {found:?}", row.example);
    }
    for section in other::SECTIONS {
        for row in section.keywords {
            // Add the lines that the section requires, so that only the example can cause an error.
            let needs = match section.name {
                "fcgi-app" => "docroot /srv\n    ",
                "acme" => "directory https://example.com\n    ",
                "cache" => "total-max-size 4\n    ",
                "program" => "command /bin/true\n    ",
                _ => "",
            };
            let found = errors(&format!("{} x\n    {needs}{}\n", section.name, row.example));
            assert!(found.is_empty(), "{}: {found:?}", row.example);
            assert!(row.example.starts_with(row.name), "{}", row.name);
        }
    }
    for row in cluster::KEYWORDS {
        let nodes = "node lb1 10.0.0.1:7000\n node lb2 10.0.0.2:7000\n node lb3 10.0.0.3:7000\n node w 10.0.0.4:7000\n";
        let address = "virtual-ip 10.0.0.99 interface eth0";
        let (nodes, needs) = match row.name {
            "notify-verify" => (nodes, " notify /bin/true\n"),
            "tie-breaker" => ("node lb1 10.0.0.1:7000\n node lb2 10.0.0.2:7000\n", " pair on\n"),
            _ => (nodes, ""),
        };
        let found = errors(&format!("cluster c\n data-dir d\n {nodes} {address}\n{needs} {}\n", row.example));
        assert!(found.is_empty(), "{}: {found:?}", row.example);
    }
    for row in userlist::KEYWORDS {
        let users = "    user a insecure-password x\n    user b insecure-password x\n";
        let found = errors(&format!("userlist u\n{users}    {}\n", row.example));
        assert!(found.is_empty(), "{}: {found:?}", row.example);
    }
}

#[test]
fn examples_of_bind_and_server_options_parse() {
    for row in bind::OPTIONS {
        let crt = if row.name == "ssl" { "crt f.pem" } else { "" };
        let address = if row.name == "nbconn" { "rhttp@a/b" } else { ":8080" };
        parses_in_a_proxy(&format!("bind {address} {} {} {crt}", row.name, row.example));
    }
    for row in server::OPTIONS {
        let verify = match row.name {
            "ssl" => "verify none",
            "agent-check" => "agent-port 81",
            _ => "",
        };
        // An argument in parentheses follows the name without a space.
        let blank = if row.example.starts_with('(') { "" } else { " " };
        parses_in_a_proxy(&format!("server x 127.0.0.1:80 {}{blank}{} {verify}", row.name, row.example));
    }
}

#[test]
fn examples_of_actions_parse() {
    for row in action::all() {
        let line = &row.example;
        let before = match row.name {
            "lua" => "global\n    lua-load /dev/null\n",
            "do-resolve" => "resolvers dns\n    nameserver a 127.0.0.1:53\n",
            _ => "",
        };
        let found =
            errors(&format!("{before}{PRELUDE}listen x\n    mode http\n    {line}\n    {line} if TRUE\n"));
        assert!(found.is_empty(), "{line}: {found:?}");
        assert!(row.full_name.starts_with(row.ruleset.keyword()), "{}", row.full_name);
    }
    assert_eq!(Kind::ALL.len(), 7);
}

/// Returns a valid argument of the given type.
fn argument(param: Param) -> &'static str {
    match param {
        Param::Str => "1",
        Param::Int => "1",
        Param::Ipv4 | Param::Mask4 => "255.0.0.0",
        Param::Ipv6 | Param::Mask6 => "::1",
        Param::Backend => "b",
        Param::Frontend => "x",
        Param::Server => "b/s",
        Param::Table => "t",
        Param::Userlist => "u",
        Param::Regex => "x",
        Param::Variable | Param::NumberOrVariable => "txn.v",
        Param::ProtobufField => "1.2",
    }
}

/// Formats a call with its first `count` arguments.
fn call(name: &str, signature: &Signature, count: usize) -> String {
    let mut args: Vec<_> = signature.params.iter().take(count).map(|param| argument(*param)).collect();
    // A `virt@` map needs no file. A real file name would make the parser try to read it.
    if (name == "map" || name.starts_with("map_"))
        && let Some(file) = args.first_mut()
    {
        *file = "virt@map";
    }
    if name == "concat"
        && let Some(variable) = args.get_mut(1)
    {
        *variable = "txn.v";
    }
    // The `acl` fetch must reference existing ACLs.
    if name == "acl" {
        args.fill("TRUE");
    }
    // The name of a script's function is the row's first argument.
    let name = if name == "lua" { "lua.a" } else { name };
    if name == "lua.a" {
        args.truncate(signature.params.len() - 1);
    }
    if args.is_empty() { name.to_owned() } else { format!("{name}({})", args.join(",")) }
}

/// Returns two sample calls of a fetch or converter: one with the fewest arguments and one with the most.
/// The optional arguments of `regsub` and `set-var` are left out, because they accept only specific values.
fn calls(name: &str, signature: &Signature) -> Vec<String> {
    let max_args =
        if matches!(name, "regsub" | "set-var") { signature.required } else { signature.params.len() };
    let min_args = if name == "http_auth" { signature.required.max(1) } else { signature.required };
    vec![call(name, signature, min_args), call(name, signature, max_args)]
}

fn expressions_parse(expressions: &[String]) {
    let lines: Vec<_> = expressions
        .iter()
        .enumerate()
        .map(|(index, expression)| format!("    acl a{index} {expression} -m found\n"))
        .collect();
    let found = errors(&format!(
        "{PRELUDE}listen x\n    mode http\n    stick-table type ip size 1k\n{}",
        lines.concat()
    ));
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn fetches_parse() {
    // `http_auth_group` needs a group name as its pattern.
    let rows = fetch::all().filter(|row| row.name != "http_auth_group");
    let all: Vec<_> = rows.flat_map(|row| calls(row.name, &Signature::parse(row.args))).collect();
    expressions_parse(&all);
    assert!(fetch::all().all(|row| row.reach != 0));
}

#[test]
fn converters_parse() {
    let source = |input| match input {
        Type::Sint | Type::Bool => "int(1)",
        Type::Addr | Type::Ipv4 | Type::Ipv6 => "src",
        Type::Meth => "method",
        Type::Bin => "bin(00)",
        Type::Str | Type::Any => "str(a)",
    };
    let all: Vec<_> = converter::all()
        .flat_map(|row| {
            let calls = calls(row.name, &Signature::parse(row.args));
            calls.into_iter().map(|call| format!("{},{call}", source(row.input)))
        })
        .collect();
    expressions_parse(&all);
}

#[test]
fn types_are_checked_between_fetch_and_converters() {
    for (expression, good) in [
        ("src,ipmask(24)", true),
        ("src,lower", true),
        ("method,lower", true),
        ("int(1),add(2)", true),
        ("bool(true),ipmask(24)", false),
        ("bin(00),add(1)", false),
        ("path,field(1)", false),
        ("path,nothing", false),
        ("int(x)", false),
        ("int(1", false),
    ] {
        let found = errors(&format!("listen x\n    mode http\n    acl a {expression} -m found\n"));
        assert_eq!(found.is_empty(), good, "{expression}: {found:?}");
    }
}

#[test]
fn predefined_acls_are_known_and_sorted() {
    let names: Vec<_> = super::acl::PREDEFINED.iter().map(|row| row.0).collect();
    assert!(names.is_sorted());
    assert!(super::acl::KEYWORDS.is_sorted_by_key(|row| row.0));
    for name in names {
        let found = errors(&format!("listen x\n    mode http\n    http-request deny if {name}\n"));
        assert!(found.is_empty(), "{name}: {found:?}");
    }
}
