require("./loops.py"); // Only whether this file is copied matters.
