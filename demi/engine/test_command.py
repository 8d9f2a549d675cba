"""The former path of `demi.engine.flaky`."""

from demi.engine.flaky import Group, Options, SuiteSearch

__all__ = ["Group", "Options", "SuiteSearch"]
