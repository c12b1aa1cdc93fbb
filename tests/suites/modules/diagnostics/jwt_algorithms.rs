//! The algorithms and keys that the `jwt_verify` converters accept.

use crate::support::client::get;
use crate::support::site::Site;
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use openssl::hash::MessageDigest;
use openssl::pkey::PKey;
use openssl::rsa::Rsa;
use openssl::sign::Signer;

fn hs256_token(secret: &str) -> String {
    let signed = format!("{}.e30", BASE64.encode(r#"{"alg":"HS256"}"#));
    let key = PKey::hmac(secret.as_bytes()).unwrap();
    let mut signer = Signer::new(MessageDigest::sha256(), &key).unwrap();
    let signature = signer.sign_oneshot_to_vec(signed.as_bytes()).unwrap();
    format!("{signed}.{}", BASE64.encode(signature))
}

#[test]
fn the_name_of_a_key_file_is_no_hmac_secret() {
    let mut site = Site::new();
    site.write("public", PKey::generate_ed25519().unwrap().public_key_to_pem().unwrap());
    let file = site.path("public").display().to_string();

    for (key, expected) in [("secret", "1"), (file.as_str(), "0"), ("missing.pem", "0")] {
        site.start(&format!(
            "frontend f
                bind <0>
                http-request set-var(txn.alg) hdr(token),jwt_header_query('$.alg')
                http-request return hdr result %[hdr(token),jwt_verify(txn.alg,{key})]"
        ));
        let response = get(site.at[0], "/", &[("token", &hs256_token(key))]);
        assert_eq!(response.header("result"), Some(expected), "{key}");
    }
}

#[test]
fn jwt_verify_secret_accepts_only_hmac() {
    let site = Site::running(
        "frontend f
            bind <0>
            http-request set-var(txn.alg) hdr(alg)
            http-request return hdr result %[hdr(token),jwt_verify_secret(txn.alg,name.pem)]",
    );
    for (algorithm, token, expected) in [
        ("HS256", hs256_token("name.pem"), "1"),
        ("HS256", hs256_token("other"), "0"),
        ("RS256", hs256_token("name.pem"), "-2"),
        ("none", "e30.e30.".to_owned(), "-2"),
    ] {
        let response = get(site.at[0], "/", &[("alg", algorithm), ("token", token.as_str())]);
        assert_eq!(response.header("result"), Some(expected), "{algorithm} {token}");
    }

    let config = "frontend f
        bind <0>
        http-request return hdr result %[hdr(token),jwt_verify_secret(RS256,secret)]";
    assert!(site.check(config).unwrap_err().contains("non-HMAC-based tokens"));
}

#[test]
fn jwt_verify_cert_accepts_a_public_key() {
    let key = PKey::from_rsa(Rsa::generate(2048).unwrap()).unwrap();
    let mut signer = Signer::new(MessageDigest::sha256(), &key).unwrap();
    let signature = BASE64.encode(signer.sign_oneshot_to_vec(b"e30.e30").unwrap());

    let mut site = Site::new();
    site.write("public.pem", key.public_key_to_pem().unwrap());
    site.start(
        "frontend f
            bind <0>
            http-request set-var(txn.alg) hdr(alg)
            http-request return hdr result %[hdr(token),jwt_verify_cert(txn.alg,public.pem)]",
    );
    for (algorithm, token, expected) in [
        ("RS256", format!("e30.e30.{signature}"), "1"),
        ("RS256", format!("e30.W10.{signature}"), "0"),
        ("HS256", hs256_token("public.pem"), "-2"),
        ("none", "e30.e30.".to_owned(), "-2"),
    ] {
        let response = get(site.at[0], "/", &[("alg", algorithm), ("token", token.as_str())]);
        assert_eq!(response.header("result"), Some(expected), "{algorithm} {token}");
    }
}

#[test]
fn jwt_verify_is_deprecated_but_passes_zero_warning() {
    let site = Site::new();
    for (setting, warns) in [("zero-warning", true), ("expose-deprecated-directives", false)] {
        let messages = site.check(&format!(
            "global
                {setting}
            frontend f
                bind <0>
                http-request return hdr result %[hdr(token),jwt_verify(HS256,secret)]"
        ));
        assert_eq!(messages.unwrap().contains("'jwt_verify' converter is deprecated"), warns, "{setting}");
    }
}
