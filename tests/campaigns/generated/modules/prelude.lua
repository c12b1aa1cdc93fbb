-- The start of every generated script.
-- luacheck: globals Map keys maps t

local MAX_TEXT = 200
local MAX_DEPTH = 4

local function escape(character)
    return "\\" .. character:byte()
end

local function show(value, depth)
    local kind = type(value)
    if kind == "string" then
        local text = value:sub(1, MAX_TEXT):gsub("[^ -~]", escape)
        return '"' .. text .. (#value > MAX_TEXT and #value or "") .. '"'
    elseif kind == "userdata" or kind == "function" then
        return "object"
    elseif kind ~= "table" then
        return tostring(value)
    elseif getmetatable(value) or depth == MAX_DEPTH then
        return "object"
    end

    local parts = {}
    for key, item in pairs(value) do
        if key == "expire" then
            item = (item + 30000) // 60000 .. "m" -- The lifetime of a table's entry, in milliseconds.
        end
        parts[#parts + 1] = tostring(key) .. "=" .. show(item, depth + 1)
    end
    table.sort(parts)
    return "{" .. table.concat(parts, ",") .. "}"
end

-- Prints the label, and what the function returns or "error".
function t(label, code)
    local results = table.pack(pcall(code))
    local parts = {}
    for index = 2, math.max(results.n, 2) do
        parts[#parts + 1] = show(results[index], 0)
    end
    io.stdout:write("@" .. label .. " " .. (results[1] and table.concat(parts, ", ") or "error") .. "\n")
    io.stdout:flush()
end

-- Returns the sorted keys of a table as one string.
function keys(items)
    local names = {}
    for key in pairs(items) do
        names[#names + 1] = tostring(key)
    end
    table.sort(names)
    return table.concat(names, " ")
end

maps = {
    str = Map.new("words.map", Map._str),
    ip = Map.new("nets.map", Map._ip),
    int = Map.new("numbers.map", Map._int),
}
for _, method in ipairs({"beg", "sub", "dir", "dom", "end", "reg"}) do
    maps[method] = Map.new(method .. ".map", Map["_" .. method])
end
