"""The code that `demi debug` loads into a Python process under test."""
