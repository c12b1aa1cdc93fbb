//! Tests of the reuse of ACL and map files by a reload, and of their validation without indexes.
#![allow(clippy::unwrap_used)]

use super::{Options, Plan, PlanUse, compile, succeed};
use crate::base::pattern::{ListCache, Reference};
use crate::testing::options;
use haproxy_cfg_parser::{Diagnostic, Source, SystemWorld, parse};
use std::sync::Arc;
use tempfile::NamedTempFile;

const MAP_RULE: &str = "http-request set-header x %[src,map_ip(FILE)]";
const ACL_RULE: &str = "http-request deny if { src -n -M -f FILE }";

/// A map of 300 networks, which is enough for an ACL to be indexed.
struct MapFile(NamedTempFile);

impl MapFile {
    fn new(last_line: &str) -> Self {
        let file = Self(NamedTempFile::new().unwrap());
        file.write(last_line);
        file
    }

    fn write(&self, last_line: &str) {
        let line = |number: u32| format!("10.{}.{}.0/24 7\n", number / 256, number % 256);
        let lines: String = (0..300).map(line).collect();
        std::fs::write(self.0.path(), lines + last_line).unwrap();
    }

    /// Compiles `rule`, and returns the plan if it is valid, with all messages.
    fn compile(
        &self,
        rule: &str,
        previous: Option<&Plan>,
        plan_use: PlanUse<'_>,
    ) -> (Option<Plan>, Vec<String>) {
        let rule = rule.replace("FILE", self.0.path().to_str().unwrap());
        let text = format!(
            "frontend f
                mode http
                bind 127.0.0.1:80
                {rule}\n"
        );
        let (config, _) = parse(&[Source::new("test.cfg", text)], &SystemWorld::default());
        let messages =
            |findings: Vec<Diagnostic>| findings.into_iter().map(|finding| finding.message).collect();
        match compile(&Arc::new(config), &Options { plan_use, ..options(previous) }) {
            Ok((plan, findings)) => (Some(plan), messages(findings)),
            Err(findings) => (None, messages(findings)),
        }
    }

    fn load(&self, rule: &str, previous: Option<&Plan>) -> Plan {
        self.compile(rule, previous, PlanUse::Traffic).0.unwrap()
    }
}

fn list(plan: &Plan) -> &Reference {
    plan.references.iter().find(|list| list.file.is_some()).unwrap()
}

fn first_key(plan: &Plan) -> Arc<str> {
    Arc::clone(&list(plan).versions().entries().next().unwrap().key)
}

fn matches(plan: &Plan, address: &str) -> bool {
    list(plan).find(address)[0].contains("=yes")
}

#[test]
fn a_reload_shares_only_an_unchanged_file() {
    for rule in [MAP_RULE, ACL_RULE] {
        let file = MapFile::new("192.0.2.1 7");
        let old = file.load(rule, None);
        let same = file.load(rule, Some(&old));
        assert!(Arc::ptr_eq(&first_key(&old), &first_key(&same)));
        assert_eq!(list(&old).origin(), list(&same).origin());

        file.write("192.0.2.2 7");
        let changed = file.load(rule, Some(&same));
        assert!(matches(&changed, "192.0.2.2"), "{rule}");
        assert!(!matches(&changed, "192.0.2.1"), "{rule}");
        assert!(matches(&same, "192.0.2.1"), "{rule}");
    }
}

#[test]
fn edits_reach_a_plan_that_shares_the_file_only_by_inheritance() {
    for rule in [MAP_RULE, ACL_RULE] {
        let file = MapFile::new("192.0.2.1 7");
        let mut running = file.load(rule, None);
        let key = first_key(&running);
        list(&running).change(|versions| versions.delete("192.0.2.1")).unwrap();
        list(&running).change(|versions| versions.add(None, "192.0.2.2", Some("7"), "map")).unwrap();

        for _ in 0..2 {
            let new = file.load(rule, Some(&running));
            assert!(matches(&new, "192.0.2.1") && !matches(&new, "192.0.2.2"), "{rule}");
            succeed(&running, &new);
            assert!(!matches(&new, "192.0.2.1") && matches(&new, "192.0.2.2"), "{rule}");
            assert!(Arc::ptr_eq(&key, &first_key(&new)));
            running = new;
        }

        // The edits have left the shared entries of the file as they were.
        list(&running).inherit(list(&running).configured().clone());
        assert!(matches(&running, "192.0.2.1") && !matches(&running, "192.0.2.2"), "{rule}");
    }
}

#[test]
fn an_acl_with_other_inline_patterns_gets_another_index() {
    let file = MapFile::new("");
    let old = file.load("http-request deny if { src -M -f FILE 192.0.2.1 }", None);
    let new = file.load("http-request deny if { src -M -f FILE 192.0.2.2 }", Some(&old));
    assert!(matches(&new, "192.0.2.2"));
    assert!(!matches(&new, "192.0.2.1"));
}

#[test]
fn validation_builds_no_index() {
    let file = MapFile::new("192.0.2.1 7");
    let (plan, _) = file.compile(MAP_RULE, None, PlanUse::Validation(&ListCache::default()));
    assert!(!matches(&plan.unwrap(), "192.0.2.1"));
}

#[test]
fn validation_reports_the_same_messages_as_loading() {
    let cases = [
        (MAP_RULE, "nonsense 7", "not a valid network address at line 301"),
        (ACL_RULE, "nonsense 7", "not a valid IPv4 or IPv6 address at line 301"),
        (MAP_RULE, "192.0.2.1 7\u{a0}", "a no-break space"),
        ("http-request set-header x %[src,map_ip_int(FILE)]", "192.0.2.1 x", "not an integer at line 301"),
        ("http-request set-header x %[path,map_reg(FILE)]", "a( 7", "at line 301"),
        ("http-request set-header x %[src_port,map_int(FILE)]", "", "at line 1 "),
        ("http-request deny if { path -m reg -M -f FILE }", "a( 7", "at line 301"),
    ];
    for (rule, last_line, expected) in cases {
        let file = MapFile::new(last_line);
        let (loaded, messages) = file.compile(rule, None, PlanUse::Traffic);
        assert!(messages.iter().any(|message| message.contains(expected)), "{rule}: {messages:?}");

        // The same bytes have been found valid for another use.
        let earlier = file.load("http-request set-header x %[path,map_str(FILE)]", None);
        let (validated, repeated) = file.compile(rule, None, PlanUse::Validation(&earlier.list_cache));
        assert_eq!(repeated, messages);
        assert_eq!(validated.is_some(), loaded.is_some());
    }
}
