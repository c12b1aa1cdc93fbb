-- Loads scripts and modules. While the configuration loads, files are read through `exports.loader`.
local host, exports = ...
local error, load, pairs, type = error, load, pairs, type
local find, gmatch, gsub, match = string.find, string.gmatch, string.gsub, string.match
local concat, unpack = table.concat, table.unpack
local check, unwrap = exports.check, exports.unwrap
local package, io, os, globals = package, io, os, _G
local native = { loadfile = loadfile, open = io.open, lines = io.lines, searchpath = package.searchpath }

-- Distributions install modules outside /usr/local.
package.path = package.path .. ";/usr/share/lua/5.4/?.lua;/usr/share/lua/5.4/?/init.lua"
package.cpath = package.cpath .. ";/usr/lib/" .. host.architecture .. "-linux-gnu/lua/5.4/?.so"
  .. ";/usr/lib/lua/5.4/?.so;/usr/lib64/lua/5.4/?.so"

-- Records that a loading script has bypassed `exports.loader`, unless `result` is false. A worker without privileges
-- could then get another result than the monitor. Returns its arguments.
local function note_system_use(result, ...)
  if result and exports.loader then exports.uses_system = true end
  return result, ...
end

for name, library in pairs({ remove = os, rename = os, tmpname = os, input = io, output = io, tmpfile = io, loadlib = package }) do
  local call = library[name]
  library[name] = function(...)
    note_system_use(true)
    return call(...)
  end
end

-- A reload cannot change the variables of the process, so read those of the configuration.
function os.getenv(name) return exports.environment[check(name, "string", "getenv")] end

local function load_file(path, mode, ...)
  if not (exports.loader and path) then return native.loadfile(path, mode, ...) end
  local source, reason = exports.loader.source(check(path, "string", "loadfile"))
  if not source then return nil, reason and path .. ": " .. tostring(reason) or "cannot open " .. path end
  -- Skip a `#!` line, as Lua does.
  source = gsub(source, "^#[^\n]*", "")
  return load(source, "@" .. path, mode or "bt", ...)
end

local function must_load(path)
  local chunk, reason = load_file(path)
  return chunk or error(reason, 0)
end

loadfile = load_file
function dofile(path) return must_load(path)() end

function io.open(path, mode)
  local file = exports.loader and type(path) == "string" and match(mode or "r", "^rb?$") and unwrap(exports.loader.open(path))
  if file then return file end
  if type(mode) == "string" and not match(mode, "^rb?$") then note_system_use(true) end
  return note_system_use(native.open(path, mode))
end

function io.lines(path, ...)
  local file = exports.loader and type(path) == "string" and unwrap(exports.loader.open(path))
  if file then return file:lines(...) end
  return note_system_use(native.lines(path, ...))
end

local function search(name, templates)
  if not exports.loader then return native.searchpath(name, templates) end
  local tried, relative = {}, gsub(gsub(name, "%.", "/"), "%%", "%%%%")
  for template in gmatch(templates, "[^;]+") do
    local path = gsub(template, "%?", relative)
    if exports.loader.exists(path) then return path end
    tried[#tried + 1] = "no file '" .. path .. "'"
  end
  return nil, concat(tried, "\n\t")
end

-- Returns a searcher for C modules. `library_of` gives the name of the library that may hold a module.
local function c_searcher(library_of)
  return function(name)
    local library = library_of(name)
    if not library then return nil end
    local path, reason = search(library, package.cpath)
    if not path then return reason end
    local open, problem, stage = package.loadlib(path, "luaopen_" .. gsub(match(name, "^[^-]*"), "%.", "_"))
    if open then return open, path end
    if stage == "init" and library ~= name then return "no module '" .. name .. "' in file '" .. path .. "'" end
    error("error loading module '" .. name .. "' from file '" .. path .. "':\n\t" .. problem, 0)
  end
end

package.searchers[2] = function(name)
  local path, reason = search(name, package.path)
  if not path then return reason end
  return must_load(path), path
end
package.searchers[3] = c_searcher(function(name) return name end)
package.searchers[4] = c_searcher(function(name) return match(name, "^([^.]*)%.") end)

-- As in HAProxy, starting a process after the configuration has loaded needs `insecure-fork-wanted`.
for name, library in pairs({ execute = os, popen = io }) do
  local start = library[name]
  library[name] = function(...)
    note_system_use(true)
    if exports.loader or host.allows_fork then return start(...) end
    return nil, "starting a process needs 'insecure-fork-wanted'", 11
  end
end

-- Removes the libraries that `tune.lua.openlibs` does not list.
function exports.restrict_libraries()
  for name in gmatch(host.libraries == "all" and "" or "table io os string math utf8 package debug", "%S+") do
    if not find("," .. host.libraries .. ",", "," .. name .. ",", 1, true) then
      globals[name], package.loaded[name] = nil, nil
      if name == "package" then globals.require = nil end
    end
  end
end

local prepended = 0

-- Runs the body of a script, after applying the first `count` of the `lua-prepend-path` lines.
function exports.load(path, args, prefixes, count)
  for index = prepended + 1, count do
    local field = prefixes[index][2] or "path"
    package[field], prepended = prefixes[index][1] .. ";" .. package[field], index
  end
  must_load(path)(unpack(args))
end
