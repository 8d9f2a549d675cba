"""Replacements for those modules of `ryu.app` that applications import, but os-ken lacks."""
