-- The `core` and `act` tables, string buffers and queues.
local host, exports = ...
local pairs, select, setmetatable, type = pairs, select, setmetatable, type
local check, raise = exports.check, exports.raise
local concat, pack, unpack = table.concat, table.pack, table.unpack
local find, gsub, sub, running = string.find, string.gsub, string.sub, coroutine.running
local floor = math.floor

core = { silent = -1, emerg = 0, alert = 1, crit = 2, err = 3, warning = 4, notice = 5, info = 6, debug = 7, thread = host.thread }
act = { CONTINUE = 0, STOP = 1, YIELD = 2, ERROR = 3, DONE = 4, DENY = 5, ABORT = 6, INVALID = 7 }
local core = core

exports.log_levels = { Debug = core.debug, Info = core.info, Warning = core.warning, Alert = core.alert }
for name, level in pairs(exports.log_levels) do
  core[name] = function(message) host.log(level, message) end
end

function core.log(level, message) host.log(level, message) end
core.get_info, core.now = host.info, host.now
function core.yield() if host.can_wait() then host.sleep(0) end end
function core.parse_addr(text) return host.parse_network(text) end
function core.match_addr(first, second) return host.match_networks(first, second) end

-- As in HAProxy, a script that is loading does not sleep.
local function sleep(milliseconds)
  if not exports.loader then host.sleep(milliseconds) end
end

function core.msleep(milliseconds) sleep(check(milliseconds, "integer", "msleep")) end
function core.sleep(seconds) sleep(floor(check(seconds, "number", "sleep") * 1000)) end

-- As with `http-request set-nice`, there is nothing to change: lb has no scheduling priorities.
function core.set_nice() end

function core.get_var(name)
  if sub(check(name, "string", "get_var"), 1, 5) == "proc." then return host.get_var(name) end
end

function core.done(...)
  host.done(...)
  host.halt()
end

function act.wake_time(...) host.wake_time((select(-1, ...))) end

function core.tokenize(text, separators, skips_empty)
  text, separators = check(text, "string", "tokenize"), check(separators, "string", "tokenize")
  local tokens, start = {}, 1
  local class = separators ~= "" and "[" .. gsub(separators, "%W", "%%%0") .. "]"
  repeat
    local stop = class and find(text, class, start)
    local token = sub(text, start, stop and stop - 1 or -1)
    if token ~= "" or not skips_empty then tokens[#tokens + 1] = token end
    start = stop and stop + 1
  until not start
  return tokens
end

function core.register_task(task, ...)
  check(task, "function", "register_task")
  local args = pack(...)
  host.spawn(function() task(unpack(args, 1, args.n)) end)
end

local Concat = exports.class()
function core.concat() return setmetatable({}, Concat) end
function Concat:add(text) self[#self + 1] = type(text) == "string" and text or check(text, "string", "add") end
function Concat:dump() return concat(self) end
Concat.__tostring = Concat.dump

local Queue = exports.class("Queue")
-- The queues for which each coroutine has called `alarm`.
local alarms = setmetatable({}, { __mode = "k" })

function core.queue() return setmetatable({ head = 1, tail = 1, waiters = host.new_waiters() }, Queue) end
function Queue:size() return self.tail - self.head end
function Queue:pop() return host.queue_pop(self) end

function Queue:push(item)
  if item == nil then raise("bad argument to 'push' (value expected)") end
  return host.queue_push(self, item)
end

function Queue:pop_wait()
  while true do
    local item = host.queue_pop(self)
    if item ~= nil then return item end
    host.wait({ self })
  end
end

function Queue:alarm()
  local queues = alarms[running()] or {}
  queues[#queues + 1], alarms[running()] = self, queues
end

function core.wait(milliseconds)
  local queues = alarms[running()] or {}
  alarms[running()] = nil
  host.wait(queues, milliseconds)
end
