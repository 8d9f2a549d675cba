"""The folders of the releases hold their users' programs and tests, which only the commands here run."""

collect_ignore_glob = ["*/programs", "*/known"]
