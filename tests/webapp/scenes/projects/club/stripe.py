"""The two names of Stripe's library that the club uses. Its tests mock the call."""


class APIConnectionError(Exception):
    pass


class Charge:
    @classmethod
    def create(cls, **fields):
        raise NotImplementedError
