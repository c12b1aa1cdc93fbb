//! Tracks `defaults` sections and checks which proxies may inherit from them (manual 4).

use super::draft::Draft;
use crate::context::{Args, Cx, Inheritors};
use crate::model::{NamedDefaults, Place, Proxy, ProxyKind};
use std::collections::HashMap;

/// The `defaults` sections parsed so far.
#[derive(Default)]
pub(crate) struct Defaults {
    all: Vec<DefaultsEntry>,
    /// Index in `all` of the latest `defaults` section. A proxy inherits from it unless the proxy has a
    /// `from` clause.
    latest: Option<usize>,
    named: HashMap<String, usize>,
    /// Maps the index of each proxy that only inherits its statistics page to its [`Draft::shared_stats_page`].
    shared_pages: HashMap<usize, usize>,
}

/// A `defaults` section, with a record of which kinds of sections inherit from it.
struct DefaultsEntry {
    draft: Draft,
    /// True if another section names this one in its `from` clause.
    explicit: bool,
    /// Whether a proxy inherits from this section implicitly, because it was the most recent one.
    implicit: bool,
    inheritors: Inheritors,
}

/// A section that is about to inherit from a `defaults` section.
#[derive(Clone, Copy)]
pub(super) struct Inheritor {
    pub(super) kind: ProxyKind,
    pub(super) is_defaults: bool,
    /// True if the inheriting section has a `from` clause.
    pub(super) explicit: bool,
}

impl Defaults {
    /// Stores a finished `defaults` section for later sections to inherit from.
    pub(super) fn push(&mut self, mut draft: Draft) {
        let index = self.all.len();
        if draft.proxy.stats.is_some() && draft.shared_stats_page.is_none() {
            draft.shared_stats_page = Some(index);
        }
        if !draft.proxy.name.is_empty() {
            self.named.insert(draft.proxy.name.clone(), index);
        }
        self.latest = Some(index);
        self.all.push(DefaultsEntry {
            draft,
            explicit: false,
            implicit: false,
            inheritors: Inheritors::default(),
        });
    }

    /// Records that the proxy at index `proxy` has the statistics page of the `defaults` section at index `page`.
    pub(super) fn record_shared_page(&mut self, proxy: usize, page: usize) {
        self.shared_pages.insert(proxy, page);
    }

    /// Gives each inherited statistics page that lacks accounts or scopes those of the related `defaults` sections.
    ///
    /// In HAProxy, a `defaults` section shares one page with all that derive from it, so a password in any of them
    /// protects every proxy. A file that relies on this must not expose the page in lb.
    pub(super) fn restrict_shared_pages(&self, proxies: &mut [Proxy]) {
        for (index, proxy) in proxies.iter_mut().enumerate() {
            let Some(&shared) = self.shared_pages.get(&index) else { continue };
            let Some(page) = &mut proxy.stats else { continue };
            let related = self.all.iter().filter(|base| base.draft.shared_stats_page == Some(shared));
            for other in related.filter_map(|base| base.draft.proxy.stats.as_ref()) {
                if page.auth.is_empty() && !other.auth.is_empty() {
                    page.auth.clone_from(&other.auth);
                    page.realm = other.realm.clone().or(page.realm.take());
                }
                if page.scope.is_empty() {
                    page.scope.clone_from(&other.scope);
                }
            }
        }
    }

    /// Maps the name of each `defaults` section to the kinds of proxies that inherit from it: frontends,
    /// backends or both.
    pub(super) fn inheritors(&self) -> HashMap<String, Inheritors> {
        let used = self.all.iter().filter(|base| base.inheritors.frontend || base.inheritors.backend);
        used.map(|base| (base.draft.proxy.name.clone(), base.inheritors)).collect()
    }

    /// Returns the named `defaults` sections, in configuration order.
    pub(super) fn finish(self) -> Vec<NamedDefaults> {
        let named = self.all.into_iter().filter(|base| !base.draft.proxy.name.is_empty());
        let keep = |DefaultsEntry { draft, inheritors, .. }: DefaultsEntry| NamedDefaults {
            name: draft.proxy.name.clone(),
            place: draft.proxy.place.clone(),
            base: Box::new(draft.proxy),
            frontend: inheritors.frontend,
        };
        named.map(keep).collect()
    }

    /// Returns the index of the most recent `defaults` section.
    pub(super) fn latest(&self) -> Option<usize> {
        self.latest
    }

    /// Returns the index of the `defaults` section with this name.
    pub(super) fn named(&self, name: &str) -> Option<usize> {
        self.named.get(name).copied()
    }

    /// Returns the location of the `defaults` section at `index`, or `None` if no `from` clause names it.
    pub(super) fn referenced(&self, index: usize) -> Option<&Place> {
        self.all.get(index).filter(|base| base.explicit).map(|base| &base.draft.proxy.place)
    }

    /// Returns the `defaults` section at `index`, and records that `inheritor` inherits from it. Reports an
    /// error if that is not allowed. Warns if the section is inherited both with and without `from`.
    pub(super) fn inherit_from(
        &mut self,
        index: usize,
        inheritor: Inheritor,
        cx: &mut Cx<'_>,
        args: &Args<'_>,
    ) -> Option<&Draft> {
        let base = self.all.get_mut(index)?;
        base.record_inheritor(inheritor);

        // Some sections inherit this `defaults` section with `from`, and others without. This is only a
        // warning, because HAProxy prints an alert but still starts.
        if base.explicit && base.implicit {
            let text = format!(
                "defaults section '{}' (declared at {}) is explicitly referenced by another proxy and implicitly used here. \
             To avoid any ambiguity don't mix both usage. Add a last defaults section not explicitly used or always use \
             explicit references.",
                base.draft.proxy.name, base.draft.proxy.place
            );
            cx.warn(args, 0, text);
        }
        base.check_inheritance(inheritor, cx, args);
        Some(&base.draft)
    }
}

impl DefaultsEntry {
    fn record_inheritor(&mut self, inheritor: Inheritor) {
        self.explicit |= inheritor.explicit;
        self.implicit |= !inheritor.explicit;
        if !inheritor.is_defaults {
            self.inheritors.frontend |= inheritor.kind.is_frontend();
            self.inheritors.backend |= inheritor.kind.is_backend();
        }
    }

    /// Reports an error if `inheritor` would inherit rules or captures that it cannot use.
    fn check_inheritance(&self, inheritor: Inheritor, cx: &mut Cx<'_>, args: &Args<'_>) {
        let proxy = &self.draft.proxy;
        let mut report = |text: &str, at: Option<&Place>| {
            let at = at.map(|place| format!(" (defaults section at {place})")).unwrap_or_default();
            let here = cx.location_prefix();
            cx.alert_word(args, 0, format!("{here}: {text}{at}."));
        };

        let place = Some(&proxy.place);
        let is_backend = !inheritor.is_defaults && inheritor.kind == ProxyKind::Backend;
        if proxy.has_rules() {
            if inheritor.is_defaults {
                report(
                    "a defaults section cannot inherit from a defaults section defining TCP/HTTP rules",
                    place,
                );
            } else if inheritor.kind == ProxyKind::Listen {
                report(
                    "a listen section cannot inherit from a defaults section defining TCP/HTTP rules",
                    None,
                );
            } else if self.inheritors.frontend && self.inheritors.backend {
                report(
                    "frontends and backends cannot inherit from the same defaults section if it defines TCP/HTTP rules",
                    place,
                );
            } else if is_backend
                && !(proxy.tcp_request_connection.is_empty() && proxy.tcp_request_session.is_empty())
            {
                report(
                    "a backend section cannot inherit from a defaults section defining 'tcp-request connection' or \
                     'tcp-request session' rules",
                    place,
                );
            } else if inheritor.kind == ProxyKind::Frontend && !proxy.tcp_response_content.is_empty() {
                report(
                    "a frontend section cannot inherit from a defaults section defining 'tcp-response content' rules",
                    place,
                );
            }
        }

        if (inheritor.is_defaults || is_backend)
            && !(proxy.request_slots.is_empty() && proxy.response_slots.is_empty())
        {
            // The misspelling "capptures" matches HAProxy's message.
            report(
                "backend or defaults sections cannot inherit from a defaults section defining capptures",
                place,
            );
        }
    }
}

impl Proxy {
    /// Returns true if the section has any rules.
    pub(crate) fn has_rules(&self) -> bool {
        self.rules().next().is_some()
    }
}
