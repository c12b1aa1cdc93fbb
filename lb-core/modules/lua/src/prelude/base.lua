-- Errors, argument checks and other helpers for the later parts of the prelude.
--
-- Each part receives the primitives (`host`) and a table for what it provides to Rust and to later parts (`exports`).
-- It keeps the library functions that it needs in locals, because scripts may replace them or run without them.
local host, exports = ...
local collectgarbage, error, pairs, tonumber, type = collectgarbage, error, pairs, tonumber, type
local find, getinfo, max, min, tointeger = string.find, debug.getinfo, math.max, math.min, math.tointeger

-- Growth of the external memory, in bytes, below which no collection is forced.
local MIN_COLLECTION_STEP = 2 << 20

function exports.idle() end

-- Returns a table for the methods of a class, which is also the metatable of its objects. If the class has a `name`,
-- `tostring` returns it in HAProxy's words.
function exports.class(name)
  local class = {}
  class.__index = class
  class.__tostring = name and function() return "HAProxy class " .. name end
  return class
end

-- Raises a string that starts with the position in the calling script. `true` stands for exhausted memory. The
-- search for the script begins at the stack's `level`, or else at the caller.
local function raise(reason, level)
  if reason == true then error("not enough memory", 0) end
  level = level or 2
  local caller = getinfo(level, "S")
  while caller and find(caller.source, "^=%[lb ") do
    level = level + 1
    caller = getinfo(level, "S")
  end
  error(reason, level)
end
exports.raise = raise

-- The tail call leaves the primitive at level 2, and its caller at level 3.
function exports.raise_for_primitive(reason) return raise(reason, 3) end

-- Takes the two results of a primitive, and returns its value or raises its error.
function exports.unwrap(value, reason)
  if reason then raise(reason) end
  return value
end

for name, primitive in pairs(host.deferred) do
  host[name] = function(...)
    local value, reason = primitive(...)
    if reason then raise(reason) end
    return value
  end
end

-- Returns `value` as the type `expected`, which may be "integer". Strings and numbers convert into each other.
function exports.check(value, expected, what)
  if type(value) == expected then return value end
  local converted = expected == "integer" and value and tointeger(value)
    or expected == "number" and value and tonumber(value)
    or expected == "string" and type(value) == "number" and value .. ""
  return converted or raise("bad argument to '" .. what .. "' (" .. expected .. " expected, got " .. type(value) .. ")")
end

-- The external memory after the last collection.
local retained = 0

-- Collects garbage if sockets and regular expressions, which look tiny to Lua, have grown enough to warrant it.
-- Returns whether they fit the memory limit.
function exports.collect_external()
  local external, internal = host.external_memory(), (collectgarbage("count") or 0) * 1024
  retained = min(retained, external)
  if external - retained > max(MIN_COLLECTION_STEP, retained, internal / 4) or external + internal > host.max_memory then
    collectgarbage()
    external, internal = host.external_memory(), (collectgarbage("count") or 0) * 1024
    retained = external
  end
  return external + internal <= host.max_memory
end

-- Turns a table of header values by name into a list of alternating names and values.
function exports.flatten_headers(headers)
  local list = {}
  for name, values in pairs(exports.check(headers or {}, "table", "headers")) do
    values = type(values) == "table" and values or { values }
    for index = values[0] == nil and 1 or 0, #values do
      list[#list + 1], list[#list + 2] = name, values[index]
    end
  end
  return list
end
