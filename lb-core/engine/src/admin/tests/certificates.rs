//! Tests of the certificate commands.

use super::*;
use crate::compile::compile;
use haproxy_cfg_parser::{Diagnostic, Source, SystemWorld, parse};
use lb_proxy::testing::options;
use lb_tls::FileCopy;
use lb_wire::change::tls::{Edit, Kind, Secret};
use std::path::Path;

const SECTIONS: &str = "crt-store web
 crt-base DIR
 key-base DIR
 load crt alone.crt key alone.key alias one
defaults
 mode http
 timeout client 5s
 timeout server 5s
 timeout connect 5s
frontend f
 bind 127.0.0.1:18443 ssl crt DIR/a.pem crt-list DIR/list
 bind 127.0.0.1:18444 ssl tls-ticket-keys DIR/tickets crt DIR/vouched.pem ca-file DIR/root.crt crl-file DIR/revoked.pem verify optional strict-sni
frontend g
 bind 127.0.0.1:18445 ssl tls-ticket-keys DIR/short.tickets crt DIR/folder crt @web/one
backend b
 server s 127.0.0.1:1 ssl verify required ca-file DIR/other.crt crt DIR/new.pem
";

const LIST: &str = "# certificates\nDIR/a.pem [alpn h2 verify none] a.test\n\
    DIR/b.pem [ssl-min-ver TLSv1.2] *.b.test !no.b.test\nDIR/b.pem *\n";

fn files() -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tls/src/testdata")
}

/// Replaces each `{FILE}` placeholder in a command with that file's contents.
fn filled(command: &str) -> String {
    let mut text = command.replace("\\n", "\n");
    while let Some((before, rest)) = text.split_once('{') {
        let (file, after) = rest.split_once('}').unwrap();
        let content = std::fs::read_to_string(files().join(file)).unwrap();
        text = format!("{before}{}{after}", content.trim_end());
    }
    text
}

/// Compiles the test configuration with its certificate files in a temporary directory, and then deletes the
/// directory. Returns the compiled configuration, the directory's path and the warnings.
fn compiled(name: &str) -> (Arc<Plan>, String, Vec<Diagnostic>) {
    let folder = std::env::temp_dir().join(format!("lb-{name}-{}", std::process::id()));
    let dir = folder.to_str().unwrap();
    std::fs::create_dir_all(folder.join("folder")).unwrap();
    for file in std::fs::read_dir(files()).unwrap().flatten() {
        std::fs::copy(file.path(), folder.join(file.file_name())).unwrap();
    }
    std::fs::copy(files().join("old.pem"), folder.join("folder/x.pem")).unwrap();
    std::fs::write(folder.join("list"), LIST.replace("DIR", dir)).unwrap();
    // The expected responses, recorded from HAProxy, contain configuration line numbers. Prepend two lines so
    // that the numbers match.
    let text = format!("global\n\n{}", SECTIONS.replace("DIR", dir));
    let (config, _) = parse(&[Source::new("t.cfg", text)], &SystemWorld::default());
    let (plan, findings) = compile(&Arc::new(config), &options(None)).unwrap();
    std::fs::remove_dir_all(&folder).unwrap();
    (Arc::new(plan), dir.to_owned(), findings)
}

/// Two nodes start with the same certificate files. One edits them and replicates the changed files to the
/// other. Both must then show the same certificates.
#[test]
fn replicated_copies_match_direct_edits() {
    let (sender, dir, _) = compiled("copies");
    let (receiver, _, _) = compiled("copies");
    let text = |file: &str| Secret(std::fs::read_to_string(files().join(file)).unwrap());
    let path = |file: &str| format!("{dir}/{file}");
    let ticket = Secret(base64::Engine::encode(&base64::engine::general_purpose::STANDARD, [9; 80]));
    let edits = [
        Edit::Set(Kind::Certificate, path("a.pem"), text("new.pem"), false),
        Edit::Commit(Kind::Certificate, path("a.pem")),
        Edit::New(Kind::Certificate, path("further.pem")),
        Edit::Set(Kind::Certificate, path("further.pem"), text("b.pem"), false),
        Edit::Commit(Kind::Certificate, path("further.pem")),
        Edit::Enlist(path("list"), format!("{} [alpn h2] further.test", path("further.pem"))),
        Edit::Strike(path("list"), format!("{}:3", path("b.pem"))),
        Edit::Set(Kind::Authorities, path("root.crt"), text("other.crt"), true),
        Edit::Commit(Kind::Authorities, path("root.crt")),
        Edit::Ticket(path("tickets"), ticket),
    ];

    let shown = |plan: &Plan| {
        let store = &plan.store;
        let certificates = ["a.pem", "further.pem"].map(|file| store.show_certificate(&path(file)));
        let tickets = store.show_ticket_keys("*");
        let lists = store.show_lists(Some(&path("list")), true);
        (certificates, tickets, lists, store.show_ca_file(&path("root.crt")))
    };

    let before = shown(&sender);
    let mut copies = Vec::new();
    for edit in &edits {
        sender.store.edit(edit, true).unwrap();
        copies.extend(sender.store.copies(edit));
    }

    assert_eq!(copies.len(), 6);
    for copy in &copies {
        assert_eq!(receiver.store.apply_copy(copy, true), Ok(true), "{}", copy.key());
    }
    assert_eq!(shown(&receiver), shown(&sender));
    assert_ne!(shown(&receiver), before);

    // A node must ignore a replicated certificate if its own file on disk differs from the sender's. Simulate
    // that with a wrong `base`, the hash of the sender's file.
    let older = FileCopy { base: 1, ..copies[0].clone() };
    assert_eq!(receiver.store.apply_copy(&older, false), Ok(false));
}

#[test]
fn a_directory_keeps_the_ocsp_update_setting_of_a_crt_list() {
    let (sender, dir, _) = compiled("directory");
    let (receiver, _, _) = compiled("directory");
    let name = format!("{dir}/folder/y.pem");
    let text = std::fs::read_to_string(files().join("asked.pem")).unwrap();

    for edit in [
        Edit::New(Kind::Certificate, name.clone()),
        Edit::Set(Kind::Certificate, name.clone(), Secret(text), false),
        Edit::Commit(Kind::Certificate, name.clone()),
        Edit::Enlist(format!("{dir}/list"), format!("{name} [ocsp-update on]")),
        Edit::Enlist(format!("{dir}/folder"), name.clone()),
    ] {
        sender.store.edit(&edit, true).unwrap();
        for copy in sender.store.copies(&edit) {
            assert_eq!(receiver.store.apply_copy(&copy, true), Ok(true), "{}", copy.key());
        }
    }
    for plan in [sender, receiver] {
        assert_eq!(plan.store.updates.due().iter().map(|update| &update.name).collect::<Vec<_>>(), [&name]);
    }
}

/// Joins the lines of a signature's hex dump, whose heading and indentation depend on the TLS library.
fn join_hex_lines(text: &str) -> String {
    let text = text.replace("    Signature Value:\n", "").replace("\n         ", "\n        ");
    text.replace(":\n        ", ":")
}

/// Replays commands recorded from HAProxy and reports every response that differs.
#[tokio::test]
async fn certificate_responses_match_haproxy() {
    let (plan, dir, findings) = compiled("certificates");
    let dir = dir.as_str();
    let found: Vec<_> = findings.iter().map(|finding| finding.message.replace(dir, "DIR")).collect();
    let old = "[t.cfg:16] : the certificate 'DIR/folder/x.pem' expired on Feb  1 00:00:00 2026 GMT.";
    assert_eq!(found, [old]);

    let context = context_for(plan);
    let mut wrong = Vec::new();
    for case in include_str!("../testdata/certificates-3.2.26.txt").split("\n== ").skip(1) {
        let (command, expected) = case.split_once('\n').unwrap();
        let end = if command.contains("<<") { "\n\n" } else { "\n" };
        let input = filled(&command.replace("DIR", dir)) + end;
        let answer =
            run_as(&context, Level::Admin, &input).await.replace(dir, "DIR").replace(lb_tls::REMEDY, "");
        let answer = join_hex_lines(&answer);
        let expected = join_hex_lines(expected);
        // The recorded HAProxy output has two spaces after the ALPN list. Accept one space as well.
        if answer.trim_end() != expected.replace("  ", " ").trim_end()
            && answer.trim_end() != expected.trim_end()
        {
            wrong.push(format!("{command}\n{answer}instead of\n{expected}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
