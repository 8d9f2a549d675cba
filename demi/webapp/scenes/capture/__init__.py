"""The code that runs inside the test process and its forks.

Frameworks and drivers are never imported here. Each is hooked when the application imports it.
"""
