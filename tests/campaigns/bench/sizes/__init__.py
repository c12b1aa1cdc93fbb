"""The scenarios of `growth`, whose configurations have a variable number of objects."""
