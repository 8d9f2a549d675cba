"""Traces: the record of a run, as a header, one entry per event, and a footer.

Entries are identified by structural event ids. A subset of a trace is therefore a valid request for
a replay, and two traces can be compared as sets of ids.

A trace file is untrusted input, so every field is validated once, when it is read. Code that holds
a `Trace` can rely on its structure, but must still escape its strings before showing them.
"""
