"""The former path of `demi.core.toml_files`."""

from demi.core.toml_files import TomlFile, find_pyproject

__all__ = ["TomlFile", "find_pyproject"]
