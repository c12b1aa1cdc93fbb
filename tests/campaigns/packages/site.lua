core.register_service("numbers", "http", function(applet)
    -- An error exercises longjmp, which differs between architectures.
    assert(not pcall(error, "expected"))
    local lines = {}
    for number = 1, 20000 do
        lines[number] = number .. "\n"
    end
    applet:set_status(200)
    applet:add_header("content-type", "text/plain")
    applet:start_response()
    applet:send(table.concat(lines))
end)
