//! `http-request jwt-auth`.

pub(crate) mod issuer;
mod keys;
mod tokens;

use crate::support::client::{Connection, get};
use crate::support::compare::{EXPORTER, jail};
use crate::support::{message::Message, program::Program, site::Site};
use std::process::{Command, Stdio};

/// Returns a proxy that responds with the subject of a valid token, and reports a rejection in `x-error`.
fn config(rules: &str) -> String {
    format!(
        "{EXPORTER}frontend api\n bind <0>\n {rules}\n http-after-response set-header x-error %[jwt.error]\n \
         http-request return content-type text/plain lf-string %[jwt.claim(sub)]\n"
    )
}

fn present(site: &Site, token: &str) -> Message {
    get(site.at[0], "/", &[("authorization", &format!("Bearer {token}"))])
}

#[test]
fn tokens_of_oidc_provider_are_accepted_through_rotations_and_an_outage() {
    const ALGORITHMS: &str = "RS256,RS384,RS512,PS256,PS384,PS512,ES256,ES384,ES512,EdDSA,Ed25519";
    let Some(node) = lb_harness::debian::OIDC_NODE.require() else { return };
    let mut site = Site::new();
    let address = site.at[2];
    let provider = Program::start(
        Command::new(node)
            .arg(concat!(env!("LB_ROOT"), "/tests/suites/modules/jwt/provider.cjs"))
            .arg(address.to_string())
            .stderr(Stdio::null()),
        address,
    );

    let issue = |resource: &str, scope: &str| {
        let headers = [
            ("authorization", "Basic c2hvcDpzZWNyZXQ="),
            ("content-type", "application/x-www-form-urlencoded"),
        ];
        let form = format!("grant_type=client_credentials&resource={resource}&scope={scope}");
        let reply =
            Connection::open(address, false, None).unwrap().send("POST", "/token", &headers, &form).unwrap();
        let json: serde_json::Value = serde_json::from_slice(&reply.body).unwrap();
        json["access_token"].as_str().unwrap_or_else(|| panic!("{json}")).to_owned()
    };

    let config = config(&format!(
        "http-request jwt-auth jwks http://<2>/jwks issuer http://<2> audience urn:api algorithm {ALGORITHMS} \
         type at+jwt scope read min-refresh 10ms timeout 60s"
    )) + jail(&site);
    let first = issue("urn:api", "read");
    site.start(&config);
    assert_eq!(present(&site, &first).text(), "shop");
    assert_eq!(present(&site, &issue("urn:other", "read")).status, 401);
    assert_eq!(present(&site, &issue("urn:api", "write")).status, 403);

    for algorithm in ALGORITHMS.split(',') {
        assert_eq!(get(address, &format!("/rotate/{algorithm}"), &[]).status, 200);
        let token = issue("urn:api", "read");
        let other = issue("urn:api", "read+write");
        assert_eq!(present(&site, &token).text(), "shop", "{algorithm}");
        let mixed = [other.rsplit_once('.').unwrap().0, token.rsplit_once('.').unwrap().1].join(".");
        assert_eq!(present(&site, &mixed).header("x-error"), Some("signature"), "{algorithm}");
    }

    drop(provider);
    // A change of `nbthread` starts a new worker.
    for threads in [1, 2, 1] {
        site.threads = threads;
        site.reload(&config.replace("60s", "50s"));
        assert_eq!(present(&site, &first).text(), "shop");
    }
}

#[test]
fn mistakes_are_reported_together() {
    let site = Site::new();
    let rule = "http-request jwt-auth jwks http://idp.test/ issuer a audience b algorithm RS256";
    let rules = format!(
        "http-request jwt-auth jwks ftp://a algorithm HS256 refresh 0 colour red
         {rule}
         {rule} refresh 1m
         http-request deny if {{ jwt.claim -m found }}
         {} ca-file absent.pem",
        rule.replace("http:", "https:")
    );
    let messages = site.check(&config(&rules)).unwrap_err();
    for expected in [
        "'jwks' expects",
        "not 'HS256'",
        "'refresh' expects",
        "unknown option 'colour'",
        "'issuer' is required",
        "'audience' is required",
        "without TLS",
        "must be the same",
        "name of a claim",
        "absent.pem",
    ] {
        assert!(messages.contains(expected), "{expected}: {messages}");
    }
}

#[test]
fn rehearsals_check_claims_without_a_download() {
    let site = Site::new();
    let key = issuer::Key::new("a");
    let issuer = issuer::Issuer::start(&key);
    let rules =
        |user: &str| config(&format!("{}\n http-request deny if {{ jwt.claim(sub) {user} }}", issuer.rule()));
    let run = |args: &[&str]| {
        let output = Command::new(&site.program).args(args).current_dir(site.directory()).output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };

    site.configure(&rules("ann"));
    let url = format!("http://{}/", site.at[0]);
    let header = format!("Authorization: Bearer {}", key.token());
    for (option, value, status) in
        [("-H", "A: b", 401), ("-H", header.as_str(), 403), ("--assume", "jwt-auth=continue", 200)]
    {
        let output = run(&["explain", "-f", "haproxy.cfg", option, value, &url]);
        assert!(output.contains(&format!("Result: status {status}")), "{output}");
    }

    std::fs::rename(site.path("haproxy.cfg"), site.path("old.cfg")).unwrap();
    site.configure(&rules("bob"));
    let output = run(&["diff", "old.cfg", "haproxy.cfg"]);
    assert!(output.contains("jwt.claim(sub)=bob"), "{output}");

    site.configure(&rules("ann").replace("audience api", "audience other"));
    let output = run(&["diff", "old.cfg", "haproxy.cfg"]);
    assert!(output.contains("Authorization") && output.contains("401"), "{output}");
    assert_eq!(issuer.downloads(), 0);
}

#[test]
fn a_claim_that_is_read_too_early_is_reported() {
    let site = Site::new();
    for (frontend, backend, is_reported) in [
        ("DENY\n AUTH", "", true),
        ("DENY", "AUTH", true),
        ("", "DENY\n AUTH", true),
        ("", "DENY", true),
        ("AUTH\n tcp-request content reject if banned", "", true),
        ("AUTH if banned", "", true),
        ("acl nested acl(!banned)\n use_backend b if nested", "AUTH", true),
        ("http-request set-header x %[jwt.claim(sub)]", "AUTH", true),
        ("AUTH\n DENY\n use_backend b if banned", "DENY\n AUTH", false),
        ("http-response deny if banned", "AUTH\n DENY", false),
    ] {
        let config = format!("frontend f\n bind <0>\n acl banned jwt.claim(sub) a\n {frontend}\n default_backend b\nbackend b\n {backend}")
            .replace("DENY", "http-request deny if { jwt.claim(sub) a }")
            .replace("AUTH", "http-request jwt-auth jwks http://<1>/ issuer a audience b algorithm RS256");
        for reader in ["jwt.claim(sub)", "var(txn.jwt_auth.claims),lower"] {
            let config = config.replace("jwt.claim(sub)", reader);
            assert_eq!(site.check(&config).unwrap().contains("has no value here"), is_reported, "{config}");
        }
    }
}
