//! `lb version`, and `-v` with its variants.

use super::errors::{report, wrong_usage};
use crate::cli::VersionForm;
use crate::cli::message::show;
use crate::cli::version::{BRANCH, COMPATIBLE, DATE, FEATURES, VERSION, features};
use lb_proxy::base::http::compression::Coding;
use lb_proxy::model::module;
use std::fmt::Write;

const USAGE: &str = "\
Usage: lb version

Prints the version, as 'lb -v' does. 'lb -vq' prints only its number, and 'lb -vv' adds the build options.
";

pub(super) fn run(words: &[String]) -> u8 {
    match words.first().map(String::as_str) {
        None => show(&text(VersionForm::Plain)),
        Some("-h" | "--help") => show(USAGE),
        Some(word) => {
            return report(wrong_usage(format!("Unexpected argument '{word}'.")), "version", USAGE, 1);
        }
    }
    0
}

/// Returns the output of `-v`, `-vv`, `-vq`, `-vqs` or `-vqb`.
pub(super) fn text(form: VersionForm) -> String {
    match form {
        VersionForm::Quiet => format!("{VERSION}\n"),
        VersionForm::Short => format!("{COMPATIBLE}\n"),
        VersionForm::Branch => format!("{BRANCH}\n"),
        VersionForm::Plain => banner(),
        VersionForm::Build => banner() + &build_options(),
    }
}

fn banner() -> String {
    let mut text = format!(
        "HAProxy version {VERSION} {DATE} - this is lb, a HAProxy-compatible load balancer\n\
         Status: development, not an HAProxy Technologies or HAProxy community build\n"
    );
    if let Ok(system) = nix::sys::utsname::uname() {
        let parts = [system.sysname(), system.release(), system.version(), system.machine()];
        let parts: Vec<_> = parts.iter().map(|part| part.to_string_lossy()).collect();
        let _ = writeln!(text, "Running on: {}", parts.join(" ")); // writing to a String cannot fail
    }
    text
}

fn build_options() -> String {
    let target = if cfg!(target_env = "musl") { "linux-musl" } else { "linux-glibc" };
    let options: Vec<String> =
        features().filter(|name| !name.starts_with("HAVE_")).map(|name| format!("USE_{name}=1")).collect();
    let list: Vec<String> = FEATURES
        .iter()
        .map(|feature| format!("{}{}", if (feature.is_on)() { '+' } else { '-' }, feature.name))
        .collect();
    let codings = Coding::ALL.map(|(name, coding)| format!("{name}(\"{}\")", coding.token().unwrap_or(name)));
    let services = module::rows(|module| module.services).map(|spec| format!(" {}", spec.name));
    let filters =
        module::rows(|module| module.filters).map(|spec| format!("\t[{}] {}\n", spec.label, spec.name));
    let modules: Vec<&str> = module::all().iter().map(|module| module.name).collect();

    format!(
        "Build options :\n  TARGET  = {target}\n  CPU     = {arch}\n  CC      = rustc\n  OPTIONS = {options}\n\n\
         Feature list : {list}\n\n\
         Built with multi-threading support (MAX_THREADS={threads}, default={default}).\n\
         {tls}\
         Built with Lua version : {lua}\n\
         Built with PCRE2 version : {pcre2}\n\
         Built with mimalloc version : {mimalloc}\n\
         Built with zstd version : {zstd}\n\
         Compression algorithms supported : {codings}\n\
         Built with modules : {modules}\n\n\
         Available polling systems :\n      epoll : pref=300,  test result OK\n\
         Total: 1 (1 usable), will use epoll.\n\n\
         Available services : prometheus-exporter{services}\n\n\
         Available filters :\n{filters}\n",
        codings = codings.join(", "),
        modules = modules.join(" "),
        services = services.collect::<String>(),
        filters = filters.collect::<String>(),
        arch = std::env::consts::ARCH,
        tls = crate::load::tls_library::describe(),
        lua = lb_lua::lua_release(),
        pcre2 = lb_proxy::base::pattern::pcre2_version(),
        mimalloc = crate::sys::memory::allocator_version(),
        zstd = lb_compression::zstd_version(),
        options = options.join(" "),
        list = list.join(" "),
        threads = lb_wire::thread::MAX_THREADS,
        default = crate::load::affinity::usable_cpus(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_find_version_target_and_features() {
        let text = text(VersionForm::Build);
        assert!(text.starts_with("HAProxy version 3.5.0-lb-"));
        let field = |start: &str| {
            let line = text.lines().find(|line| line.contains(start)).unwrap_or_default();
            line.split_once([':', '=']).map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
        };
        assert!(field("TARGET").starts_with("linux-"));
        assert!(field("Feature list").split(' ').any(|word| word == "+THREAD"));
        assert_eq!(field("Available services"), "prometheus-exporter api");
    }

    #[test]
    fn each_bundled_library_has_its_version() {
        let text = text(VersionForm::Build);
        for (library, start) in [
            ("SSL library", if lb_tls::SYSTEM_HEADERS.is_some() { "OpenSSL " } else { "AWS-LC " }),
            ("Lua", "Lua 5.4."),
            ("PCRE2", "10."),
            ("mimalloc", "3."),
            ("zstd", "1."),
        ] {
            let prefix = format!("Built with {library} version : {start}");
            let rest = text.lines().find_map(|line| line.strip_prefix(prefix.as_str())).unwrap_or_default();
            assert!(rest.starts_with(|first: char| first.is_ascii_digit()), "{prefix}\n{text}");
        }
    }

    #[test]
    fn features_are_sorted_and_unique() {
        assert!(FEATURES.windows(2).all(|pair| pair[0].name < pair[1].name));
    }
}
