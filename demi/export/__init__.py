"""Export traces to the formats of other tools, such as Graphviz, Perfetto and HTML.

Each format is a pure function from a trace to text. All use the same list of steps (`steps.py`), so
events are described alike everywhere. `registry.py` lists the formats, including those that other
packages add through entry points.
"""
