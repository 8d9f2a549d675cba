"""Race the requests of tests that send real HTTP: the backend of `demi races -- COMMAND`.

The command starts the application and sends the requests. demi sits on the wire in two places: in front of
the application (`front.py`), and in front of databases of its own (`stores.py`, `traffic.py`). While a test
waits for the response to a writing request, `session.py` goes back to the rows before it, and offers that
state as a scene (`scene.py`). What is raced in a scene, and how that is judged, is the same as for Python.
"""
