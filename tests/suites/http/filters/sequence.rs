//! `filter-sequence`, which HAProxy has had since 3.4.

use crate::support::client::{Connection, get};
use crate::support::compare::on_newer;
use crate::support::message::response;
use crate::support::stepwise::text;
use crate::support::{origin::Origin, site::Site};

const GLOBAL: &str = "global\n tune.lua.bool-sample-conversion normal\n lua-load s.lua\n";

/// Registers the filters `lua.a` to `lua.d`, which append their names to the header `order`.
const SCRIPT: &str = r#"
    for _, name in ipairs({ "a", "b", "c", "d" }) do
      local Class = { id = name, flags = filter.FLT_CFG_FL_HTX }
      Class.__index = Class
      function Class:new() return setmetatable({}, Class) end
      function Class:http_headers(txn, message)
        local before = message:get_headers().order
        message:set_header("order", (before and before[0] or "") .. name)
      end
      core.register_filter(name, Class, function(class) return class end)
    end"#;

#[test]
fn each_direction_has_its_own_order_and_selection() {
    let origin = Origin::start(|request| response(200, "", request.header("order").unwrap_or_default()));
    let config = |front: &str, back: &str| {
        format!(
            "{GLOBAL}frontend f
                 bind <0>
                 filter lua.a
                 filter lua.b
                 {front}
                 http-request deny if {{ path /private }}
                 default_backend b
             backend b
                 filter lua.c
                 filter lua.d
                 {back}
                 server s {}",
            origin.address
        )
    };

    on_newer(|mut site| {
        site.write("s.lua", SCRIPT);
        site.start(&config(
            "filter-sequence request lua.b,lua.a\n filter-sequence response lua.b",
            "filter-sequence response lua.d,lua.c",
        ));
        let reply = get(site.at[0], "/", &[]);
        assert_eq!((reply.text().as_str(), reply.header("order")), ("bacd", Some("dcb")));
        assert_eq!(get(site.at[0], "/private", &[]).status, 403);
    });

    let mut site = Site::new();
    site.write("s.lua", SCRIPT);
    site.start(&config("filter-sequence request lua.b", ""));
    let orders = |is_http2| {
        let reply = Connection::open(site.at[0], is_http2, None).unwrap().get("/", &[]).unwrap();
        format!("{} {}", reply.text(), reply.header("order").unwrap())
    };
    assert_eq!([orders(false), orders(true)], ["bcd cdab"; 2]);
    site.reload(&config("", "filter-sequence request lua.d\n filter-sequence request lua.c"));
    assert_eq!([orders(false), orders(true)], ["abdc cdab"; 2]);
}

#[test]
fn responses_are_compressed_and_cached_when_only_their_own_sequence_lists_the_filters() {
    let origin = Origin::start(|_| {
        response(200, "cache-control: max-age=60\ncontent-type: text/plain\n", &text(5000))
    });
    let config = |names: &str| {
        format!(
            "{GLOBAL}cache c
                 total-max-size 4
             listen l
                 bind <0>
                 filter cache c
                 filter comp-res
                 filter lua.a
                 filter-sequence request lua.a
                 filter-sequence response {names}
                 compression algo gzip
                 http-request cache-use c
                 http-response cache-store c
                 server s {}",
            origin.address
        )
    };
    let mut site = Site::new();
    site.write("s.lua", SCRIPT);
    site.start(&config("cache,comp-res"));

    let coding =
        |headers: &[_]| get(site.at[0], "/", headers).header("content-encoding").unwrap_or("none").to_owned();
    let gzip = [("accept-encoding", "gzip")];
    assert_eq!([coding(&gzip), coding(&gzip), coding(&[])], ["gzip", "gzip", "none"]);
    assert_eq!(origin.requests("/").len(), 1);
    site.reload(&config("cache"));
    assert_eq!(coding(&gzip), "none");
}

#[test]
fn omitted_compression_leaves_the_response_to_another_filter() {
    let origin = Origin::start(|_| response(200, "content-type: text/plain\n", &text(5000)));
    let mut site = Site::new();
    site.write("s.lua", SCRIPT);
    site.start(&format!(
        "{GLOBAL}frontend f
             bind <0>
             filter comp-res
             filter lua.a
             filter-sequence response lua.a
             compression algo gzip
             default_backend b
         backend b
             compression algo gzip
             server s {}",
        origin.address
    ));
    assert_eq!(get(site.at[0], "/", &[("accept-encoding", "gzip")]).header("content-encoding"), Some("gzip"));
}

#[test]
fn mistakes_are_errors() {
    let site = Site::new();
    for (line, message) in [
        ("request comp-res,spoe", "this section has no filter 'spoe'"),
        ("request comp-res:before(cache)", "with 'before()' or 'after()' is not supported"),
        ("request comp-res,comp-res", "filter 'comp-res' is listed twice"),
        ("response comp-res", "must list the filter 'cache'"),
        ("both comp-res", "expects 'request' or 'response'"),
        ("request", "expects a comma-separated list"),
        ("request comp-res,", "expects a comma-separated list"),
        ("request comp-res cache", "cannot handle unexpected argument 'cache'"),
    ] {
        let config = format!(
            "cache c
                 total-max-size 4
             listen l
                 bind <0>
                 filter cache c
                 filter comp-res
                 http-request cache-use c
                 http-response cache-store c
                 filter-sequence {line}"
        );
        let errors = site.check(&config).unwrap_err();
        assert!(errors.contains(message), "{line}: {errors}");
    }
}
