//! Masks the values of environment variables in reports, which often end up in the logs of a pipeline.
//!
//! With `stats auth "admin:${PASSWORD}"`, a report shows `${PASSWORD}` wherever the value or an encoding of it would
//! appear.

use crate::Report;
use crate::request::basic;
use crate::written::{self, Line};
use haproxy_cfg_parser::Source;
use haproxy_cfg_parser::model::{Config, Statement};
use haproxy_cfg_parser::raw;
use lb_proxy::base::sample::{Sample, Type};
use lb_proxy::model::recorder::{printable, sample_text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// A shorter secret would mask unrelated text.
const MIN_SECRET_LENGTH: usize = 4;
/// With more secrets than this, no more are recorded and the report is refused.
const MAX_SECRETS: usize = 4096;
/// The fields of a report that programs interpret. They have no values, except that `junit` is masked when it is built.
const STRUCTURAL_FIELDS: &[&str] =
    &["$schema", "change", "check", "file", "id", "junit", "kind", "level", "ruleId", "uri", "version"];

/// The values that reports must not show.
#[derive(Default)]
pub(crate) struct Secrets {
    /// The text that replaces each value, or something computed from it.
    masks: Mutex<BTreeMap<String, String>>,
    /// The configuration's files, if there are secrets.
    sources: Vec<Source>,
    /// The words in `sources`. With `MODE=http`, a report can still show `http-request`. They are collected at their
    /// first use, which most reloads never reach.
    written_words: OnceLock<HashSet<String>>,
}

fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '_')
}

fn words_of(sources: &[Source]) -> HashSet<String> {
    let mut words = HashSet::new();
    for source in sources {
        let text = String::from_utf8_lossy(&source.bytes);
        words.extend(text.split(|c: char| !is_in_word(c)).filter(|word| !word.is_empty()).map(str::to_owned));
    }
    words
}

/// Extends `range` of `text` in both directions, over the characters that satisfy `belongs`.
fn extend<'a>(text: &'a str, range: &Range<usize>, belongs: fn(char) -> bool) -> &'a str {
    let start = text[..range.start].trim_end_matches(belongs).len();
    let end = text.len() - text[range.end..].trim_start_matches(belongs).len();
    &text[start..end]
}

/// Returns whether `range` of `text` begins or ends within a number of an IP address, as `10.0.0.1` does in `10.0.0.12`.
fn splits_address(text: &str, range: &Range<usize>) -> bool {
    let is_digit = |c: char| c.is_ascii_hexdigit();
    let is_in_number =
        |index: usize| text[..index].ends_with(is_digit) && text[index..].starts_with(is_digit);
    let word = extend(text, range, |c| c.is_ascii_hexdigit() || matches!(c, '.' | ':'));
    let address = word.trim_end_matches(['.', ':']);
    (is_in_number(range.start) || is_in_number(range.end))
        && (address.parse::<IpAddr>().is_ok() || address.parse::<SocketAddr>().is_ok())
}

/// Lists the environment variables whose values can reach a report, each with whether it expands to several words.
fn used_variables<'a>(lines: &[&'a Line], statements: &'a [Statement]) -> BTreeSet<(&'a str, bool)> {
    let mut names = BTreeSet::new();
    // A directive such as `.if` only tests a value.
    for line in lines
        .iter()
        .copied()
        .filter(|line| !matches!(line.text.split_whitespace().next(), Some(".if" | ".elif")))
    {
        for variable in &line.variables {
            let is_split = line.text.get(variable.span.clone()).is_some_and(|text| text.contains("[*]"));
            names.insert((variable.name.as_str(), is_split));
        }
    }

    let calls = statements.iter().flat_map(|line| &line.words).flat_map(|word| word.split("env(").skip(1));
    names.extend(
        calls.map(|call| (call.split(')').next().unwrap_or_default().trim_matches(['"', '\'']), false)),
    );
    names
}

/// Lists the `USER:PASSWORD` pairs of the user lists and statistics pages.
fn logins(config: &Config) -> Vec<String> {
    let mut logins = Vec::new();
    for user in config.userlists.iter().flat_map(|list| &list.users) {
        logins.push(format!("{}:{}", raw::text(&user.name), raw::text(&user.password)));
    }
    for page in config.proxies.iter().filter_map(|proxy| proxy.stats.as_ref()) {
        logins.extend(
            page.auth.iter().map(|(user, password)| format!("{}:{}", raw::text(user), raw::text(password))),
        );
    }
    logins
}

/// Returns a function that masks the variables of `sources` in a message, such as an error of the parser.
pub fn variable_masker(
    sources: &[Source],
    environment: &HashMap<String, String>,
) -> impl Fn(&str) -> String + use<> {
    let lines = written::lines_with_variables(sources);
    let secrets = Secrets::find(sources, &Vec::from_iter(&lines), &[], &Config::default(), environment);
    move |text: &str| secrets.mask_text(text)
}

impl Secrets {
    /// Finds the values of the variables that `sources` use. The other arguments are derived from `sources`.
    pub(crate) fn find(
        sources: &[Source],
        lines: &[&Line],
        statements: &[Statement],
        config: &Config,
        environment: &HashMap<String, String>,
    ) -> Self {
        let mut secrets = Self::default();
        let logins = logins(config);
        for (name, is_split) in used_variables(lines, statements) {
            let Some(value) = environment.get(name).filter(|value| !value.is_empty()) else { continue };
            let mask = format!("${{{name}}}");
            for login in logins.iter().filter(|login| login.contains(value.as_str())) {
                secrets.lock().insert(basic(login), format!("Basic <login with {mask}>"));
            }
            secrets.add(value, &mask);
            if is_split {
                for word in value.split_whitespace() {
                    secrets.add(word, &mask);
                }
            }
        }

        if !secrets.is_empty() {
            secrets.sources = sources.to_vec();
        }
        secrets
    }

    /// Makes reports show `mask` in place of `value`.
    pub(crate) fn add(&self, value: &str, mask: &str) {
        // Generated requests may contain a secret in another case or encoding, and reports may quote or escape it.
        let forms = [
            value.to_owned(),
            value.to_uppercase(),
            value.to_lowercase(),
            value.replace(' ', "%20").replace('#', "%23"),
            value.replace('\'', r"'\''"),
            value.escape_debug().to_string(),
            printable(value.as_bytes()),
            basic(value).trim_start_matches("Basic ").trim_end_matches('=').to_owned(),
            hex::encode_upper(value),
        ];
        if value.len() >= MIN_SECRET_LENGTH {
            self.lock().extend(forms.map(|form| (form, mask.to_owned())));
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.masks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(crate) fn contains(&self, text: &str) -> bool {
        self.lock().contains_key(text)
    }

    /// Also masks a converter's `output` if it may reveal a secret in its `input`.
    pub(crate) fn track(&self, input: &str, output: &Sample<'_>) {
        let mut bytes = Vec::new();
        output.write_text(&mut bytes);
        // Headers and logs escape control characters in their own ways.
        let mut forms = Vec::from_iter(bytes.split(u8::is_ascii_control).map(printable));
        forms.push(printable(&bytes));
        // The next converter may receive a number or an address in binary.
        forms.extend(output.clone().cast(Type::Bin).as_ref().map(sample_text));
        forms.dedup();
        for form in forms {
            self.track_text(input, form);
        }
    }

    fn track_text(&self, input: &str, output: String) {
        let mut masks = self.lock();
        // The output needs its own mask unless it contains the secret unchanged, which is masked anyway, or is only a
        // copy of the text around the secret.
        let is_revealed = |secret: &str| {
            input.contains(secret)
                && !output.contains(secret)
                && !input.split(secret).any(|rest| rest.contains(&output))
        };
        if output.len() >= MIN_SECRET_LENGTH
            && masks.len() <= MAX_SECRETS
            && let Some(mask) =
                masks.iter().find_map(|(secret, mask)| is_revealed(secret).then(|| mask.clone()))
        {
            masks.entry(output).or_insert(mask);
        }
    }

    pub(crate) fn mask(&self, mut report: Report) -> Result<Report, String> {
        if self.lock().len() > MAX_SECRETS {
            return Err(format!(
                "Cannot mask more than {MAX_SECRETS} secret values. Run the command without the variables."
            ));
        }
        report.text = self.mask_text(&report.text);
        self.mask_json(&mut report.json);
        Ok(report)
    }

    pub(crate) fn mask_text(&self, text: &str) -> String {
        let masks = self.lock();
        let mut found = Vec::new();
        for (secret, mask) in masks.iter() {
            let ranges = text.match_indices(secret.as_str()).map(|(start, _)| start..start + secret.len());
            let ranges =
                ranges.filter(|range| !self.is_in_written_word(text, range) && !splits_address(text, range));
            found.extend(ranges.map(|range| (range, mask)));
        }
        // Of the secrets that start at one position, the longest one contains the others.
        found.sort_by_key(|(range, _)| (range.start, std::cmp::Reverse(range.end)));

        let mut masked = String::with_capacity(text.len());
        let mut position = 0;
        for (range, mask) in found {
            if range.end > position {
                masked.push_str(text.get(position..range.start).unwrap_or_default());
                masked.push_str(mask);
                position = range.end;
            }
        }
        masked + text.get(position..).unwrap_or_default()
    }

    /// Returns whether `range` of `text` is only a part of a word that the configuration has literally.
    fn is_in_written_word(&self, text: &str, range: &Range<usize>) -> bool {
        let word = extend(text, range, is_in_word);
        word.len() > range.len() && self.written_words.get_or_init(|| words_of(&self.sources)).contains(word)
    }

    fn mask_json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.mask_text(text),
            Value::Array(items) => {
                for item in items {
                    self.mask_json(item);
                }
            }
            Value::Object(fields) => {
                for (name, field) in fields {
                    if !STRUCTURAL_FIELDS.contains(&name.as_str()) {
                        self.mask_json(field);
                    }
                }
            }
            _ => {}
        }
    }
}
