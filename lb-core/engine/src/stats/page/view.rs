//! Display options in the page's URL suffix, such as `;csv;norefresh;up;scope=web`.

/// The output format of the page.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum OutputFormat {
    #[default]
    Html,
    Csv,
    Typed,
    Json,
    JsonSchema,
}

/// The display options of one request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct View {
    pub(super) form: OutputFormat,
    /// Whether servers that are down are hidden.
    pub(super) up: bool,
    /// Whether servers in maintenance are hidden.
    pub(super) no_maint: bool,
    /// Whether automatic refresh is disabled.
    pub(super) norefresh: bool,
    /// Substring that proxy names must contain to be shown. Empty shows all proxies.
    pub(super) scope: String,
    /// Result code of the previous form submission, or empty if there was none.
    pub(super) status: String,
}

/// Maximum length of the scope filter; the rest is ignored.
const MAX_SCOPE_LEN: usize = 20;

/// The options that select a format. If a URL has several, the first of this list wins.
const FORMATS: [(&str, OutputFormat); 4] = [
    ("json-schema", OutputFormat::JsonSchema),
    ("json", OutputFormat::Json),
    ("typed", OutputFormat::Typed),
    ("csv", OutputFormat::Csv),
];

impl View {
    /// Parses the part of the request target after `stats uri`. Unknown options are ignored, as in
    /// HAProxy.
    pub(super) fn parse(rest: &str) -> Self {
        let parts = || rest.split([';', '?', '&']);
        // HAProxy searches for `;WORD`, whatever follows it.
        let has = |word: &str| {
            parts().any(|part| part == word) || rest.split(';').skip(1).any(|part| part.starts_with(word))
        };
        let value = |name: &str| parts().find_map(|part| part.strip_prefix(name)).unwrap_or_default();

        let form = FORMATS.into_iter().find(|&(word, _)| has(word)).map(|(_, form)| form);
        let scope: String = value("scope=").chars().take(MAX_SCOPE_LEN).collect();
        Self {
            form: form.unwrap_or_default(),
            up: has("up"),
            no_maint: has("no-maint"),
            norefresh: has("norefresh"),
            scope: if scope.chars().all(is_name) { scope } else { String::new() },
            status: value("st=").chars().take(4).collect(),
        }
    }

    /// Formats the display options as a URL suffix, such as `;up?scope=web`. The export format (`;csv`) and
    /// the form status (`;st=`) are left out.
    pub(super) fn suffix(&self) -> String {
        let mut text = String::new();
        for (is_set, word) in [(self.up, "up"), (self.no_maint, "no-maint"), (self.norefresh, "norefresh")] {
            if is_set {
                text.push(';');
                text.push_str(word);
            }
        }
        if !self.scope.is_empty() {
            // The scope's form replaces only the query. A scope in the path would outlast it.
            text.push_str("?scope=");
            text.push_str(&self.scope);
        }
        text
    }

    /// Returns true if `name` contains the scope filter, ignoring case.
    pub(super) fn is_in_scope(&self, name: &str) -> bool {
        self.scope.is_empty() || name.to_ascii_lowercase().contains(&self.scope.to_ascii_lowercase())
    }
}

/// Returns true if `c` is allowed in a proxy name.
fn is_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | ':')
}
