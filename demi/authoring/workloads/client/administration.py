"""Perform the administrative actions of a workload, and keep track of the cluster's members.

The line `n1 admin compact` on the client's standard input begins an action,
which is logged like an operation:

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

from demi.authoring.workloads.client.functions import describe_error
from demi.authoring.workloads.client.threads import Extension, Performer
from demi.core.clusters.client_lines import (
    ADMIN,
    BEGINS,
    LEFT_OUT,
    NOT_THE_LEADER,
    OK,
    OPERATOR,
    UNKNOWN,
)
from demi.core.clusters.membership import SERVER_DISKS, Standing


class Operator(Extension):
    """Has at most one action under way on each server, and one change of members in the cluster.

    An action waits until its server is free. It goes to another only if that one is or stays no member.
    """

    def __init__(self, performer: Performer) -> None:
        super().__init__(performer)
        self._standings = dict.fromkeys(self.plan["servers"], Standing.MEMBER)
        self._busy: set[str] = set()
        self._waiting: list[str] = []
        self._declining: set[str] = set()
        """The servers that have left their latest attempt at the current change of members to the leader."""
        self.schedule.is_member = self.owes_service
        self._announce(self.plan["spares"], Standing.SPARE)

    def owes_service(self, server: str) -> bool:
        return self._standings[server].owes_service

    def note_success(self, server: str) -> None:
        if self._standings[server] is Standing.ADDED:
            self._announce([server], Standing.MEMBER)

    def _announce(self, servers: Iterable[str], standing: Standing) -> None:
        for server in servers:
            self._standings[server] = standing
            self.schedule.log(server, standing.value)

    def obey(self, order: str) -> bool:
        server, is_action, name = order.partition(f" {ADMIN} ")
        if not is_action or server not in self._standings:
            return False
        if server in self._busy:
            self._waiting.append(order)
        elif obstacle := self._find_obstacle(server, name):
            self.schedule.log(f"the action {name}", LEFT_OUT, obstacle)
        else:
            self._begin(server, name)
        return True

    def _find_obstacle(self, server: str, name: str) -> str:
        """Return why an action makes no sense now, or an empty string."""
        action, standings = self.plan["admin"][name], self._standings
        unfit = [one for one in action["adds"] if standings[one] is not Standing.SPARE]
        unfit += [one for one in action["removes"] if not standings[one].owes_service]
        if action["adds"] or action["removes"]:
            unfit += [one for one, standing in standings.items() if standing.is_changing]
        if unfit:
            return f"{unfit[0]} {standings[unfit[0]].value}"
        return "" if self._choose_server(server, name) else "no server is free for it"

    def _choose_server(self, wanted: str, name: str, attempt: int = 0) -> str:
        """Return a member that has no action under way, or "". Attempts take turns among them.

        An action may rely on its server staying. So one that is being removed gets a turn only if all others
        have declined, since it may be their leader.
        """
        action = self.plan["admin"][name]
        members = [one for one in dict.fromkeys([wanted, *action["on"]]) if self.owes_service(one)]
        free = [one for one in members if one not in (*action["removes"], *self._busy)]
        free.sort(key=lambda one: one != wanted)
        if attempt > 0 and self._declining.issuperset(members):
            free += [
                server for server in action["removes"] if server in {*action["on"]} - self._busy
            ]
        return free[attempt % len(free)] if free else ""

    def _begin(self, wanted: str, name: str) -> None:
        action, server = self.plan["admin"][name], self._choose_server(wanted, name)
        self._busy.add(server)
        self._announce(action["removes"], Standing.LEAVING)
        self._announce(action["adds"], Standing.JOINING)
        threading.Thread(target=self._finish, args=(server, name), name=name, daemon=True).start()

    def _finish(self, first: str, name: str) -> None:
        """Make the first attempt. After a failed change nobody knows the members, so that is repeated."""
        action, lock = self.plan["admin"][name], self.performer.lock
        is_done = self._attempt(first, name, "") or not (action["adds"] or action["removes"])
        attempts = itertools.count(1)
        while not is_done:
            time.sleep(self.plan["period"])
            with lock:
                server = self._choose_server(first, name, next(attempts))
                self._busy.add(server)
            is_done = bool(server) and self._attempt(server, name, '"again"')
        with lock:
            if action["removes"]:
                self._declining.clear()
            self._announce(action["removes"], Standing.SPARE)
            self._announce(action["adds"], Standing.ADDED)

    def _attempt(self, server: str, name: str, arguments: str) -> bool:
        """Perform and log an action within its timeout, and return whether it has succeeded."""
        timeout = self.plan["operations"][name]["timeout"]
        call = f"{server}{OPERATOR} {name}({arguments})"
        outcomes = [(UNKNOWN, f"no response within {timeout:g} s")]

        def perform() -> None:
            os.access(SERVER_DISKS + server, os.F_OK)
            session = self.performer.open_session(server)
            try:
                session.call(
                    name, {"server": server}, name in self.performer.operations.take_client
                )
            except (Exception, SystemExit) as error:
                outcomes.append((UNKNOWN, describe_error(error)))
            else:
                outcomes.append((OK, ""))
            session.disconnect()

        self.log(call, BEGINS)
        thread = threading.Thread(target=perform, name=name, daemon=True)
        thread.start()
        thread.join(timeout)
        with self.performer.lock:
            status, detail = outcomes[-1]
            self.schedule.log(call, status, detail)
            self._busy.discard(server)
            if self.plan["admin"][name]["removes"]:
                self._declining.discard(server)
                if NOT_THE_LEADER.search(detail):
                    self._declining.add(server)
            orders, self._waiting = self._waiting, []
            for order in orders:
                self.obey(order)
        return status == OK
