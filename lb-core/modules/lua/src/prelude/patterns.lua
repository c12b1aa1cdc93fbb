-- The classes Regex, Map and Patref, and the functions of `core` that edit pattern lists.
local host, exports = ...
local pairs, setmetatable, type = pairs, setmetatable, type
local check, map_lookup, raise = exports.check, host.map_lookup, exports.raise

local Regex = exports.class("Regex")
_G.Regex = Regex

-- The compiled expressions that have not been collected yet. Many scripts compile the same ones in every call.
local compiled_regexes = setmetatable({}, { __mode = "v" })

function Regex.new(expression, is_case_sensitive)
  local key = (is_case_sensitive and "s" or "i") .. check(expression, "string", "new")
  local compiled = compiled_regexes[key]
  if not compiled then
    compiled = host.new_regex(expression, is_case_sensitive)
    if type(compiled) == "string" then return false, compiled end
    if not exports.collect_external() then raise(true) end
    compiled_regexes[key] = compiled
  end
  return true, setmetatable({ _compiled = compiled }, Regex)
end

function Regex:exec(text) return host.regex_match(self._compiled, text) ~= nil end

function Regex:match(text)
  local groups = host.regex_match(self._compiled, text)
  return groups ~= nil, groups or {}
end

local Map = exports.class("Map")
_G.Map = Map

-- The match methods by the value of their constant.
local MATCHERS = { [0] = "found", "bool", "int", "ip", "bin", "len", "str", "beg", "sub", "dir", "dom", "end", "reg", "regm" }
for number, matcher in pairs(MATCHERS) do Map[matcher], Map["_" .. matcher] = number, number end

function Map.new(file, matcher)
  if not exports.loader then raise("Cannot load map at runtime.") end
  matcher = MATCHERS[Map[matcher or "str"] or check(matcher, "integer", "new")] or raise("'new' doesn't support this match mode.")
  return setmetatable({ _map = exports.unwrap(exports.loader.map(check(file, "string", "new"), matcher)) }, Map)
end

function Map:lookup(key) return map_lookup(self._map, key) end
function Map:slookup(key) return map_lookup(self._map, key) or "" end

-- These functions have no result, and an error would skip the rest of the script. The reason may quote a secret key.
local function add(name, operation, entry)
  if host.edit_list(name, operation, nil, entry) ~= true then
    host.log(core.err, "Lua: cannot add an entry to '" .. name .. "', because its key or value is invalid.")
  end
end

-- A missing key or value becomes `false`, which the primitive refuses. `nil` would end the list.
function core.add_acl(name, key) add(name, "add_new", { key or false, "" }) end
function core.set_map(name, key, value) add(name, "put", { key or false, value or false }) end
function core.del_acl(name, key) host.edit_list(name, "delete", nil, { key or false, "" }) end
core.del_map = core.del_acl

-- Indexing a Patref searches its list, so the methods are not in the metatable, and the object's state is under the
-- key 0: the list's `name`, and the prepared `version`, if any.
local Patref, patref_metatable = {}, exports.class("Patref")
patref_metatable.__newindex = exports.idle

function patref_metatable:__index(key)
  return Patref[key] or host.find_entry(self[0].name, self[0].version, key)
end

function patref_metatable:__pairs()
  local state, page, index = self[0], { keys = {}, next = 0 }, 0
  return function()
    if index >= #page.keys then page, index = host.list_entries(state.name, state.version, page.next), 0 end
    index = index + 1
    return page.keys[index], page.values[index]
  end
end

function core.get_patref(name)
  if host.is_map(name) == nil then raise("'get_patref' : unknown pattern list '" .. name .. "'") end
  return setmetatable({ [0] = { name = name } }, patref_metatable)
end

-- Edits the prepared version if there is one, and otherwise the current one.
local function edit(list, operation, entries)
  local result = host.edit_list(list[0].name, operation, list[0].version, entries)
  if type(result) == "string" then return nil, result end
  return result
end

function Patref:get_name() return self[0].name end
function Patref:is_map() return host.is_map(self[0].name) end
function Patref:add(key, value) return edit(self, "add", { key or false, value or "" }) end
function Patref:del(key) return edit(self, "delete", { key or false, "" }) or false end

function Patref:event_sub(names, handler)
  local subscription = exports.subscribe(self[0].name, names, handler)
  host.observe_list(self[0].name)
  return subscription
end

function Patref:set(key, value, adds)
  return edit(self, adds and "put" or "set", { key or false, value or false })
end

function Patref:add_bulk(entries)
  local list, is_map = {}, self:is_map()
  for key, value in pairs(check(entries, "table", "add_bulk")) do
    list[#list + 1], list[#list + 2] = is_map and key or value, value
  end
  return edit(self, "add", list)
end

function Patref:purge()
  if self[0].version then edit(self, "clear") end
  return host.edit_list(self[0].name, "clear") == true
end

function Patref:giveup()
  if self[0].version then edit(self, "clear") end
  self[0].version = nil
end

function Patref:prepare()
  self:giveup()
  self[0].version = edit(self, "prepare")
end

function Patref:commit()
  local succeeded, reason = edit(self, "commit")
  self[0].version = nil
  return succeeded, reason
end
