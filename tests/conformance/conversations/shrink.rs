//! Reduces a test conversation on which lb and HAProxy differ to a minimal example.

use crate::conformance::conversations::message::{Body, Conversation, Exchange, Frame, Header};

/// Returns the variants of a conversation with one element removed or simplified, largest reduction
/// first.
pub(crate) fn candidates(of: &Conversation) -> Vec<Conversation> {
    let mut found = Vec::new();
    let mut change = |change: &dyn Fn(&mut Conversation)| {
        let mut less = of.clone();
        change(&mut less);
        if less != *of {
            found.push(less);
        }
    };
    for at in (0..of.exchanges.len()).filter(|_| of.exchanges.len() > 1) {
        change(&|it| drop(it.exchanges.remove(at)));
    }
    for at in 0..of.rules.len() {
        change(&|it| drop(it.rules.remove(at)));
    }
    for at in 0..of.rules.len() {
        let plain = of.rules[at].split(" if ").next().unwrap_or_default();
        change(&|it| plain.clone_into(&mut it.rules[at]));
    }
    change(&|it| it.pipelined = false);
    for at in 0..of.exchanges.len() {
        for plainer in exchanges(&of.exchanges[at]) {
            change(&|it| it.exchanges[at] = plainer.clone());
        }
    }
    found
}

fn exchanges(of: &Exchange) -> Vec<Exchange> {
    let mut found = Vec::new();
    let mut change = |change: &dyn Fn(&mut Exchange)| {
        let mut less = of.clone();
        change(&mut less);
        found.push(less);
    };
    change(&|it| it.request.body = Body::default());
    change(&|it| it.response.interim.clear());
    for headers in without_one(&of.request.headers) {
        change(&|it| it.request.headers = headers.clone());
    }
    for headers in without_one(&of.response.headers) {
        change(&|it| it.response.headers = headers.clone());
    }
    for body in bodies(&of.request.body) {
        change(&|it| it.request.body = body.clone());
    }
    for body in bodies(&of.response.body) {
        change(&|it| it.response.body = body.clone());
    }
    change(&|it| {
        it.response.body = Body { frame: Frame::Length, pieces: vec!["a".into()], ..Body::default() }
    });
    change(&|it| it.response.closes = false);
    change(&|it| it.response.version = "HTTP/1.1".into());
    change(&|it| it.response.status = "200 OK".into());
    change(&|it| it.request.version = "HTTP/1.1".into());
    change(&|it| it.request.method = "GET".into());
    change(&|it| it.request.target = "/".into());
    found
}

fn without_one(headers: &[Header]) -> impl Iterator<Item = Vec<Header>> {
    (0..headers.len()).map(|at| {
        let mut less = headers.to_vec();
        less.remove(at);
        less
    })
}

fn bodies(of: &Body) -> Vec<Body> {
    let plain = |frame| Body { frame, pieces: vec!["a".into()], ..Body::default() };
    let mut found = vec![Body { pieces: Vec::new(), ..of.clone() }];
    if of.frame != Frame::None {
        found.push(plain(of.frame));
        found.push(Body { pieces: vec!["a".into()], ..of.clone() });
    }
    found.push(Body { trailers: Vec::new(), ..of.clone() });
    found.push(Body { extension: String::new(), ..of.clone() });
    found.push(Body { spelling: None, ..of.clone() });
    found
}
