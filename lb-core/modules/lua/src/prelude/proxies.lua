-- The classes Proxy, Server, Listener, StickTable, CertCache and ACME.
local host, exports = ...
local ipairs, pairs, setmetatable, tonumber, type = ipairs, pairs, setmetatable, tonumber, type
local check, match = exports.check, string.match
local core = core

local Proxy, Server = exports.class("Proxy"), exports.class("Server")
local Listener, StickTable = exports.class("Listener"), exports.class("StickTable")

-- Returns a list that ignores assignments. `find` looks up a name, and `iterate` returns the iterator for `pairs`.
-- A key such as "#3" selects the object whose `id_field` has that number.
local function new_list(class_name, id_field, find, iterate)
  local class = exports.class(class_name)
  class.__newindex, class.__pairs = exports.idle, iterate
  function class.__index(_, key)
    key = type(key) == "number" and key .. "" or key
    local found = find(key)
    local id = not found and type(key) == "string" and match(key, "^#(%d+)$")
    if not id then return found end
    for _, object in iterate() do
      if tonumber(object[id_field]) == tonumber(id) then return object end
    end
  end
  return setmetatable({}, class)
end

local function new_server(backend, name)
  local puid = host.server(backend, name, "puid")
  return puid and setmetatable({ name = name, puid = puid, _backend = backend }, Server)
end

-- A deleted server has no properties, so its methods return nil.
local function property(server, name) return host.server(server._backend, server.name, name) end

for _, field in pairs({ "puid", "rid", "cur_sess", "pend_conn", "maxconn", "weight", "addr" }) do
  Server["get_" .. field] = function(server) return property(server, field) end
end
for _, field in pairs({ "is_draining", "is_backup", "is_dynamic" }) do
  Server[field] = function(server) return property(server, field) end
end
for _, method in pairs({
  "set_weight", "set_maxconn", "set_addr", "set_drain", "set_maint", "set_ready", "check_enable", "check_disable",
  "check_force_up", "check_force_nolb", "check_force_down", "agent_enable", "agent_disable", "agent_force_up", "agent_force_down",
}) do
  Server[method] = function(server, ...) return host.change_server(server._backend, server.name, method, ...) end
end

function Server:get_name() return self.name end
function Server:get_proxy() return core.backends[self._backend] end
function Server:get_stats() return host.statistics(self._backend, self.name, "server") end
function Server:shut_sess() host.end_sessions(self._backend, self.name) end
function Server:event_sub(names, handler) return exports.subscribe(self._backend .. "/" .. self.name, names, handler) end

function Server:tracking()
  local names = property(self, "tracked")
  return names and new_server(names[1], names[2])
end

function Server:get_trackers()
  local trackers = {}
  for index, names in ipairs(property(self, "trackers") or {}) do trackers[index] = new_server(names[1], names[2]) end
  return trackers
end

-- Returns a table that always shows the current servers of a backend.
local function server_list(backend)
  local function iterate()
    local names, index = host.server_names(backend), 0
    return function()
      while index < #names do
        index = index + 1
        local server = new_server(backend, names[index])
        if server then return server.name, server end
      end
    end
  end
  return new_list("ServerList", "puid", function(name) return new_server(backend, name) end, iterate)
end

function Listener:get_stats() return host.statistics(self._frontend, self.name, "listener") end

function Proxy:get_name() return self.name end
function Proxy:get_uuid() return self.uuid end
function Proxy:get_mode() return self._facts.mode end
function Proxy:get_mailers() return self._facts.mailers end
function Proxy:get_srv_act() return host.count_usable(self.name, false) end
function Proxy:get_srv_bck() return host.count_usable(self.name, true) end
function Proxy:get_stats() return host.statistics(self.name, "", self._facts.is_backend and "backend" or "frontend") end
function Proxy:get_cap() return not self._facts.is_backend and "frontend" or self._facts.is_frontend and "proxy" or "backend" end

for _, method in pairs({ "pause", "resume", "stop" }) do
  Proxy[method] = function(proxy) host.change_frontend(proxy.name, method) end
end

function Proxy:shut_bcksess()
  for _, server in pairs(self.servers) do
    if server:is_backup() then server:shut_sess() end
  end
end

-- Returns a list of proxies, and a function that appends one.
local function proxy_list()
  local ordered, by_name = {}, {}
  local function iterate()
    local index = 0
    return function()
      index = index + 1
      if ordered[index] then return ordered[index].name, ordered[index] end
    end
  end
  local function append(proxy)
    ordered[#ordered + 1] = proxy
    -- A frontend hides a backend of the same name.
    if proxy._facts.is_frontend or not by_name[proxy.name] then by_name[proxy.name] = proxy end
  end
  return new_list("ProxyList", "uuid", function(name) return by_name[name] end, iterate), append
end

-- The lists exist from the start, so that the body of a script can keep them in locals.
local append = {}
for _, name in pairs({ "proxies", "frontends", "backends" }) do core[name], append[name] = proxy_list() end

function exports.list_proxies()
  for _, facts in ipairs(host.proxies()) do
    local name = facts.name
    local proxy = setmetatable({ name = name, uuid = facts.uuid, listeners = {}, _facts = facts }, Proxy)
    proxy.servers = facts.is_backend and server_list(name) or {}
    proxy.stktable = facts.table and setmetatable({ _name = facts.table }, StickTable)
    for _, listener in ipairs(facts.listeners) do
      proxy.listeners[listener] = setmetatable({ name = listener, _frontend = name }, Listener)
    end
    append.proxies(proxy)
    if facts.is_frontend then append.frontends(proxy) end
    if facts.is_backend then append.backends(proxy) end
  end
end

function core.use_native_mailers_config() exports.sends_alerts = true end
core.disable_legacy_mailers = core.use_native_mailers_config

local COMPARISONS = {
  eq = function(a, b) return a == b end, ne = function(a, b) return a ~= b end,
  lt = function(a, b) return a < b end, le = function(a, b) return a <= b end,
  gt = function(a, b) return a > b end, ge = function(a, b) return a >= b end,
}

function StickTable:info() return host.table_info(self._name) end
function StickTable:lookup(key) return host.table_lookup(self._name, key) end

local function passes(entry, filters)
  for _, filter in ipairs(filters) do
    local value = entry[filter[1]]
    if not COMPARISONS[filter[2]](type(value) == "table" and value[1] or tonumber(value) or 0, tonumber(filter[3]) or 0) then return false end
  end
  return true
end

-- Returns HAProxy's message for an invalid filter.
local function filter_problem(filter, columns)
  if type(filter) ~= "table" or #filter ~= 3 then return 'Filter table entry must be a triplet: {"data_col", "op", val}' end
  if type(filter[1]) ~= "string" then return "Filter table data column must be string" end
  if not columns[filter[1]] then return "Filter table data column not present in stick table" end
  if type(filter[2]) ~= "string" then return "Filter table operator must be string" end
  if not COMPARISONS[filter[2]] then return "Unknown operator in filter table" end
end

function StickTable:dump(filters)
  local entries, columns, partition = {}, self:info().data, 0
  if filters and type(filters) ~= "table" then return nil, "filter table expected" end
  for index, filter in ipairs(filters or {}) do
    local problem = filter_problem(filter, columns)
    if problem then return nil, problem .. " (entry #" .. index .. ")" end
  end
  while true do
    local part = host.table_partition(self._name, partition)
    if not part then return entries end
    for key, entry in pairs(part) do
      if passes(entry, filters or {}) then entries[key], entry.use, entry.expire = entry, nil, nil end
    end
    partition = partition + 1
  end
end

CertCache = {}

function CertCache.set(certificate)
  check(certificate, "table", "set")
  local files = {}
  for _, field in ipairs({ "crt", "key", "issuer", "ocsp", "sctl" }) do
    if certificate[field] then files[#files + 1], files[#files + 2] = field == "crt" and "" or "." .. field, certificate[field] end
  end
  host.set_certificate(certificate.filename, files)
end

ACME = {}

function ACME.challenge_ready(certificate, domain) return host.confirm_challenge(certificate, domain) end
