"""The former path of `demi.store.baseline`."""

from demi.store.baseline import FILE_NAME, Baseline

__all__ = ["FILE_NAME", "Baseline"]
