-- The classes AppletHTTP, AppletTCP, Socket and HTTPClient.
local host, exports = ...
local pairs, setmetatable, tonumber, type = pairs, setmetatable, tonumber, type
local check, raise = exports.check, exports.raise
local byte, find, lower, sub, upper = string.byte, string.find, string.lower, string.sub, string.upper
local concat, ceil, max = table.concat, math.ceil, math.max
local CARRIAGE_RETURN <const>, LINE_FEED <const> = 13, 10

-- Reads from `stream` up to `limit` bytes, or up to a newline if `is_line`. `fill` returns more input, `nil` at its
-- end, or `false` after a timeout. Returns the data, and whether a timeout cut it short.
local function read(stream, fill, limit, is_line)
  local parts, length = {}, 0
  while not limit or length < limit do
    local input, start = stream._input, stream._start
    if not input or start > #input then
      input, start = fill(stream), 1
      if not input then return concat(parts), input == false end
    end
    local newline = is_line and find(input, "\n", start, true)
    local part = sub(input, start, newline or limit and start + limit - length - 1 or -1)
    parts[#parts + 1], length = part, length + #part
    stream._input, stream._start = input, start + #part
    if newline then break end
  end
  return concat(parts), false
end

local function read_client() return host.read() end

local TcpApplet = exports.derive("AppletTCP")
function TcpApplet:getline() return (read(self, read_client, nil, true)) end

local function now_ms()
  local now = host.now()
  return now.sec * 1000 + now.usec // 1000
end

function TcpApplet:receive(size, timeout)
  size = size and check(size, "integer", "receive")
  -- The timeout covers the whole call, so that a client cannot extend it by sending slowly.
  local deadline = timeout and now_ms() + check(timeout, "integer", "receive")
  local fill = deadline and function() return host.read(deadline - now_ms()) end or read_client
  local data, has_expired = read(self, fill, size and size >= 0 and size or nil)
  if data ~= "" or not has_expired then return data end
end

function TcpApplet:try_receive() return self:receive(nil, 1) end

function TcpApplet:send(data)
  if not host.try_write(data) then host.write_all(data) end
  return #(data .. "")
end

local HttpApplet = exports.derive("AppletHTTP", TcpApplet)
HttpApplet.try_receive = nil

function HttpApplet:set_status(status, reason)
  status = check(status, "integer", "set_status")
  if status < 100 or status > 599 then return false end
  self._status, self._reason = status, reason
  return true
end

function HttpApplet:add_header(name, value)
  if type(name) ~= "string" then name = check(name, "string", "add_header") end
  if type(value) ~= "string" then value = check(value, "string", "add_header") end
  local fields = self._fields
  if not fields then return true end
  local count = #fields
  fields[count + 1] = name
  fields[count + 2] = value
  return true
end

function HttpApplet:start_response()
  if not self._fields then raise("Lua: 'start_response' has already been called") end
  host.start_response(self._status or 200, self._reason, self._fields)
  self._fields = false
end

function HttpApplet:send(data)
  if self._fields then raise("Lua: 'send' you must call start_response() before sending data.") end
  return TcpApplet.send(self, data or "")
end

function exports.new_applet(mode)
  if mode == "tcp" then return setmetatable({}, TcpApplet) end
  local applet = host.describe_request()
  -- The names and values of the response's headers, or `false` once the response has started. The nils reserve room.
  applet._fields = { nil, nil, nil, nil, nil, nil, nil, nil }
  return setmetatable(applet, HttpApplet)
end

local Socket = exports.class("Socket")
function core.tcp() return setmetatable({}, Socket) end

local function connect(socket, address, port, uses_tls)
  Socket.close(socket)
  exports.collect_external()
  socket._connection = host.socket_connect(address, port, uses_tls, socket._timeout)
  if socket._connection then return 1 end
  return nil, "Can't connect"
end

function Socket:connect(address, port) return connect(self, address, port, false) end
function Socket:connect_ssl(address, port) return connect(self, address, port, true) end
function Socket:getpeername() return self._connection and host.socket_name(self._connection, true) end
function Socket:getsockname() return self._connection and host.socket_name(self._connection, false) end

-- HAProxy has this method for LuaSocket's sake, and also ignores the option.
function Socket:setoption() end

function Socket:close()
  if self._connection then host.socket_close(self._connection) end
  self._connection, self._input = nil, nil
end

function Socket:settimeout(seconds)
  seconds = check(seconds, "number", "settimeout")
  if seconds < 0 then raise("settimeout: cannot set negatives values") end
  self._timeout = seconds > 0 and ceil(seconds * 1000) or nil
  return 1
end

function Socket:send(data, first, last)
  data = sub(check(data, "string", "send"), first or 1, last or -1)
  return self._connection and host.socket_write(self._connection, data, self._timeout) and #data or -1
end

local function read_socket(socket) return socket._connection and host.socket_read(socket._connection, socket._timeout) end

function Socket:receive(pattern, prefix)
  local size = tonumber(pattern) and check(pattern, "integer", "receive")
  local is_line = not size and (type(pattern) ~= "string" or pattern == "*l")
  prefix = check(prefix or "", "string", "receive")
  if not (size or is_line or pattern == "*a") or size and size < 0 then raise("Unsupported pattern.") end
  -- As in LuaSocket, the prefix counts towards the size.
  size = size and max(size - #prefix, 0)
  local data = read(self, read_socket, size, is_line)
  if data == "" and size ~= 0 then return nil, "connection closed." end
  if is_line and byte(data, -1) == LINE_FEED then data = sub(data, 1, byte(data, -2) == CARRIAGE_RETURN and -3 or -2) end
  return prefix .. data
end

local HttpClient = exports.class("HTTPClient")
function core.httpclient() return setmetatable({}, HttpClient) end

for _, method in pairs({ "get", "head", "put", "post", "delete" }) do
  HttpClient[method] = function(_, request)
    if type(request) ~= "table" or not request.url then raise("'" .. method .. "' needs a table with a 'url'") end
    local fields, defaults = exports.flatten_headers(request.headers), { accept = "*/*", ["user-agent"] = "HAProxy" }
    for index = 1, #fields, 2 do defaults[lower(fields[index])] = nil end
    for name, value in pairs(defaults) do fields[#fields + 1], fields[#fields + 2] = name, value end
    local timeout = request.timeout and ceil(check(request.timeout, "number", "timeout"))
    return host.http_request(upper(method), request.url, fields, request.body, request.dst, timeout)
  end
end
