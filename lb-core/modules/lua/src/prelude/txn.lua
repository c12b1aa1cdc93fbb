-- The classes TXN, Fetches, Converters, HTTP and Reply. Their methods act on the transaction that is calling.
local host, exports = ...
local ipairs, pairs, setmetatable, type = ipairs, pairs, setmetatable, type
local check, method = exports.check, host.method

-- Each keyword's method has a number, by which the primitives find its compiled calls.
local method_count = 0

-- Returns a table that has a method for each keyword, created on first use.
local function keywords(are_converters, as_string)
  local run = are_converters and host.convert or host.fetch
  local class = exports.class(are_converters and "Converters" or "Fetches")
  function class.__index(methods, name)
    local keyword = type(name) == "string" and host.find_keyword(are_converters, name)
    if not keyword then return nil end
    method_count = method_count + 1
    local run_keyword = method(run, keyword, method_count, as_string)
    methods[name] = run_keyword
    return run_keyword
  end
  return setmetatable({}, class)
end

-- The members that transactions and services have in common.
local common = { f = keywords(false, false), sf = keywords(false, true), c = keywords(true, false), sc = keywords(true, true) }
for _, name in ipairs({ "get_var", "set_var", "unset_var", "get_priv" }) do common[name] = method(host[name]) end
function common:set_priv(value) host.set_priv(value) end

-- Returns a new class that has the members of `base`, or else the common ones.
function exports.derive(name, base)
  local class = exports.class(name)
  for key, member in pairs(base or common) do class[key] = class[key] or member end
  return class
end

local http = setmetatable({}, exports.class("HTTP"))
for prefix, is_response in pairs({ req_ = false, res_ = true }) do
  http[prefix .. "get_headers"] = method(host.headers, is_response)
  http[prefix .. "add_header"] = method(host.add_header, is_response)
  http[prefix .. "set_header"] = method(host.set_header, is_response)
  http[prefix .. "del_header"] = function(_, name) host.del_header(is_response, name) end
  http[prefix .. "rep_header"] = function(_, name, regex, with) host.replace_header(is_response, name, regex, with, false) end
  http[prefix .. "rep_value"] = function(_, name, regex, with) host.replace_header(is_response, name, regex, with, true) end
end
for _, part in ipairs({ "method", "path", "query", "uri" }) do
  http["req_set_" .. part] = method(host.set_request, part)
end
function http:res_set_status(status, reason) host.set_status(status, reason) end

-- Invalid parts of a reply raise no error, which would skip the `done` that refuses a request. They make it a 500.
local function text(value) return type(value) == "number" and value .. "" or value end
local function table_or_empty(value) return type(value) == "table" and value or {} end

local Reply = exports.class()
function Reply:set_body(body) self.body = text(body) return true end
function Reply:del_header(name) self.headers[name] = nil return true end

function Reply:set_status(status, reason)
  status = check(status, "integer", "set_status")
  if status < 100 or status > 599 then return false end
  self.status, self.reason = status, reason and text(reason) or host.reason(status)
  return true
end

function Reply:add_header(name, value)
  local values = self.headers[name] or {}
  values[#values + 1], self.headers[name] = text(value), values
  return true
end

local Txn = exports.derive("TXN")
Txn.req, Txn.res = exports.channels[false], exports.channels[true]
function Txn:log(level, message) host.log(level, message, true) end
function Txn:deflog(message) host.log(exports.log_levels.Info, message, true) end

for name, level in pairs(exports.log_levels) do
  Txn[name] = function(_, message) host.log(level, message, true) end
end

local options = {
  set_fc_mark = "mark", set_mark = "mark", set_fc_tos = "tos", set_tos = "tos",
  set_loglevel = "level", set_priority_class = "class", set_priority_offset = "offset",
}
for name, option in pairs(options) do
  Txn[name] = function(_, value) host.set_option(option, value) end
end

function Txn:reply(fields)
  fields = table_or_empty(fields)
  local reply = setmetatable({ status = fields.status or 200, reason = fields.reason, body = fields.body, headers = {} }, Reply)
  reply.reason = reply.reason or host.reason(reply.status)
  for name, values in pairs(table_or_empty(fields.headers)) do
    reply.headers[name] = type(values) == "table" and values or { values }
  end
  return reply
end

function Txn:done(reply)
  if type(reply) == "table" then
    host.end_txn(reply.status or 200, reply.reason, exports.flatten_headers(table_or_empty(reply.headers)), reply.body or "")
  else
    host.end_txn()
  end
  host.halt()
end

local HttpTxn = exports.derive("TXN", Txn)
HttpTxn.http, HttpTxn.http_req, HttpTxn.http_res = http, exports.messages[false], exports.messages[true]

-- The class of a transaction, by whether it is an HTTP one.
exports.txn_classes = { [false] = Txn, [true] = HttpTxn }
