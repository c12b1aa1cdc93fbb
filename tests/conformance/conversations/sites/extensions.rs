//! The Lua script, SPOE agent and FastCGI application that the random configurations use.

use crate::modules::{fastcgi, spoe};
use crate::support::{program::Program, site::Site};

pub(super) const SECTIONS: &str = "global\n tune.lua.bool-sample-conversion normal\n lua-load site.lua\n\
    backend agents\n mode spop\n server a <2>\n\
    fcgi-app php\n docroot DIRECTORY/www\n set-param SCRIPT_FILENAME DIRECTORY/www/user.php\n no option keep-conn\n\
    backend php\n use-fcgi-app php\n server s <3> proto fcgi\n";

const SCRIPT: &str = r#"
core.register_fetches("user", function(txn) return txn.sf:req_cook("user") end)
core.register_converters("reverse", function(text) return text:reverse() end)
core.register_action("note", { "http-req" }, function(txn)
  local user = txn.sf:req_cook("user")
  core.yield()
  txn.http:req_set_header("x-note", "lua-" .. user)
end)
core.register_service("page", "http", function(applet)
  applet:add_header("content-length", #applet.path)
  applet:start_response()
  if applet.method ~= "HEAD" then applet:send(applet.path) end
end)
"#;

const ENGINE: &str = "[waf]\nspoe-agent a\n messages request body\n option var-prefix waf\n timeout processing 20s\n use-backend agents\n\
    spoe-message request\n args path=path port=src_port\n event on-frontend-http-request\n\
    spoe-message body\n args data=req.body\n event on-frontend-http-request if METH_POST !{ req.hdr(x-late) -m found }\n";

/// Writes the files and starts the servers. Returns `None` if one is not installed.
pub(super) fn start(site: &Site) -> Option<[Program; 2]> {
    site.write("site.lua", SCRIPT);
    site.write("spoe.conf", ENGINE);
    // Without a `Date` from the script, each proxy would add the current time.
    let headers = "header('Content-Length: 3'); header('Date: Thu, 01 Jan 2026 00:00:00 GMT');";
    site.write("www/user.php", format!("<?php {headers} echo 'php';"));
    Some([spoe::agent(site.at[2])?, fastcgi::php(site)?.0])
}
