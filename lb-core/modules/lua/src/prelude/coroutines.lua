-- Lets a script wait inside its own coroutines. A primitive waits by yielding a marker, which has to reach Rust
-- through every coroutine in between.
local host, exports = ...
local error, rawequal, setmetatable, type = error, rawequal, setmetatable, type
local close, create, resume = coroutine.close, coroutine.create, coroutine.resume
local status, yield, check = coroutine.status, coroutine.yield, exports.check

local PENDING = coroutine.wrap(host.halt)()

-- The coroutines that are in a wait. They count as active, so that another call cannot resume them.
local waiting = setmetatable({}, { __mode = "k" })
local Wait = { __close = function(self) waiting[self.thread] = nil end }

local function wait(thread)
  local _ <close> = setmetatable({ thread = thread }, Wait)
  waiting[thread] = true
  return yield(PENDING)
end

-- Takes the results of `resume`, and passes waits on until the script itself yields, returns or fails.
local function settle(thread, succeeded, ...)
  if succeeded and rawequal((...), PENDING) then return settle(thread, resume(thread, wait(thread))) end
  return succeeded, ...
end

local function run(thread, ...)
  if waiting[thread] then return false, "cannot resume non-suspended coroutine" end
  return settle(thread, resume(thread, ...))
end

-- Returns the results of a wrapped coroutine, or closes it and raises its error.
local function unwrap(thread, succeeded, ...)
  if succeeded then return ... end
  local reason = ...
  if status(thread) == "dead" then
    local is_clean, last_reason = close(thread)
    if not is_clean then reason = last_reason end
  end
  error(reason, type(reason) == "string" and reason ~= "not enough memory" and 2 or 0)
end

function coroutine.resume(thread, ...) return run(check(thread, "thread", "resume"), ...) end
function coroutine.status(thread) return waiting[thread] and "normal" or status(check(thread, "thread", "status")) end

function coroutine.close(thread)
  if waiting[thread] then error("cannot close a normal coroutine", 2) end
  return close(check(thread, "thread", "close"))
end

function coroutine.wrap(body)
  local thread = create(check(body, "function", "wrap"))
  return function(...) return unwrap(thread, run(thread, ...)) end
end
