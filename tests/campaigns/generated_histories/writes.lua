-- The action `write` makes the change in the request's query, which is a name and its arguments with "&" between them.
local function write(txn, name, target, ...)
    if name == "set_var" then
        txn:set_var(target, ...)
    elseif core[name] then
        core[name](target, ...)
    else
        local backend, server_name = target:match("(.*)/(.*)")
        local server = core.backends[backend].servers[server_name]
        server[name](server, ...)
    end
end

core.register_action("write", { "http-req" }, function(txn)
    write(txn, table.unpack(core.tokenize(txn.sf:query(), "&")))
end)
