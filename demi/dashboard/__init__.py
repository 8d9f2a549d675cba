"""`demi serve`: the findings, searches and traces of a project as pages in a browser.

The server keeps no state of its own. It reads the database for each request, shows a trace as its
exported page, and runs searches as processes of the command line. A trace may come from a stranger,
so templates escape its texts and its page runs in a sandbox without access to the server.

serving.py: the socket, and the checks of who may send requests
application.py: one function for each page
hunts.py: running searches, and what-if questions to targets
pages: templates, style and script, with no build step and nothing from other servers
"""
