//! Takes requests from an access log, in HAProxy's HTTP format or the Common Log Format.

use super::edit::{self, Field, Value};
use super::examples::Examples;
use super::search::plain_requests;
use crate::request::{Request, Url};
use crate::simulate::Detail;
use crate::subject::Subject;
use std::collections::HashMap;
use std::net::IpAddr;

/// Compares the log's requests, the most frequent first. Returns the number of lines without one.
pub(super) fn replay(log: &str, examples: &mut Examples<'_>) -> Result<usize, String> {
    let (mut counts, mut skipped) = (HashMap::new(), 0);
    for (number, line) in log.lines().filter(|line| !line.trim().is_empty()).enumerate() {
        match parse(line, examples.sides[0]) {
            Some(request) => counts.entry(request).or_insert((0, number)).0 += 1,
            None => skipped += 1,
        }
    }
    let mut requests = Vec::from_iter(counts);
    requests.sort_by_key(|(_, (count, number))| (std::cmp::Reverse(*count), *number));
    for (request, (count, _)) in &requests {
        skipped += examples.compare(request, *count, Detail::Matches).map_or(*count, |_| 0);
    }
    requests
        .first()
        .map(|_| skipped)
        .ok_or_else(|| "The log has no line of 'option httplog' or the Common Log Format.".into())
}

/// Decodes the `#XX` with which HAProxy escapes a character.
fn unescape(text: &str) -> String {
    let mut pieces = text.split('#');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        match piece
            .split_at_checked(2)
            .and_then(|(code, rest)| Some((u8::from_str_radix(code, 16).ok()?, rest)))
        {
            Some((byte, rest)) => bytes.extend([byte].into_iter().chain(rest.bytes())),
            None => bytes.extend([b'#'].into_iter().chain(piece.bytes())),
        }
    }
    String::from_utf8_lossy(&bytes).into()
}

fn parse(line: &str, subject: &Subject) -> Option<Request> {
    let (before, quoted) = line.split_once(" \"")?;
    let (mut words, after) = quoted.split_once('"').map(|(request, after)| (request.split(' '), after))?;
    let (method, target) = (words.next()?, unescape(words.next()?));
    let (start, rest) = before.split_once(" [")?;
    let client = start.rsplit(' ').find_map(|word| {
        word.rsplit_once(':')
            .filter(|_| start.ends_with(word))
            .map_or(word, |(ip, _)| ip)
            .parse::<IpAddr>()
            .ok()
    });

    // The frontend follows the date, or is quoted after the request. A tilde marks TLS.
    let names = Vec::from_iter(
        rest.split_once("] ")
            .and_then(|(_, rest)| rest.split(' ').next())
            .into_iter()
            .chain(after.split('"').nth(5)),
    );
    let is_named = |proxy: &str, is_tls: bool| {
        names.iter().any(|name| name.trim_end_matches('~') == proxy && name.ends_with('~') == is_tls)
    };
    let (bind, mut request) = subject
        .listeners()
        .filter(|bind| names.is_empty() || is_named(&bind.proxy, bind.options.ssl))
        .find_map(|bind| {
            Some((
                bind,
                plain_requests(subject, bind).into_iter().find(|request| request.url.starts_with("http"))?,
            ))
        })?;
    request.source = client;

    let mut edits = vec![(Field::Method, method.to_owned())];
    let captures = before
        .split_once('{')
        .and_then(|(_, rest)| rest.split_once('}'))
        .map_or("", |(captures, _)| captures);
    for (slot, value) in subject
        .frontend(&bind.proxy)?
        .request_slots
        .iter()
        .zip(captures.split('|'))
        .filter(|(_, value)| !value.is_empty())
    {
        let field = |name: &String| {
            if name.eq_ignore_ascii_case("host") { Field::Host } else { Field::Header(name.clone()) }
        };
        edits.extend(slot.name.as_ref().map(|name| (field(name), unescape(value))));
    }
    if target.starts_with('/') {
        edits.push((Field::Target, target));
    } else {
        let url = Url::parse(&target).ok().filter(|_| target.contains("://"))?;
        edits.extend([(Field::Host, url.authority()), (Field::Target, url.target)]);
    }
    edits
        .into_iter()
        .try_for_each(|(field, text)| edit::apply(&mut request, &(field, Value::Whole(text))))?;
    Some(request)
}
