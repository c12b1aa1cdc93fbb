-- Subscriptions to events. One task distributes the events, and each subscription has a task that handles its own.
local host, exports = ...
local ipairs, pairs, pcall, setmetatable, tostring = ipairs, pairs, pcall, setmetatable, tostring
local check, raise = exports.check, exports.raise
local core = core

-- Number of unhandled events at which a subscription starts to lose further ones.
local MAX_BACKLOG = 65536

local FAMILIES = {
  SERVER = { "ADD", "DEL", "UP", "DOWN", "STATE", "ADMIN", "CHECK" },
  ACME = { "DEPLOY", "NEWCERT" },
  PAT_REF = { "ADD", "DEL", "SET", "CLEAR", "COMMIT" },
}
local ADMIN_FLAGS = {
  { "MAINT", 35 }, { "FMAINT", 1 }, { "IMAINT", 2 }, { "RMAINT", 32 }, { "CMAINT", 4 },
  { "DRAIN", 24 }, { "FDRAIN", 8 }, { "IDRAIN", 16 },
}

-- The subscriptions of each server or list. The global ones are under `true`.
local subscriptions, is_dispatching = {}, false

local Subscription = exports.class("EventSub")

function Subscription:unsub()
  (subscriptions[self._source] or {})[self], self._kinds = nil, {}
end

local function flag_names(flags)
  local names = {}
  for _, flag in ipairs(ADMIN_FLAGS) do
    names[flag[1]] = flags & flag[2] ~= 0
  end
  return names
end

local function complete(data)
  local proxy, admin = core.backends[data.proxy_name], data.admin
  data.proxy_uuid, data.reference = proxy and check(proxy.uuid, "integer", "uuid"), proxy and proxy.servers[data.name]
  if admin then admin.old_admin, admin.new_admin = flag_names(admin.old_admin), flag_names(admin.new_admin) end
end

local start_worker

-- Handles the queued events of a subscription in order, and ends when there are none.
local function work(subscription)
  while true do
    local event = subscription._queue:pop()
    if not event then break end
    if subscription._kinds[event.kind] then
      local succeeded, reason = pcall(subscription._handler, event.kind, event.data, subscription, event.when)
      if not succeeded then core.log(core.err, "Lua event_hdl: " .. tostring(reason) .. ".") end
    end
  end
  subscription._is_working, subscription._has_lost = false, false
  -- An event may have arrived while this task was preempted.
  if subscription._queue:size() > 0 then start_worker(subscription) end
end

function start_worker(subscription)
  if subscription._is_working then return end
  subscription._is_working = true
  core.register_task(work, subscription)
end

local function deliver(event, source)
  local receivers = {}
  for subscription in pairs(subscriptions[source] or {}) do
    if subscription._kinds[event.kind] then receivers[#receivers + 1] = subscription end
  end
  for _, subscription in ipairs(receivers) do
    if subscription._queue:size() < MAX_BACKLOG then
      subscription._queue:push(event)
      start_worker(subscription)
    elseif not subscription._has_lost then
      subscription._has_lost = true
      core.log(core.err, "Lua event_hdl: pausing the subscription because the handler fails to keep up the pace.")
    end
  end
end

local function dispatch()
  while true do
    local event = host.next_event()
    if event.data and event.data.proxy_name then complete(event.data) end
    -- The events of a list come without data, and only go to that list's subscriptions.
    if event.data then deliver(event, true) else event.data = core.get_patref(event.source) end
    deliver(event, event.source)
    -- A server that is added later under the same name is another one.
    if event.kind == "SERVER_DEL" then subscriptions[event.source] = nil end
    core.yield()
  end
end

-- Adds the kinds of events that `name` selects to `kinds`, and returns their family.
local function select_kinds(name, kinds)
  local found
  for family, members in pairs(FAMILIES) do
    for _, member in ipairs(members) do
      if name == family or name == family .. "_" .. member then kinds[family .. "_" .. member], found = true, family end
    end
  end
  return found or raise("'" .. name .. "' event type is unknown")
end

-- Subscribes to the events of the server or list called `source`, or with `true` to the global ones.
function exports.subscribe(source, names, handler)
  local kinds, families = {}, {}
  for _, name in ipairs(check(names, "table", "event_sub")) do
    families[select_kinds(check(name, "string", "event_sub"), kinds)] = true
  end
  check(handler, "function", "event_sub")
  local subscription = setmetatable({ _source = source, _kinds = kinds, _handler = handler, _queue = core.queue() }, Subscription)
  subscriptions[source] = subscriptions[source] or {}
  subscriptions[source][subscription] = true
  if families.SERVER then host.observe_servers() end
  if families.ACME then host.observe_modules() end
  if not is_dispatching then
    is_dispatching = true
    core.register_task(dispatch)
  end
  return subscription
end

function core.event_sub(names, handler) return exports.subscribe(true, names, handler) end
