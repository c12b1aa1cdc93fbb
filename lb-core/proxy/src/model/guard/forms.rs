//! The other ways in which a server may read a request's target and host.
//!
//! An expression is evaluated in another reading by lending the exchange a copy of the request that is spelled so.
//! Fetches therefore know nothing about readings.

use crate::base::access::{Reads, normal_form};
use crate::model::exchange::Exchange;
use lb_wire::http::{HeaderId, HeaderKey, Request};
use smallvec::SmallVec;

/// A way to read a request. All but the first are variants of the normal form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reading {
    /// As sent, but without the path's `;` parameters.
    Bare,
    /// With the path's case and final slash, and the host's port.
    Spelled,
    /// In lower case, and without the host's port.
    Lower,
    /// [`Self::Lower`] without a final slash. Counters are keyed by it.
    Canonical,
    /// With the path's case, but without a final slash or the host's port.
    Trimmed,
    /// [`Self::Lower`], after the first segment of `//host/path`.
    Referenced,
}

impl Reading {
    pub(crate) const ALL: [Self; 6] =
        [Self::Bare, Self::Spelled, Self::Lower, Self::Canonical, Self::Trimmed, Self::Referenced];
}

/// Identifies a reading's path, query, host and authority, with one byte for each. 0 is the part as sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Spelling([u8; 4]);

impl Spelling {
    pub(crate) const SENT: Self = Self([0; 4]);

    /// Keeps only the parts in `reads`.
    fn of(self, reads: Reads) -> Self {
        let mask = [Reads::PATH, Reads::QUERY, Reads::HOST, Reads::AUTHORITY]
            .map(|part| u8::from(reads.has(part)) * 0xff);
        Self((u32::from_ne_bytes(self.0) & u32::from_ne_bytes(mask)).to_ne_bytes())
    }
}

/// What one pass over a list of rules has learned about the request. It must be dropped when the request changes.
#[derive(Default)]
pub(crate) struct Forms {
    /// The parts that are known to need no other reading.
    plain: Reads,
    built: Option<Box<Built>>,
    /// The parts that tests have read, but that cannot be judged.
    pub(crate) read_unknown: Reads,
    /// Set once a test of the path has matched as sent.
    pub(crate) has_matched_path: bool,
}

struct Built {
    texts: Texts,
    /// One for each of [`Reading::ALL`].
    spellings: [Spelling; 6],
    /// The first reading of each path that differs from the sent one.
    path_readings: SmallVec<[Reading; 6]>,
    /// The parts that differ in any reading.
    differing: Reads,
    is_ambiguous: bool,
    requests: SmallVec<[(Spelling, Box<Request>); 2]>,
}

struct Texts {
    bare: Vec<u8>,
    spelled: Vec<u8>,
    lower: Vec<u8>,
    referenced: Option<Vec<u8>>,
    query: Option<Vec<u8>>,
    host: Vec<u8>,
    /// The length of `host` without its port.
    host_length: usize,
}

impl Forms {
    /// Returns whether an expression that `reads` these parts has only one reading.
    #[inline]
    pub(crate) fn is_plain(&mut self, reads: Reads, exchange: &Exchange) -> bool {
        let unknown = reads & Reads::CHECKED & !self.plain;
        unknown == Reads::NOTHING || self.check(unknown, exchange)
    }

    #[inline(never)]
    fn check(&mut self, reads: Reads, exchange: &Exchange) -> bool {
        let request = &exchange.request;
        let is_spelled_plainly = self.built.is_none()
            && (!reads.has(Reads::PATH) || normal_form::is_plain_path(request.path()))
            && (!reads.has(Reads::QUERY) || request.query().is_none_or(normal_form::is_plain_query))
            && (!reads.has(Reads::HOST) || normal_form::is_plain_host(host(request)))
            && (!reads.has(Reads::AUTHORITY) || request.target().starts_with(b"/"));
        let has_other_spelling = !is_spelled_plainly && self.built(request).differing.has(reads);
        let has_other_values = reads.has(Reads::VARIABLE) && exchange.has_alternative_values();
        let is_cut = reads.has(Reads::DOCUMENT) && exchange.is_document_cut();
        let is_plain = !has_other_spelling && !has_other_values && !is_cut;
        if is_plain {
            // Setting a variable does not change the request, so that result cannot be kept.
            self.plain |= reads & !Reads::VARIABLE;
        }
        is_plain
    }

    #[inline]
    fn built(&mut self, request: &Request) -> &mut Built {
        self.built.get_or_insert_with(|| Built::new(request))
    }

    /// Returns the parts among `reads` that cannot be judged: a path with a `..` segment or a NUL, a form or JSON body
    /// that is too long to see whole, and variables that depend on either.
    pub(crate) fn unknown(&mut self, reads: Reads, exchange: &Exchange) -> Reads {
        if self.is_plain(reads, exchange) {
            return Reads::NOTHING;
        }
        let mut unknown = exchange.stored_unknown();
        if self.built.as_ref().is_some_and(|built| built.is_ambiguous) {
            unknown |= Reads::PATH;
        }
        if exchange.is_document_cut() {
            unknown |= Reads::DOCUMENT;
        }
        unknown & reads
    }

    /// Returns how `reading` spells the parts in `reads`, for which [`Self::is_plain`] must have been called.
    pub(crate) fn spelling(&self, reading: Reading, reads: Reads) -> Spelling {
        self.built.as_ref().map_or(Spelling::SENT, |built| built.spellings[reading as usize].of(reads))
    }

    /// Returns the readings in which an expression that `reads` these parts can have a new value.
    pub(crate) fn readings(&mut self, reads: Reads, exchange: &Exchange) -> SmallVec<[Reading; 6]> {
        let mut readings = SmallVec::new();
        if self.is_plain(reads, exchange) {
            return readings;
        }
        if reads & Reads::CHECKED == Reads::PATH
            && let Some(built) = &self.built
        {
            return SmallVec::from_slice(&built.path_readings);
        }
        let mut seen = [Spelling::SENT; 7];
        for reading in Reading::ALL {
            let spelling = self.spelling(reading, reads);
            if !seen.contains(&spelling) || (reads.has(Reads::VARIABLE) && exchange.has_values_for(reading)) {
                readings.push(reading);
            }
            seen[reading as usize] = spelling;
        }
        readings
    }

    /// Returns the path in `reading`. A test of nothing else needs no copy of the request.
    pub(crate) fn path<'a>(&'a self, reading: Reading, sent: &'a Request) -> &'a [u8] {
        self.built.as_ref().map_or(sent.path(), |built| built.texts.path(reading))
    }

    /// Calls `evaluate` while the exchange's request and variables are those of `reading`.
    pub(crate) fn read<T>(
        &mut self,
        reading: Reading,
        reads: Reads,
        exchange: &mut Exchange,
        evaluate: impl FnOnce(&mut Exchange) -> T,
    ) -> T {
        let is_respelled = self.spelling(reading, reads) != Spelling::SENT;
        if !is_respelled {
            return exchange.with_values_of(reading, evaluate);
        }
        let request = self.built(&exchange.request).request(reading, &exchange.request);
        std::mem::swap(request, &mut exchange.request);
        let result = exchange.with_values_of(reading, evaluate);
        std::mem::swap(request, &mut exchange.request);
        result
    }
}

impl Built {
    #[cold]
    fn new(request: &Request) -> Box<Self> {
        let texts = Texts::new(request);
        let is_absolute = has_path(request) && !request.target().starts_with(b"/");
        let has_other_query = texts.query.as_deref() != request.query();
        let mut hosts = SmallVec::<[&[u8]; 7]>::from_slice(&[host(request)]);
        let with_port = number(&mut hosts, texts.host(Reading::Spelled));
        let without_port = number(&mut hosts, texts.host(Reading::Lower));

        let mut spellings = [Spelling::SENT; 6];
        let mut path_readings = SmallVec::<[Reading; 6]>::new();
        let mut paths = SmallVec::<[&[u8]; 7]>::from_slice(&[request.path()]);
        for (reading, spelling) in Reading::ALL.into_iter().zip(&mut spellings) {
            let path = number(&mut paths, texts.path(reading));
            if usize::from(path) > path_readings.len() {
                path_readings.push(reading);
            }
            *spelling = if reading == Reading::Bare {
                Spelling([path, 0, 0, 0])
            } else {
                let host = if reading == Reading::Spelled { with_port } else { without_port };
                Spelling([path, u8::from(has_other_query), host, u8::from(is_absolute)])
            };
        }

        let is_ambiguous = normal_form::is_ambiguous(request.path());
        let mut differing = Reads::NOTHING;
        for (part, differs) in [
            (Reads::PATH, is_ambiguous || paths.len() > 1),
            (Reads::QUERY, has_other_query),
            (Reads::HOST, hosts.len() > 1),
            (Reads::AUTHORITY, is_absolute),
        ] {
            if differs {
                differing |= part;
            }
        }
        drop((paths, hosts));
        Box::new(Self { texts, spellings, path_readings, differing, is_ambiguous, requests: SmallVec::new() })
    }

    /// Returns the copy of `sent` for `reading`.
    fn request(&mut self, reading: Reading, sent: &Request) -> &mut Box<Request> {
        let spelling = self.spellings[reading as usize];
        let position = self.requests.iter().position(|(known, _)| *known == spelling).unwrap_or_else(|| {
            self.requests.push((spelling, self.texts.respell(reading, sent)));
            self.requests.len() - 1
        });
        &mut self.requests[position].1
    }
}

/// Returns the position of `text` in `known`, after adding it if it is new.
fn number<'a>(known: &mut SmallVec<[&'a [u8]; 7]>, text: &'a [u8]) -> u8 {
    let position = known.iter().position(|other| *other == text).unwrap_or_else(|| {
        known.push(text);
        known.len() - 1
    });
    position as u8
}

impl Texts {
    fn new(request: &Request) -> Self {
        let bare = normal_form::without_parameters(request.path());
        let spelled = if has_path(request) { normal_form::path(&bare) } else { Vec::new() };
        let (host, host_length) = normal_form::host(host(request));
        Self {
            lower: spelled.to_ascii_lowercase(),
            referenced: normal_form::after_authority(&bare)
                .map(|rest| normal_form::path(rest).to_ascii_lowercase()),
            query: request.query().map(normal_form::query),
            bare,
            spelled,
            host,
            host_length,
        }
    }

    fn path(&self, reading: Reading) -> &[u8] {
        match reading {
            Reading::Bare => &self.bare,
            Reading::Spelled => &self.spelled,
            Reading::Lower => &self.lower,
            Reading::Canonical => normal_form::without_final_slash(&self.lower),
            Reading::Trimmed => normal_form::without_final_slash(&self.spelled),
            Reading::Referenced => self.referenced.as_ref().unwrap_or(&self.lower),
        }
    }

    fn host(&self, reading: Reading) -> &[u8] {
        if reading == Reading::Spelled { &self.host } else { &self.host[..self.host_length] }
    }

    fn respell(&self, reading: Reading, sent: &Request) -> Box<Request> {
        let mut request = Box::new(sent.clone());
        let query = if reading == Reading::Bare { sent.query() } else { self.query.as_deref() };
        let target =
            [self.path(reading), query.map_or(&b""[..], |_| b"?"), query.unwrap_or_default()].concat();
        if reading == Reading::Bare {
            request.set_path_and_query(&target);
            return request;
        }
        if has_path(sent) && sent.original_line().split(|byte| *byte == b' ').nth(1) == Some(sent.target()) {
            // `capture.req.uri` reads the request line, which no rule has made obsolete.
            request.set_normalised_target(&target);
        } else if has_path(sent) {
            request.set_target(&target);
        }
        if self.host(reading) != host(sent) {
            request.headers.set(&HeaderKey::new(b"host"), self.host(reading));
        }
        request
    }
}

fn host(request: &Request) -> &[u8] {
    request.headers.first_of(HeaderId::Host).unwrap_or_default()
}

/// Returns whether the target has a path, which an absolute one implies. `CONNECT host:port` and `OPTIONS *` have none.
fn has_path(request: &Request) -> bool {
    !request.path_and_query().is_empty() || request.h1_target().contains(&b'/')
}
