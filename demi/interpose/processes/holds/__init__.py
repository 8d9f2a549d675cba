"""Hold one thread or goroutine before a source line, while the others go on.

`model.py` defines a hold, and `node.py` decides which visits are held and when they resume. The other
modules are the sources of places: `requests.py` for Python, whose other side is in `agent/`,
`breakpoints.py` and `goroutines.py` for compiled programs, and `outside.py` for what can be reached in any
program.
"""
