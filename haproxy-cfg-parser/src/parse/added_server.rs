//! Parses a server that is added at run time, by `add server` or by service discovery.

use crate::context::{Args, Cx};
use crate::environment::Environment;
use crate::lex::{MAX_WORDS, Word};
use crate::model::{HardeningProfiles, Mode, Place, ServerLine};
use crate::{Config, Diagnostic, World, check, section};

/// A server that has no line in any file, and the settings on which its meaning depends.
#[derive(Debug)]
pub struct AddedServer<'a> {
    /// The server's name.
    pub name: &'a str,
    /// The address and the options, as on a `server` line.
    pub words: &'a [String],
    /// The mode of the server's backend.
    pub mode: Mode,
    /// Whether `ssl-server-verify none` is set, so that TLS needs no CA file.
    pub skips_verification: bool,
    /// The settings that the `from` option names, which the caller has looked up.
    pub origin: Option<ServerLine>,
    /// The profiles that the `http-hardening` option can name.
    pub hardening: HardeningProfiles,
}

/// Returns a configuration that consists of one backend with `server`, and its diagnostics.
pub fn parse_added_server(server: AddedServer<'_>, world: &dyn World) -> (Config, Vec<Diagnostic>) {
    // Copying the environment takes longer than parsing the line.
    let has_variables = server.words.iter().any(|word| word.contains('$'));
    let mut cx =
        if has_variables { Cx::new(&[], world) } else { Cx::with_environment(Environment::default(), world) };
    cx.place = Place { file: "CLI".into(), line: 1 };
    cx.server_verify_off = server.skips_verification;
    cx.runtime_origin = server.origin;
    cx.config.hardening = server.hardening;

    let texts = ["server", server.name].into_iter().chain(server.words.iter().map(String::as_str));
    let words: Vec<Word<'_>> = texts.map(|text| Word { text: text.into(), span: (0, 0) }).collect();
    let args = Args::new(&words);

    // Apply the limits of a line in a file, because the words are stored and printed like one.
    if words.len() > MAX_WORDS {
        cx.error(&args, 0, format!("too many words; the limit is {MAX_WORDS}."));
    } else if words.iter().any(|word| word.text.contains(['\0', '\r', '\n'])) {
        cx.error(&args, 0, "an argument contains a line break or a NUL character.");
    } else {
        section::backend_with_server(&mut cx, server.mode, &args);
        check::check(&mut cx);
    }
    cx.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Severity, SystemWorld};

    fn is_accepted(mode: Mode, skips_verification: bool, words: &[&str]) -> bool {
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        let server = AddedServer {
            name: "s",
            words: &words,
            mode,
            skips_verification,
            origin: None,
            hardening: HardeningProfiles::default(),
        };
        let (_, diagnostics) = parse_added_server(server, &SystemWorld::default());
        diagnostics.iter().all(|diagnostic| diagnostic.severity != Severity::Alert)
    }

    #[test]
    fn the_mode_and_the_default_verification_apply() {
        assert!(is_accepted(Mode::UDP, false, &["udp@127.0.0.1:53"]));
        assert!(!is_accepted(Mode::Tcp, false, &["udp@127.0.0.1:53"]));
        assert!(is_accepted(Mode::Http, true, &["127.0.0.1:443", "ssl"]));
        assert!(!is_accepted(Mode::Http, false, &["127.0.0.1:443", "ssl"]));
    }

    #[test]
    fn words_that_no_line_could_hold_are_refused() {
        assert!(is_accepted(Mode::Http, false, &["127.0.0.1:80", "cookie", "it's"]));
        assert!(!is_accepted(Mode::Http, false, &["127.0.0.1:80", "cookie", "a\r\nb"]));

        let mut words = vec!["127.0.0.1:80"];
        words.extend(["backup"; MAX_WORDS]);
        assert!(!is_accepted(Mode::Http, false, &words));
    }
}
