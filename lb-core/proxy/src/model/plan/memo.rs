//! Results that the proxies of one compilation share, so that none has to search or repeat the work of the others.

use crate::base::access::Analysis;
use crate::base::http::message::Message;
use crate::model::auth::Users;
use crate::model::sample::origin::{self, VariableOrigins};
use haproxy_cfg_parser::model::Config;
use openssl::pkey::{PKey, Public};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

#[derive(Default)]
pub(crate) struct Memo {
    /// The positions in `Config::proxies` by name. A frontend and a backend may share a name.
    positions: OnceLock<HashMap<String, Vec<usize>>>,
    variable_origins: OnceLock<VariableOrigins>,
    pub(super) access: OnceLock<Analysis>,
    error_pages: Mutex<foldhash::HashMap<PageSource, Arc<Message>>>,
    /// The literal parts of formats, which an `lf-file` can make large.
    texts: Mutex<foldhash::HashSet<Arc<[u8]>>>,
    /// The keys of JWT converters, by the content of their file.
    pub(crate) public_keys: Mutex<HashMap<Vec<u8>, PKey<Public>>>,
    /// The compiled userlists by name.
    pub(crate) userlists: Mutex<HashMap<String, Arc<Users>>>,
}

/// The arguments of [`Message::parse`].
#[derive(PartialEq, Eq, Hash)]
struct PageSource {
    status: u16,
    content: Arc<[u8]>,
}

impl Memo {
    /// Returns the positions of the proxies called `name`. Every call must pass the same `config`.
    pub(super) fn positions(&self, config: &Config, name: &str) -> &[usize] {
        let all = self.positions.get_or_init(|| {
            let mut all: HashMap<String, Vec<usize>> = HashMap::new();
            for (position, proxy) in config.proxies.iter().enumerate() {
                all.entry(proxy.name.clone()).or_default().push(position);
            }
            all
        });
        all.get(name).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the origins of the variables that rules set. Every call must pass the same `config`.
    pub(crate) fn variable_origins(&self, config: &Config) -> &VariableOrigins {
        self.variable_origins.get_or_init(|| origin::of_variables(config))
    }

    /// Returns the response in an error file, and parses each distinct one once.
    ///
    /// # Errors
    /// Fails like [`Message::parse`].
    pub(crate) fn error_page(&self, status: u16, content: &Arc<[u8]>) -> Result<Arc<Message>, String> {
        let source = PageSource { status, content: Arc::clone(content) };
        let mut pages = self.error_pages.lock();
        if let Some(known) = pages.get(&source) {
            return Ok(Arc::clone(known));
        }
        let page = Arc::new(Message::parse(status, content)?);
        pages.insert(source, Arc::clone(&page));
        Ok(page)
    }

    /// Returns a copy of `text` that all equal texts share.
    pub(crate) fn shared_text(&self, text: &[u8]) -> Arc<[u8]> {
        let mut texts = self.texts.lock();
        if let Some(known) = texts.get(text) {
            return Arc::clone(known);
        }
        let copy: Arc<[u8]> = Arc::from(text);
        texts.insert(Arc::clone(&copy));
        copy
    }
}
