# Test the recipes of examples/recipes against the real programs (needs root).
example-recipes *NAMES: _build
    tests/campaigns/example_recipes/run {{NAMES}}
