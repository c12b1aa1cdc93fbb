//! List files as editors save them, and the diagnostics for their entries.

use crate::support::{client::get, compare::on_both, pki::Ca, site::Site};

const FRONTEND: &str = "frontend f\n bind <0>\n";

#[test]
fn lists_are_read_in_every_encoding() {
    let encodings: [fn(&str) -> Vec<u8>; 5] = [
        |text| text.replace('\n', "\r").into(),
        |text| text.replace('\n', "\r\r\n").into(),
        |text| text.lines().flat_map(|line| format!("\u{feff}{line}\r\n").into_bytes()).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        |text| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect(),
    ];

    let mut site = Site::new();
    let pem = Ca::new(site.directory(), "ca.pem").issue("a.test", 1);
    for encode in encodings {
        site.write("acl", encode("# Private\n/a\n/b\n"));
        site.write("map", encode("/c one\n/d two\n"));
        site.write("crts", encode(&format!("{}\n", pem.display())));
        site.write("keys", encode(&format!("{}\n", "A".repeat(64)).repeat(3)));
        site.write("state", encode("1\n3 b 1 s 127.0.0.1 2 0 7 1 0 1 0 2 0 0 0 0 - 1 -\n"));
        site.start(&format!(
            "global
                 server-state-file state
             {FRONTEND} bind <1> ssl crt-list crts tls-ticket-keys keys
                 http-request deny if {{ path -f acl }}
                 http-request return hdr x %[path,map(map)]
             backend b
                 load-server-state-from-file global
                 server s 127.0.0.1:1"
        ));

        assert_eq!(["/a", "/b", "/c"].map(|path| get(site.at[0], path, &[]).status), [403, 403, 200]);
        assert_eq!(get(site.at[0], "/d", &[]).header("x"), Some("two"));
        assert_eq!(site.stat("b", "s", "weight"), "7");
    }
}

#[test]
fn a_list_that_is_no_text_is_refused_with_the_cause() {
    let site = Site::new();
    let files: [(&[u8], &str); 4] = [
        (b"/\0a\0\n\0", "line 1 has a NUL byte"),
        (b"/a\n\xff\xfe/\0b\0\n\0", "line 2 has a NUL byte"),
        (b"\xff\xfe/\0a\0\n\0/b\n", "starts as UTF-16"),
        (b"/a\n# was\r/b\n", "the comment at line 2 continues after a CR"),
    ];
    for (file, cause) in files {
        site.write("list", file);
        for line in [
            "http-request deny if { path -f list -- }",
            "http-request deny if { path,map(opt@list) -m found }",
            "bind <1> ssl crt-list list",
        ] {
            let error = site.check(&format!("{FRONTEND} {line}")).unwrap_err();
            assert!(error.contains(cause), "{line}: {error}");
        }
    }
}

#[test]
fn spaces_after_an_address_or_a_number_are_ignored() {
    let mut site = Site::new();
    site.write("addresses", "10.0.0.1 \n127.0.0.0/8\t \n");
    site.write("lengths", "2 \n");
    let config = format!("{FRONTEND} http-request deny if {{ src -f addresses }} {{ path_len -f lengths }}");
    assert_eq!(site.check(&config).unwrap(), "");

    site.start(&config);
    assert_eq!(get(site.at[0], "/a", &[]).status, 403);
    assert_eq!(site.cli("del acl addresses 127.0.0.0/8").trim(), "");
    assert_ne!(get(site.at[0], "/a", &[]).status, 403);
}

#[test]
fn patterns_that_are_unlikely_to_match_cause_a_warning() {
    let site = Site::new();
    let check = |test: &str| site.check(&format!("{FRONTEND} http-request deny if {{ {test} }}")).unwrap();
    for entry in ["/b ", "/b\t", "/b # old", "\x1b[32m/b", "/b\u{a0}"] {
        site.write("list", format!("/a\n\n{entry}\n"));
        assert!(check("path -f list").contains("line 3 of file 'list'"), "{entry:?}");
        assert_eq!(check("path -f list --"), "");
    }
    assert!(check("path,map(list) -m found").contains("line 3 of file 'list'"));
}

#[test]
fn invisible_characters_are_reported_with_their_line() {
    let site = Site::new();
    let map = "path,map(list) -m found";
    let cases: [(&str, &[u8], &str); 8] = [
        (map, b"/b\xc2\xa0two", "a no-break space (U+00A0)"),
        (map, b"/b\xa0two", "a no-break space (byte 0xA0)"),
        (map, b"/b \xc2\xa0two", "a no-break space (U+00A0)"),
        (map, b"/b two\xe2\x80\x8b", "an invisible character (U+200B)"),
        ("path -M -f list", b"/b\xe2\x80\x83two", "a special space (U+2003)"),
        ("path -M -f list", b"/b two\xc2\xa0", "a no-break space (U+00A0)"),
        ("path -f list", b"/b\xa0", "a no-break space (byte 0xA0)"),
        ("path -f list", b"/\xc2\xadb", "an invisible character (U+00AD)"),
    ];
    for (test, entry, cause) in cases {
        site.write("list", [&b"/a\n"[..], entry, &b"\n"[..]].concat());
        let config = format!("global\n zero-warning\n{FRONTEND} http-request deny if {{ {test} }}");
        let messages = site.check(&config).unwrap();
        assert!(messages.contains("line 2 of file 'list'") && messages.contains(cause), "{messages}");
    }

    site.write("list", "/a 10\u{a0}km\n");
    assert_eq!(site.check(&format!("{FRONTEND} http-request deny if {{ {map} }}")).unwrap(), "");
}

#[test]
fn invalid_entries_are_reported_with_file_and_line() {
    let site = Site::new();
    for (line, valid, invalid) in [
        ("http-request deny if { src -n -f list }", "10.0.0.1", "10.0.0.0/40"),
        ("http-request deny if { src_port -f list }", "1", "x"),
        ("http-request deny if { path_reg -M -f list }", "a b", "( b"),
        ("http-request deny if { path -m bin -f list }", "00", "0"),
        ("http-request set-header x %[src,map_ip(list)]", "10.0.0.1 a", "10.0.0.0/40 a"),
        ("http-request set-header x %[path,map_str_int(list)]", "a 1", "b x"),
        ("bind <1> ssl crt-list list", "", "absent.pem"),
    ] {
        site.write("list", format!("# Comment\n{}{invalid}\n", format!("{valid}\n").repeat(100)));
        let messages = site.check(&format!("{FRONTEND} {line}")).unwrap_err();
        assert!(messages.contains("at line 102 of file 'list'"), "{messages}");
    }
}

#[test]
fn map_keeps_its_values_when_an_acl_loads_it_first() {
    on_both(|mut site| {
        site.write("map", "/a one\n");
        site.start(&format!(
            "{FRONTEND} http-request deny unless {{ path -M -f map }}\n http-request return hdr x %[path,map(map)]"
        ));
        assert_eq!(get(site.at[0], "/a", &[]).header("x"), Some("one"));
    });
}

#[test]
fn commands_reach_the_lists_of_unused_acls() {
    on_both(|mut site| {
        site.write("list", "/p\n");
        site.write("map", "/a one\n");
        site.start(&format!(
            "{FRONTEND} acl inline path /x
                 acl used path /u
                 acl listed path -f list
                 acl mapped path,map(map) -m str one
                 http-request deny if used
                 http-request return"
        ));
        assert!(site.cli("show acl").contains("2 (list) pattern loaded from file 'list'"));

        for (kind, list) in [("acl", "#0"), ("acl", "list"), ("map", "map")] {
            let entry = if kind == "map" { "/new two" } else { "/new" };
            assert_eq!(site.cli(&format!("add {kind} {list} {entry}")).trim(), "", "{list}");
            assert!(site.cli(&format!("show {kind} {list}")).contains(entry), "{list}");
            assert!(site.cli(&format!("get {kind} {list} /new")).contains("=yes"), "{list}");
        }
        assert_eq!(get(site.at[0], "/new", &[]).status, 200);
        site.cli("add acl #1 /new");
        assert_eq!(get(site.at[0], "/new", &[]).status, 403);
    });
}

#[test]
fn acls_without_patterns_have_ids() {
    on_both(|mut site| {
        site.start(&format!(
            "{FRONTEND} acl secure ssl_fc
                 acl unused ssl_fc
                 acl empty path --
                 http-request deny if secure || empty
                 http-request deny if FALSE
                 http-request deny deny_status 404 if {{ path /a }}
                 http-request return"
        ));
        let shown = site.cli("show acl");
        for line in ["0 () acl 'ssl_fc'", "1 () acl 'ssl_fc'", "3 () acl 'always_false'"] {
            assert!(shown.contains(line), "{shown}");
        }

        site.cli("add acl #2 /b");
        site.cli("add acl #4 /c");
        assert_eq!(["/b", "/c", "/d"].map(|path| get(site.at[0], path, &[]).status), [403, 404, 200]);
    });
}

#[test]
fn commands_keep_the_bytes_of_a_list_in_latin_1() {
    on_both(|mut site| {
        site.write("guests", b"zo\xeb\n");
        site.start(&format!("{FRONTEND} http-request deny unless {{ hdr(user) -f guests }}"));
        site.cli_bytes(b"add acl guests ren\xe9");
        assert_eq!(site.cli_bytes(b"del acl guests zo\xeb").trim_ascii(), b"");

        let shown = site.cli_bytes(b"show acl guests");
        assert_eq!(shown.trim_ascii().split(|byte| *byte == b' ').skip(1).collect::<Vec<_>>(), [b"ren\xe9"]);
    });
}
