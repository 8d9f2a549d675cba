"""`demi serve`: the findings of a project, its hunts and its traces as pages in a browser.

The server has nothing of its own.  Findings are read from the database for each request,
traces are the exported page, hunts are the command line in processes of their own, and the figures of any
hunt of the project come from its file; so the server can be ended and started at any time.

A trace may come from a stranger.  Its texts are escaped by the templates, and its page is shown in a sandbox
that may ask this server for nothing.  Who may ask is decided in `serving.py`, in front of everything.

    serving.py       sockets, from the start to Ctrl-C; and who may ask
    application.py   one function for each page
    hunts.py         hunts that run, those that were started here, and questions to targets
    pages/           templates, style and script; there is no build step and nothing from another server
"""
