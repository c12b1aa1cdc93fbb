-- The classes Channel and HTTPMessage. An object only records whether it stands for the response.
local host, exports = ...
local pairs, setmetatable, type = pairs, setmetatable, type
local check, raise = exports.check, exports.raise
local find, sub, max, min = string.find, string.sub, math.max, math.min

local Channel, Message = exports.class("Channel"), exports.class("HTTPMessage")

local function state(self) return host.channel_state(self.is_response) end

-- Resolves an offset and a length for `input` bytes. The length is `nil` if it is unlimited.
local function resolve(input, offset, length)
  offset, length = check(offset or 0, "integer", "offset"), check(length or -1, "integer", "length")
  if length < -1 then raise("length out of range.") end
  return offset < 0 and max(input + offset, 0) or offset, length >= 0 and length or nil
end

-- Checks an offset and a length, and reduces the length to what is available.
local function range(self, offset, length)
  local input = state(self).input
  offset, length = resolve(input, offset, length)
  if offset > input then raise("offset out of range.") end
  return offset, min(length or input, input - offset)
end

-- Returns as much of a range as has arrived, and whether that is all of it.
local function read(self, offset, length)
  local data = host.channel_data(self.is_response)
  offset, length = resolve(#data, offset, length)
  local text = sub(data, offset + 1, offset + min(length or #data, #data))
  return text, #text == length
end

local function splice(self, text, offset, length)
  offset, length = range(self, offset, length)
  return host.channel_splice(self.is_response, offset, length, text) and #(text .. "") or -1
end

-- Waits until the state differs from `seen`. The caller takes that state before it examines the data, because more
-- can arrive whenever the script is preempted.
local function wait(self, seen) host.channel_wait(self.is_response, seen.input, seen.output) end

local function is_exhausted(self)
  local now = state(self)
  return now.input == 0 and now.has_ended
end

-- The methods that both classes have.
local editing = {}
function editing:append(text) return splice(self, text, state(self).input, 0) end
function editing:prepend(text) return splice(self, text, 0, 0) end
function editing:insert(text, offset) return splice(self, text, offset, 0) end
function editing:set(text, offset, length) return splice(self, text, offset, length) end

function editing:send(text)
  local count, length = 0, #check(text, "string", "send")
  while true do
    local seen = state(self)
    local sent = host.channel_send(self.is_response, text, count)
    if sent < 0 then return sent end
    count = count + sent
    if count == length or sent == 0 and not seen.can_drain then return count end
    if sent == 0 then wait(self, seen) end
  end
end

function editing:remove(offset, length)
  offset, length = range(self, offset, length)
  host.channel_splice(self.is_response, offset, length, "")
  return length
end

function editing:forward(length)
  local count = 0
  length = check(length, "integer", "forward")
  while count ~= length do
    local seen = state(self)
    local moved = host.channel_forward(self.is_response, length < 0 and seen.input or length - count)
    count = count + moved
    if moved == 0 then
      if not (seen.can_receive or seen.can_drain) then break end
      wait(self, seen)
    end
  end
  return count
end

for name, method in pairs(editing) do Message[name] = method end

for _, class in pairs({ Channel, Message }) do
  function class:output() return state(self).output end
  function class:is_full() return state(self).is_full end
  function class:is_resp() return self.is_response end
  function class:may_recv()
    local now = state(self)
    return not (now.has_ended or now.is_full)
  end
end

function Channel:input()
  local input = state(self).input
  return input == 0 and host.is_http() and host.buffered_size(self.is_response) or input
end

Channel.get_in_len, Channel.get_out_len = Channel.input, Channel.output

-- Waits until a range is complete, `cut` returns a part of it, or no more can arrive. Returns `nil` without input.
local function receive(self, offset, length, cut)
  while true do
    local seen = state(self)
    local text, is_complete = read(self, offset, length)
    local part = cut(text, length) or is_complete and text
    if part then return part end
    if not seen.can_receive then return seen.input > 0 and text or nil end
    wait(self, seen)
  end
end

local function any_data(text, length) return not length and text ~= "" and text end

local function first_line(text)
  local stop = find(text, "\n", 1, true)
  return stop and sub(text, 1, stop)
end

function editing:data(offset, length) return receive(self, offset, length, any_data) end
function editing:line(offset, length) return receive(self, offset, length, first_line) end
function editing:dup() return not is_exhausted(self) and read(self) or nil end

local function consume(self, text)
  if text then host.channel_splice(self.is_response, 0, #text, "") end
  return text
end

function editing:get() return consume(self, editing.data(self)) end
function editing:getline() return consume(self, editing.line(self)) end

for name, method in pairs(editing) do
  Channel[name] = function(...)
    if host.is_http() then raise("Cannot manipulate HAProxy channels in HTTP mode.") end
    return method(...)
  end
end

function Message:body(offset, length) return not is_exhausted(self) and read(self, range(self, offset, length)) or nil end
function Message:input() return state(self).input end
function Message:eom() return state(self).has_ended end
function Message:get_headers() return host.headers(self.is_response) end
function Message:get_stline() return host.start_line(self.is_response) end
function Message:add_header(name, value) return host.add_header(self.is_response, name, value) end
function Message:set_header(name, value) return host.set_header(self.is_response, name, value) end
function Message:del_header(name) host.del_header(self.is_response, name) end
function Message:rep_header(name, regex, with) host.replace_header(self.is_response, name, regex, with, false) end
function Message:rep_value(name, regex, with) host.replace_header(self.is_response, name, regex, with, true) end
function Message:set_status(status, reason) return host.set_status(status, reason) end

for _, part in pairs({ "method", "path", "query", "uri" }) do
  Message["set_" .. part] = function(_, text) return host.set_request(part, text) end
end

function Message:set_body_len(length)
  if length ~= "chunked" and (type(length) ~= "number" or length < 0) then return false end
  if length ~= "chunked" then length = check(length, "integer", "set_body_len") end
  self:del_header("content-length")
  self:del_header("transfer-encoding")
  return self:add_header(length == "chunked" and "transfer-encoding" or "content-length", length)
end

-- lb itself ends a message, once the last payload callback has returned. A script that postpones the end in order
-- to append to the body therefore has nothing to undo, and one that ends a message early is told so.
function Message:unset_eom() end
function Message:set_eom()
  if not self:eom() then raise("a message cannot end before all of it has arrived") end
end

exports.channels, exports.messages = {}, {}
for _, is_response in pairs({ false, true }) do
  local channel = setmetatable({ is_response = is_response }, Channel)
  exports.channels[is_response] = channel
  exports.messages[is_response] = setmetatable({ is_response = is_response, channel = channel }, Message)
end
