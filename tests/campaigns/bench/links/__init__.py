"""The networks, loads and scenarios of `link`."""
