//! Opens and closes sections, and dispatches each line to the current section's parser.

pub(crate) mod acme;
pub(crate) mod bind;
pub(crate) mod cache;
pub(crate) mod cluster;
pub(crate) mod crt_store;
pub(crate) mod defaults;
pub(crate) mod draft;
pub(crate) mod fcgi_app;
pub(crate) mod global;
mod hardening;
mod healthcheck;
mod http_errors;
mod inherit;
pub(crate) mod keywords;
pub(crate) mod log;
pub(crate) mod log_forward;
pub(crate) mod log_profile;
pub(crate) mod mailers;
pub(crate) mod modifier;
pub(crate) mod other;
pub(crate) mod peers;
pub(crate) mod preprocessor;
pub(crate) mod program;
pub(crate) mod proxy;
mod remedy;
pub(crate) mod resolvers;
pub(crate) mod ring;
pub(crate) mod server;
mod tiers;
pub(crate) mod traces;
pub(crate) mod udp;
pub(crate) mod userlist;

use crate::Severity;
use crate::context::{Args, Cx};
use crate::model::{Class, Mode, Place, ProxyKind};
use defaults::Defaults;
use draft::Draft;

/// The section currently being parsed.
#[derive(Default)]
enum Current {
    /// Before the first section, or in a section whose header was invalid.
    #[default]
    None,
    Global,
    Proxy(Box<Draft>),
    Healthcheck(Box<Draft>),
    Udp(Box<Draft>),
    Userlist,
    HttpErrors,
    Hardening,
    Cluster(Box<cluster::Draft>),
    Mailers,
    Resolvers,
    Other(&'static keywords::other::Section),
}

/// Section parsing state: the current section and the `defaults` sections seen so far.
#[derive(Default)]
pub(crate) struct Sections {
    current: Current,
    defaults: Defaults,
    /// Location of the current section's header.
    header_place: Place,
    /// Number of errors reported before the current section began.
    errors_before: usize,
}

impl Sections {
    /// Parses a line other than a preprocessor directive.
    pub(crate) fn line(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) {
        if self.header(cx, args) {
            return;
        }
        let Some((modifier, args)) = modifier::read(cx, args) else { return };
        match &mut self.current {
            Current::None => {
                let here = cx.location_prefix();
                let text = format!("{here}: unknown keyword '{}' out of section.", args.get(0));
                cx.alert_word(&args, 0, text);
            }
            Current::Global => global::line(cx, &args, modifier),
            Current::Proxy(draft) => proxy::line(cx, draft, &args, modifier),
            Current::Healthcheck(draft) => healthcheck::line(cx, draft, &args),
            Current::Udp(draft) => udp::line(cx, draft, &args, modifier),
            Current::Userlist => userlist::line(cx, &args),
            Current::HttpErrors => http_errors::line(cx, &args),
            Current::Hardening => hardening::line(cx, &args),
            Current::Cluster(draft) => cluster::line(cx, draft, &args),
            Current::Mailers => mailers::line(cx, &args),
            Current::Resolvers => resolvers::line(cx, &args),
            Current::Other(section) => other::line(cx, section, &args, modifier),
        }
    }

    /// If the line is a section header, opens that section and returns true.
    fn header(&mut self, cx: &mut Cx<'_>, args: &Args<'_>) -> bool {
        let name = args.get(0);
        match name {
            "global" => {
                self.close(cx);
                if cx.after_global {
                    let text = "global section detected after a non-global one, the prevalence of their statements is unspecified";
                    let text = format!("{} : {text}", cx.location_prefix());
                    cx.report(Severity::Diag, args.span(0), text);
                }
                cx.section = "global";
                cx.reject_extra_args(args, 0);
                if cx.config.global.place.is_none() {
                    cx.config.global.place = Some(cx.place.clone());
                }
                self.current = Current::Global;
            }
            "healthcheck" => {
                self.close(cx);
                self.current = Current::Healthcheck(healthcheck::header(cx, args));
            }
            "udp-lb" => {
                self.close(cx);
                self.current =
                    udp::open(cx, args).map_or(Current::None, |draft| Current::Udp(Box::new(draft)));
            }
            "userlist" => {
                self.close(cx);
                cx.section = "userlist";
                cx.record_use(Class::Section, "userlist");
                self.current = if userlist::open(cx, args) { Current::Userlist } else { Current::None };
            }
            "http-errors" => {
                self.close(cx);
                cx.section = "http-errors";
                cx.record_use(Class::Section, "http-errors");
                self.current = if http_errors::open(cx, args) { Current::HttpErrors } else { Current::None };
            }
            "http-hardening" => {
                self.close(cx);
                cx.section = "http-hardening";
                cx.record_use(Class::Section, "http-hardening");
                self.current = if hardening::open(cx, args) { Current::Hardening } else { Current::None };
            }
            "mailers" => {
                self.close(cx);
                cx.section = "mailers";
                cx.record_use(Class::Section, "mailers");
                self.current = if mailers::open(cx, args) { Current::Mailers } else { Current::None };
            }
            "resolvers" => {
                self.close(cx);
                cx.section = "resolvers";
                cx.record_use(Class::Section, "resolvers");
                self.current = if resolvers::open(cx, args) { Current::Resolvers } else { Current::None };
            }
            "cluster" => {
                self.close(cx);
                cx.section = "cluster";
                cx.record_use(Class::Section, "cluster");
                self.current =
                    cluster::open(cx, args).map_or(Current::None, |draft| Current::Cluster(Box::new(draft)));
            }
            "defaults" | "frontend" | "backend" | "listen" => {
                self.close(cx);
                self.current = match draft::open(cx, args, &mut self.defaults) {
                    Some(draft) => Current::Proxy(Box::new(draft)),
                    None => Current::None,
                };
            }
            _ => {
                let Some(section) = keywords::other::section(name) else { return false };
                self.close(cx);
                cx.section = section.name;
                cx.record_use(Class::Section, section.name);
                other::open(cx, section, args);
                self.current = Current::Other(section);
            }
        }

        cx.after_global |= name != "global";
        true
    }

    fn close(&mut self, cx: &mut Cx<'_>) {
        cx.proxy.clear();
        let place = std::mem::take(&mut self.header_place);
        if cx.errors() > self.errors_before {
            cx.invalid_sections.insert(place);
        }

        match std::mem::take(&mut self.current) {
            Current::Proxy(draft) => draft::close(cx, *draft, &mut self.defaults),
            Current::Udp(mut draft) => {
                udp::complete(cx, &mut draft.proxy);
                draft::close(cx, *draft, &mut self.defaults);
            }
            Current::Cluster(draft) => cluster::close(cx, *draft),
            Current::Healthcheck(draft) => healthcheck::close(cx, *draft),
            _ => {}
        }

        self.header_place = cx.place.clone();
        self.errors_before = cx.errors();
    }

    /// Closes the current section, because sections do not span files.
    pub(crate) fn end_of_file(&mut self, cx: &mut Cx<'_>) {
        self.close(cx);
        self.current = Current::None;
    }

    /// Finalises the `defaults` and `resolvers` sections after the last file.
    pub(crate) fn finish(&mut self, cx: &mut Cx<'_>) {
        self.close(cx);
        let defaults = std::mem::take(&mut self.defaults);
        defaults.restrict_shared_pages(&mut cx.config.proxies);
        cx.inheritors = defaults.inheritors();
        cx.config.defaults = defaults.finish();
        resolvers::finish(cx);
    }
}

/// Adds a backend of `mode` to the configuration, whose only line is the `server` line `args`.
pub(crate) fn backend_with_server(cx: &mut Cx<'_>, mode: Mode, args: &Args<'_>) {
    let mut backend = Draft::new(ProxyKind::Backend, cx);
    backend.proxy.name = "b".to_owned();
    backend.proxy.mode = mode;
    cx.section = "backend";
    cx.proxy.clone_from(&backend.proxy.name);
    proxy::line(cx, &mut backend, args, modifier::Modifier::Set);
    cx.proxy.clear();
    draft::close(cx, backend, &mut Defaults::default());
}
