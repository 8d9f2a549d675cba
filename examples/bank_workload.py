"""A workload of one's own: transfers between accounts in Redis, whose total must never change."""

import redis

import demi

ACCOUNTS = ["a", "b", "c"]


def generate(turn):
    yield turn.call("transfer", *turn.sample(ACCOUNTS, 2), turn.randint(1, 9))
    yield turn.call("read")


def total_stays(operations):
    for one in operations:
        if one.f == "read" and one.status == "ok" and sum(one.result) != 0:
            return f"the balances {one.result} do not add up to 0", [one]
    return None


def transfer(host, payer, payee, amount, atomic):
    server = redis.Redis(host).pipeline() if atomic else redis.Redis(host)
    server.decrby(payer, amount)
    server.incrby(payee, amount)
    return server.execute() if atomic else None


def read(host):
    return [int(balance or 0) for balance in redis.Redis(host).mget(ACCOUNTS)]


bank = demi.Workload({"transfer": ["payer", "payee", "amount"], "read": []}, generate, total_stays)
target = demi.replicated(
    "bank",
    {"db": "redis-server --protected-mode no --appendonly yes"},
    workload=bank,
    operations={"transfer": transfer, "read": read},
    settings={"atomic": False},
)
