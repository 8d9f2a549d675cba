"""Perform the administrative actions of a workload, and keep track of the cluster's members.

This file is copied to the client's node if a target has actions, so it imports only the standard library. The
line `n1 admin compact` on the client's standard input begins an action, which is logged like an operation:

    n1! compact() begins
    n1! compact() ok
    n4 is being added              see `membership.py`
    n2! replace("again") begins    a change of members is repeated until it succeeds
"""

from __future__ import annotations

import itertools
import os
import threading
import time
from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING or __package__:
    from demi.authoring.workloads.legacy_client import client
    from demi.core.clusters.membership import SERVER_DISKS, Standing
else:
    from demi_membership import SERVER_DISKS, Standing

    import __main__ as client


class Operator:
    """Has at most one action under way on each server, and one change of members in the cluster."""

    def __init__(self, workload: client.Workload) -> None:
        self._workload, self._plan = workload, workload.plan
        self._standings = dict.fromkeys(self._plan["servers"], Standing.MEMBER)
        self._busy: set[str] = set()

    def start(self) -> None:
        self._announce(self._plan["spares"], Standing.SPARE)
        threading.Thread(target=self._read_orders, name="operator", daemon=True).start()

    def owes_service(self, server: str) -> bool:
        return self._standings[server].owes_service

    def note_success(self, server: str) -> None:
        """Note that a server has served an operation. The caller holds the workload's lock."""
        if self._standings[server] is Standing.ADDED:
            self._announce([server], Standing.MEMBER)

    def _announce(self, servers: Iterable[str], standing: Standing) -> None:
        for server in servers:
            self._standings[server] = standing
            client.log(server, standing.value)

    def _read_orders(self) -> None:
        with open(0, encoding="utf-8", closefd=False) as orders:
            for order in orders:
                server, is_action, name = order.strip().partition(f" {client.ADMIN} ")
                with self._workload.lock:
                    if not is_action:
                        self._workload.obey(order.strip())
                    elif obstacle := self._find_obstacle(server, name):
                        client.log(f"the action {name}", "is left out", obstacle)
                    else:
                        self._begin(server, name)

    def _find_obstacle(self, server: str, name: str) -> str:
        """Return why an action makes no sense now, or an empty string."""
        action, standings = self._plan["admin"][name], self._standings
        unfit = [one for one in action["adds"] if standings[one] is not Standing.SPARE]
        unfit += [one for one in action["removes"] if not standings[one].owes_service]
        if action["adds"] or action["removes"]:
            unfit += [one for one, standing in standings.items() if standing.is_changing]
        if unfit:
            return f"{unfit[0]} {standings[unfit[0]].value}"
        return "" if self._choose_server(server, name) else "no server is free for it"

    def _choose_server(self, wanted: str, name: str, attempt: int = 0) -> str:
        """Return a member that stays and has no action under way, or "". Attempts take turns among them."""
        action = self._plan["admin"][name]
        members = [one for one in action["on"] if self.owes_service(one)]
        free = [one for one in members if one not in (*action["removes"], *self._busy)]
        free.sort(key=lambda one: one != wanted)
        return free[attempt % len(free)] if free else ""

    def _begin(self, wanted: str, name: str) -> None:
        action, server = self._plan["admin"][name], self._choose_server(wanted, name)
        self._busy.add(server)
        self._announce(action["removes"], Standing.LEAVING)
        self._announce(action["adds"], Standing.JOINING)
        threading.Thread(target=self._finish, args=(server, name), name=name, daemon=True).start()

    def _finish(self, first: str, name: str) -> None:
        """Make the first attempt. After a failed change nobody knows the members, so that is repeated."""
        action, lock = self._plan["admin"][name], self._workload.lock
        is_done = self._attempt(first, name, "") or not (action["adds"] or action["removes"])
        attempts = itertools.count(1)
        while not is_done:
            time.sleep(self._plan["period"])
            with lock:
                server = self._choose_server(first, name, next(attempts))
                self._busy.add(server)
            is_done = bool(server) and self._attempt(server, name, '"again"')
        with lock:
            self._announce(action["removes"], Standing.SPARE)
            self._announce(action["adds"], Standing.ADDED)

    def _attempt(self, server: str, name: str, arguments: str) -> bool:
        """Perform and log an action within its timeout, and return whether it has succeeded."""
        timeout = self._plan["operations"][name]["timeout"]
        call = f"{server}{client.OPERATOR} {name}({arguments})"
        outcomes = [(client.UNKNOWN, f"no response within {timeout:g} s")]

        def perform() -> None:
            os.access(SERVER_DISKS + server, os.F_OK)
            session = client.Client(self._workload, server)
            try:
                session.call(name, {"server": server}, name in self._workload.take_client)
            except (Exception, SystemExit) as error:
                outcomes.append((client.UNKNOWN, client.describe_error(error)))
            else:
                outcomes.append((client.OK, ""))
            session.disconnect()

        client.log(call, client.BEGINS)
        thread = threading.Thread(target=perform, name=name, daemon=True)
        thread.start()
        thread.join(timeout)
        with self._workload.lock:
            status, detail = outcomes[-1]
            client.log(call, status, detail)
            self._busy.discard(server)
        return status == client.OK
