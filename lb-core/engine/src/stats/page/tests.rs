#![allow(clippy::unwrap_used)]

use super::*;
use crate::stats::{column, tests::plan};
use lb_wire::change::ServerState;

#[test]
fn url_options_are_parsed() {
    let view = View::parse(";csv;norefresh;up;no-maint;scope=web;st=DONEXX");
    let scope = "web".to_owned();
    let expected = View {
        form: OutputFormat::Csv,
        up: true,
        no_maint: true,
        norefresh: true,
        scope,
        status: "DONE".into(),
    };
    assert_eq!(view, expected);
    assert_eq!(view.suffix(), ";up;no-maint;norefresh?scope=web");
    assert_eq!(View::parse(&view.suffix()).scope, "web");
    assert_eq!(View::parse(";scope=we%<b").scope, "");
    assert_eq!(View::parse("?x;json").form, OutputFormat::Json);
    assert_eq!(View::parse("=&scope=A"), View { scope: "A".into(), ..View::default() });
    assert!(View::parse("?scope=E").is_in_scope("be") && !View::parse("?scope=E").is_in_scope("x"));
    assert_eq!(View::parse("/csv").form, OutputFormat::Html);
}

/// Submits the statistics page's admin form. The request bodies and expected results were recorded from
/// HAProxy 2.6.12.
#[test]
fn form_results_match_haproxy() {
    for (body, code, changes) in [
        ("s=s1&action=drain&b=be", "DONE", 1),
        ("action=drain&s=s1&b=be&x=y", "DONE", 1),
        ("s=s1&action=drain&b=%233", "DONE", 1),
        ("s=s1&s=s2&action=ready&b=be", "DONE", 2),
        ("s=s1&action=stop&b=be", "DONE", 1),
        ("s=s1&action=eagent&b=be", "NONE", 0),
        ("s=s1&action=arunn&b=be", "NONE", 0),
        ("s=s1&s=zz&action=shutdown&b=be", "PART", 1),
        ("s=s1&s=zz&action=ready&b=be", "PART", 1),
        ("s=zz&action=ready&b=be", "ERRP", 0),
        ("s=s1&action=foo&b=be", "ERRP", 0),
        ("s=s1&action=&b=be", "ERRP", 0),
        ("s=s1&action=drain&b=nope", "DENY", 0),
        ("s=s1&action=drain&b=%2399", "DENY", 0),
        ("s=s1&b=be", "NONE", 0),
        ("", "NONE", 0),
        ("x", "NONE", 0),
        ("%zz=%", "NONE", 0),
    ] {
        let submission = form::read(body.as_bytes(), &plan(), |_| true);
        let effects = submission.changes.len() + submission.kill_sessions.len();
        assert_eq!((submission.outcome.code(), effects), (code, changes), "{body}");
    }
    let submission = form::read(b"s=s1&action=maint&b=be", &plan(), |_| true);
    let state = ServerState::Maint;
    assert_eq!(submission.changes, [Change::State { backend: "be".into(), server: "s1".into(), state }]);
    let submission = form::read(b"s=s1&action=maint&b=be", &plan(), |name| name != "be");
    assert_eq!((submission.outcome, submission.changes.len()), (Outcome::Denied, 0));
    let submission = form::read(b"s=s1&action=shutdown&b=be", &plan(), |_| true);
    assert_eq!((submission.changes.len(), submission.kill_sessions.len()), (0, 1));
}

#[test]
fn cross_site_forms_are_detected() {
    let is_cross_site = |headers: &[(&str, &str)]| {
        let mut request = Request::default();
        request.headers.append(b"host", b"lb:8404");
        for (name, value) in headers {
            request.headers.append(name.as_bytes(), value.as_bytes());
        }
        form::is_cross_site(&request)
    };
    assert!(!is_cross_site(&[]));
    assert!(!is_cross_site(&[("origin", "http://lb:8404")]));
    assert!(!is_cross_site(&[("origin", "null"), ("sec-fetch-site", "same-origin")]));
    assert!(is_cross_site(&[("origin", "http://evil")]));
    assert!(is_cross_site(&[("origin", "null")]));
    assert!(is_cross_site(&[("origin", "http://lb:8404"), ("sec-fetch-site", "cross-site")]));
}

#[test]
fn all_names_are_columns() {
    for name in cells::names() {
        assert!(column::named(name).is_some(), "{name}");
    }
}

#[test]
fn html_is_escaped() {
    assert_eq!(html::escaped("<a href=\"x\" b='y'>&"), "&lt;a href=&quot;x&quot; b=&#39;y&#39;&gt;&amp;");
    assert_eq!(html::escaped("plain"), "plain");
}
